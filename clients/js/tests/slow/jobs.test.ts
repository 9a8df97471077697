/** Tests `JobCoordinator` with real leases. */

import assert from "node:assert/strict";
import { test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { connect, JobCoordinator } from "../../src/index.js";
import { QUIET, SAFE_LEASE_MS, Server } from "../server.js";

test("a job that outlasts its lease never runs beside the next one", async () => {
  await using server = await Server.start();
  const warnings: string[] = [];
  const logger = { ...QUIET, warn: (text: string) => warnings.push(text) };
  await using client = await connect(server.url, { logger, autoExtend: false });
  await using rival = await connect(server.url);
  await using jobs = new JobCoordinator(client, { holdMs: SAFE_LEASE_MS / 2 });
  const ran = jobs.run("report", { leaseMs: SAFE_LEASE_MS }, async (ticket) => {
    await sleep(SAFE_LEASE_MS * 1.5);
    assert.equal(await rival.tryAcquire("report"), null);
    assert.deepEqual([ticket.signal.aborted, ticket.isLost], [true, false]);
  });
  await assert.rejects(ran, { name: "TimeoutError" });
  assert.equal(warnings.length, 1);
  assert.match(warnings[0], /report has outlasted its leaseMs.* keeps its key/);
  await server.empty();
});
