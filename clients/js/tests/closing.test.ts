/** Tests `close` with `releaseOnClose` off, which is the default. REQ-SHUT-OPTION REQ-SHUT-LEFT */

import assert from "node:assert/strict";
import { once } from "node:events";
import { test } from "node:test";
import { connect, JobCoordinator, LostError, NotHeldError, type TicketLike } from "../src/index.js";
import { Rig } from "./rig.js";
import { LONG_MS, QUIET, Server } from "./server.js";

const LEASE = { leaseMs: 2 * LONG_MS };
const CONTEXT = { date: new Date("2030-01-01T03:00:00Z"), task: { name: "report" } };
const TICK = "report:2030-01-01T03:00:00.000Z";

const sparingRig = () => new Rig({ releaseOnClose: false }).ready();

test("close cancels a waiter, and leaves a held ticket with a warning", () => {
  const rig = sparingRig();
  const ticket = rig.hold("a");
  rig.acquire("b");
  rig.sent();
  const closed = rig.close();
  assert.deepEqual(rig.names(), ["cancel"]);
  rig.reply("cancelled", { request_id: 3 });
  rig.pass(999);
  assert.ok(!closed.done);
  rig.pass(1);
  assert.ok(closed.done);
  assert.equal(rig.release(ticket).kind, "lost");
  assert.deepEqual(rig.sent(), []);
  assert.deepEqual(rig.warnings(), [
    "the client was closed with 1 unreleased ticket ('a'), whose keys stay locked until their" +
      " leases end; release each ticket before you close the client, or turn on releaseOnClose" +
      " if no work can still be running",
  ]);
});

test("the warning names the three tickets that were asked for first", () => {
  const rig = sparingRig();
  for (const key of "abcde") rig.acquire(key);
  rig.sent();
  for (const id of [5, 4, 3, 2, 1]) rig.grant(id, 10 - id);
  rig.close();
  rig.pass(1000);
  assert.match(rig.warnings().join(), /5 unreleased tickets \('a', 'b', 'c' and 2 more\),/);
});

test("close ends with the last release, whether a holder or a cancelled call makes it", () => {
  const rig = sparingRig();
  const ticket = rig.hold("a");
  const crossed = rig.acquire("b");
  rig.sent();
  rig.grant(2, 8);
  const closed = rig.close();
  assert.deepEqual(rig.sent(), []);
  const released = rig.release(ticket);
  assert.deepEqual(rig.names(), ["release"]);
  rig.reply("released", { request_id: 3 });
  assert.equal(released.kind, "lost");
  assert.ok(!closed.done);
  rig.abandon(crossed);
  assert.deepEqual(rig.names(), ["release"]);
  rig.reply("released", { request_id: 4 });
  assert.ok(closed.done);
  assert.deepEqual(rig.warnings(), []);
});

test("close frees only the keys of the blocks and jobs that end", async (t) => {
  await using server = await Server.start();
  const warn = t.mock.fn<(text: string) => void>();
  await using client = await connect(server.url, { logger: { ...QUIET, warn } });
  const jobs = new JobCoordinator(client, { holdMs: LONG_MS });
  const work = Promise.withResolvers<void>();
  const goOn = () => work.promise;
  const stop = ({ signal }: TicketLike) => once(signal, "abort");
  await jobs.run("job in its hold", LEASE, () => {});
  const calls = [
    client.withTicket("running block", LEASE, goOn),
    client.withTicket("stopping block", LEASE, stop),
    jobs.run("running job", LEASE, goOn),
    jobs.run("stopping job", LEASE, stop),
  ].map((call) => assert.rejects(call, LostError));
  await jobs.shouldRun("running task", LEASE.leaseMs);
  await jobs.shouldRun(TICK, LEASE.leaseMs);

  const closed = client.close();
  await jobs.close();
  assert.throws(() => jobs.ticketOf(CONTEXT), NotHeldError);
  jobs.onComplete(TICK);
  await closed;
  work.resolve();
  await Promise.all(calls);

  assert.equal((await server.status()).tickets, 3);
  assert.equal(warn.mock.callCount(), 1);
  assert.match(
    warn.mock.calls[0].arguments[0],
    /3 unreleased tickets \('running block', 'running job', 'running task'\)/,
  );
});
