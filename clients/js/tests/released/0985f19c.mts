/** A program written against commit 0985f19c. It must keep working, so don't change it. */

import assert from "node:assert/strict";
import { createRequire } from "node:module";
import { connect, FakeClient, JobCoordinator, ReplyTimeoutError } from "ticketing-client";

const required = createRequire(import.meta.url)("ticketing-client");
assert.equal(required.ReplyTimeoutError, ReplyTimeoutError);

await using real = await connect();
await (await real.acquire("0985f19c/job", { waitTimeoutMs: Infinity })).release();

const runs = [real, new FakeClient()].map(async (client) => {
  await using jobs = new JobCoordinator(client, { holdMs: 8000 });
  const job = { leaseMs: 60_000 };
  const late = jobs.runTick("late", new Date(0), job, () => assert.fail("the tick is late"));
  await assert.rejects(late, ReplyTimeoutError);
  const ran: boolean = await jobs.runTick("punctual", new Date(), job, (ticket) => {
    assert.ok(ticket.token > 0);
  });
  assert.equal(ran, true);
});
await Promise.all(runs);
