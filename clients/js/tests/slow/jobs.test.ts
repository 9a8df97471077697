/** Tests `JobCoordinator` with real leases. */

import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { connect, JobCoordinator, type TicketLike } from "../../src/index.js";
import { LONG_MS, QUIET, SAFE_LEASE_MS, Server } from "../server.js";

const HOLD = { holdMs: SAFE_LEASE_MS / 2 };
const LEASE = { leaseMs: SAFE_LEASE_MS };

/** Returns the job of the README's section on hung jobs, which calls `work`. */
function readmeJob(work: () => Promise<void>): (ticket: TicketLike) => Promise<void> {
  const readme = readFileSync(new URL("../../../README.md", import.meta.url), "utf8");
  const found = /^## A scheduled job that hangs\n.*?```js\n(.*?)```/ms.exec(readme);
  assert.ok(found !== null, "the README doesn't show how to release a hung job's key");
  return new Function("callWithoutSignal", `return ${found[1]}`)(work);
}

test("a job that outlasts its lease never runs beside the next one", async () => {
  await using server = await Server.start();
  const warnings: string[] = [];
  const logger = { ...QUIET, warn: (text: string) => warnings.push(text) };
  await using client = await connect(server.url, { logger, autoExtend: false });
  await using rival = await connect(server.url);
  await using jobs = new JobCoordinator(client, HOLD);
  const ran = jobs.run("report", LEASE, async (ticket) => {
    await sleep(SAFE_LEASE_MS * 1.5);
    assert.equal(await rival.tryAcquire("report"), null);
    assert.deepEqual([ticket.signal.aborted, ticket.isLost], [true, false]);
  });
  await assert.rejects(ran, { name: "TimeoutError" });
  assert.equal(warnings.length, 1);
  assert.match(warnings[0], /report has outlasted its leaseMs.* until it ends or releases its key/);
  await server.empty();
});

test("a hung job blocks later ticks despite autoExtend: false, unless it has the README's listener", async () => {
  await using server = await Server.start();
  await using client = await connect(server.url, { logger: QUIET, autoExtend: false });
  await using rival = await connect(server.url);
  const [jobs, rivalJobs] = [new JobCoordinator(client, HOLD), new JobCoordinator(rival, HOLD)];
  const tick = (key: string) => rivalJobs.runTick(key, new Date(), LEASE, () => {});
  const call = Promise.withResolvers<void>();
  const hang = () => call.promise;
  const runs = Object.entries({ plain: hang, listening: readmeJob(hang) }).map(([key, job]) =>
    assert.rejects(jobs.runTick(key, new Date(), LEASE, job), { name: "TimeoutError" }),
  );
  await server.until(({ tickets }) => tickets === 2);
  assert.equal(await tick("listening"), false);

  await sleep(SAFE_LEASE_MS * 1.5);
  await server.until(({ tickets }) => tickets === 1);
  assert.equal(await tick("plain"), false);
  assert.equal(await tick("listening"), true);

  call.resolve();
  await Promise.all(runs);
  await Promise.all([jobs.close(), rivalJobs.close()]);
  await server.empty();
});

test("the README's listener leaves a loss to the caller", async () => {
  await using server = await Server.start();
  await using client = await connect(server.url, { logger: QUIET });
  await using jobs = new JobCoordinator(client, HOLD);
  const job = readmeJob(() => client.close());
  await assert.rejects(jobs.run("report", { leaseMs: LONG_MS }, job), { kind: "lost" });
});
