/** A program written against commit 31feb5d3. It must keep working, so don't change it. */

import assert from "node:assert/strict";
import {
  connect,
  FakeClient,
  type JobContext,
  JobCoordinator,
  type JobCoordinatorOptions,
  type JobOptions,
  NotHeldError,
} from "ticketing-client";

const options: JobCoordinatorOptions = { holdMs: 8000 };
const job: JobOptions = { leaseMs: 60_000 };
const context: JobContext = { date: new Date(0), task: { name: "report" } };
const tick = `report:${context.date.toISOString()}`;

await using real = await connect();
const runs = [real, new FakeClient()].map(async (client) => {
  await using jobs = new JobCoordinator(client, options);
  const ran = await jobs.run("nightly", job, async (ticket) => {
    assert.ok(ticket.token > 0);
    assert.equal(await jobs.run("nightly", job, () => assert.fail("the key is held")), false);
  });
  assert.equal(ran, true);

  // node-cron makes these calls.
  assert.equal(await jobs.shouldRun(tick, job.leaseMs), true);
  assert.equal(jobs.ticketOf(context).isLost, false);
  jobs.onComplete(tick);
  assert.throws(() => jobs.ticketOf(context), NotHeldError);

  await jobs.close();
  assert.equal((await client.inspect("nightly")).holderCount, 0);
});
await Promise.all(runs);
