/** Tests `JobCoordinator`. integrations/tests runs it under the real node-cron and NestJS. */

import assert from "node:assert/strict";
import { once } from "node:events";
import { type TestContext, test } from "node:test";
import { setImmediate as turn } from "node:timers/promises";
import { inspect } from "node:util";
import {
  connect,
  createClient,
  FakeClient,
  InvalidArgumentError,
  JobCoordinator,
  type JobCoordinatorOptions,
  type JobOptions,
  LostError,
  NotHeldError,
  ReplyTimeoutError,
  type TicketLike,
  type TryOptions,
} from "../src/index.js";
import { LONG_MS, QUIET, Server, UNIT_MS } from "./server.js";

const HOLD_MS = 20_000;
const LEASE = { leaseMs: 120_000 };
const CONTEXT = { date: new Date("2030-01-01T03:00:00Z"), task: { name: "report" } };
const TICK = "report:2030-01-01T03:00:00.000Z";

const never = () => assert.fail("the job ran");

function rig(t: TestContext) {
  t.mock.timers.enable({ apis: ["setTimeout"] });
  const client = new FakeClient();
  return {
    client,
    jobs: new JobCoordinator(client, { holdMs: HOLD_MS }),
    /** Lets time pass, and returns whether the key is held afterwards. */
    async isHeldAfter(ms: number, key = "report"): Promise<boolean> {
      await turn();
      t.mock.timers.tick(ms);
      await turn();
      return (await client.inspect(key)).holderCount > 0;
    },
  };
}

test("a short job keeps its key for the minimum hold", async (t) => {
  const { client, jobs, isHeldAfter } = rig(t);
  assert.equal(await jobs.run("report", LEASE, () => {}), true);
  assert.equal(await isHeldAfter(HOLD_MS - 1), true);
  const other = new JobCoordinator(client, { holdMs: HOLD_MS });
  assert.equal(await other.run("report", LEASE, never), false);
  assert.equal(await isHeldAfter(1), false);
});

test("a failed job keeps its key for the minimum hold", async (t) => {
  const { jobs, isHeldAfter } = rig(t);
  await assert.rejects(
    jobs.run("report", LEASE, () => Promise.reject(new RangeError())),
    RangeError,
  );
  assert.equal(await isHeldAfter(HOLD_MS - 1), true);
  assert.equal(await isHeldAfter(1), false);
});

test("the minimum hold counts from the grant", async (t) => {
  const { client, jobs, isHeldAfter } = rig(t);
  const answer = Promise.withResolvers<void>();
  t.mock.method(client, "tryAcquire", () =>
    answer.promise.then(() => client.acquire("report", LEASE)),
  );
  const ran = jobs.run("report", LEASE, () => {});
  await isHeldAfter(HOLD_MS / 4 - 1);
  answer.resolve();
  await ran;
  assert.equal(await isHeldAfter(HOLD_MS - 1), true);
  assert.equal(await isHeldAfter(1), false);
});

for (const jobMs of [1, 3 * HOLD_MS]) {
  test(`close waits for a job of ${jobMs} ms and its hold, and skips later ticks`, async (t) => {
    const { jobs, isHeldAfter } = rig(t);
    const work = Promise.withResolvers<void>();
    const ran = jobs.run("report", LEASE, () => work.promise);
    const closed = t.mock.fn();
    void jobs.close().then(closed);
    assert.equal(await jobs.run("other", LEASE, never), false);
    assert.equal(await isHeldAfter(jobMs), true);
    assert.equal(closed.mock.callCount(), 0);
    work.resolve();
    assert.equal(await ran, true);
    assert.equal(await isHeldAfter(0), jobMs < HOLD_MS);
    assert.equal(closed.mock.callCount(), jobMs < HOLD_MS ? 0 : 1);
    assert.equal(await isHeldAfter(HOLD_MS), false);
    assert.equal(closed.mock.callCount(), 1);
  });
}

test("a loss is reported whether or not the job notices it", async (t) => {
  const { client, jobs } = rig(t);
  const ignore = () => client.lose("report");
  const notice = ({ signal }: TicketLike) => {
    client.lose("report");
    return turn(undefined, { signal });
  };
  for (const job of [ignore, notice])
    await assert.rejects(jobs.run("report", LEASE, job), LostError);
  await jobs.close();
});

test("the lease outlasts the hold, and is renewed except for node-cron", async (t) => {
  const { client, jobs } = rig(t);
  const asked = t.mock.method(client, "tryAcquire");
  await jobs.shouldRun("short", HOLD_MS);
  await jobs.shouldRun("long", 3 * HOLD_MS);
  await jobs.run("run", { leaseMs: HOLD_MS }, () => {});
  await jobs.runTick("tick", new Date(), LEASE, () => {});
  assert.deepEqual(
    asked.mock.calls.map(({ arguments: [, options] }) => [options?.leaseMs, options?.autoExtend]),
    [
      [2 * HOLD_MS, false],
      [3 * HOLD_MS, false],
      [2 * HOLD_MS, true],
      [LEASE.leaseMs, true],
    ],
  );
});

/** Starts a job that runs until `end` is called, and ignores its signal. */
async function startJob(jobs: JobCoordinator, options: JobOptions = LEASE) {
  const work = Promise.withResolvers<void>();
  let ticket!: TicketLike;
  const ran = jobs.run("report", options, (given) => {
    ticket = given;
    return work.promise;
  });
  await turn();
  return { ticket, ran, end: work.resolve };
}

const OVERDUE = { name: "TimeoutError", message: /the job report has outlasted its leaseMs/ };

test("a job that outlasts its lease is told to stop, but keeps its key until it ends", async (t) => {
  const { jobs, isHeldAfter } = rig(t);
  const { ticket, ran, end } = await startJob(jobs);
  await isHeldAfter(LEASE.leaseMs - 1);
  assert.equal(ticket.signal.aborted, false);
  assert.equal(await isHeldAfter(1), true);
  assert.throws(() => ticket.signal.throwIfAborted(), OVERDUE);
  assert.deepEqual([ticket.isLost, ticket.remainingMs], [false, 0]);
  await assert.rejects(ticket.extend(), OVERDUE);
  assert.equal(await isHeldAfter(10 * LEASE.leaseMs), true);
  assert.equal(await jobs.run("report", LEASE, never), false);
  end();
  await assert.rejects(ran, OVERDUE);
  assert.equal(await isHeldAfter(0), false);
});

test("a job that stops at its signal fails with the signal's reason", async (t) => {
  const { jobs, isHeldAfter } = rig(t);
  const wait = ({ signal }: TicketLike) => once(new EventTarget(), "never", { signal });
  const failed = assert.rejects(jobs.run("report", LEASE, wait), OVERDUE);
  assert.equal(await isHeldAfter(LEASE.leaseMs), false);
  await failed;
});

test("a loss is reported rather than the job's delay", async (t) => {
  const { client, jobs, isHeldAfter } = rig(t);
  const { ran, end } = await startJob(jobs);
  await isHeldAfter(LEASE.leaseMs);
  client.lose("report");
  end();
  await assert.rejects(ran, LostError);
});

test("extend gives a job more time, and never less", async (t) => {
  const { jobs, isHeldAfter } = rig(t);
  const { ticket } = await startJob(jobs);
  await ticket.extend(2 * LEASE.leaseMs);
  await ticket.extend(1);
  await isHeldAfter(2 * LEASE.leaseMs - 1);
  assert.equal(ticket.signal.aborted, false);
  await isHeldAfter(1);
  assert.equal(ticket.signal.aborted, true);
});

test("a job's time may be longer than a timer's limit", async (t) => {
  const { jobs, isHeldAfter } = rig(t);
  const { ticket } = await startJob(jobs, { leaseMs: 2 ** 31 + 999 });
  await isHeldAfter(2 ** 31 - 1);
  await isHeldAfter(999);
  assert.equal(ticket.signal.aborted, false);
  await isHeldAfter(1);
  assert.equal(ticket.signal.aborted, true);
});

test("a job that has ended is never overdue", async (t) => {
  const { jobs, isHeldAfter } = rig(t);
  const { ticket, ran, end } = await startJob(jobs);
  end();
  assert.equal(await ran, true);
  await isHeldAfter(LEASE.leaseMs);
  assert.equal(ticket.signal.aborted, false);
});

for (const way of ["release", "handOver", Symbol.asyncDispose] as const) {
  test(`a job that has given its key up with ${String(way)} is never overdue`, async (t) => {
    const { jobs, isHeldAfter } = rig(t);
    const { ticket, ran, end } = await startJob(jobs);
    await ticket[way]();
    await isHeldAfter(LEASE.leaseMs);
    assert.equal(ticket.signal.aborted, false);
    end();
    assert.equal(await ran, true);
  });
}

test("close waits for a job that hangs only until its time is up", async (t) => {
  const { jobs, isHeldAfter } = rig(t);
  await startJob(jobs);
  const closed = t.mock.fn();
  void jobs.close().then(closed);
  await isHeldAfter(LEASE.leaseMs - 1);
  assert.equal(closed.mock.callCount(), 0);
  assert.equal(await isHeldAfter(1), true);
  assert.equal(closed.mock.callCount(), 1);
});

test("a job's ticket is logged like the ticket behind it", async (t) => {
  const { ticket } = await startJob(rig(t).jobs);
  assert.equal(JSON.parse(JSON.stringify(ticket)).token, `${ticket.token}`);
  assert.match(inspect(ticket), /report/);
});

test("a generator is refused as a job", async (t) => {
  const { jobs, isHeldAfter } = rig(t);
  function* steps() {}
  async function* stream() {}
  for (const job of [steps, stream]) {
    await assert.rejects(jobs.run("report", LEASE, job), /generator/);
    await assert.rejects(jobs.runTick("report", new Date(), LEASE, job), /generator/);
  }
  assert.equal(await isHeldAfter(0), false);
  await assert.rejects(
    jobs.run("report", LEASE, () => stream()),
    /generator/,
  );
});

test("a tick that fires late is skipped, although its key is free", async (t) => {
  const { jobs, isHeldAfter } = rig(t);
  const firesAfter = (ms: number) => t.mock.method(Date, "now", () => +CONTEXT.date + ms);
  firesAfter(HOLD_MS / 4);
  await assert.rejects(jobs.runTick("report", CONTEXT.date, LEASE, never), /is \d+ ms late/);
  assert.equal(await isHeldAfter(0), false);
  firesAfter(0);
  assert.equal(await jobs.runTick("report", CONTEXT.date, LEASE, () => {}), true);
  assert.equal(await jobs.runTick("report", CONTEXT.date, LEASE, never), false);
});

test("the time for an answer counts from the tick", async (t) => {
  const { client, jobs, isHeldAfter } = rig(t);
  let signal: AbortSignal | undefined;
  t.mock.method(client, "tryAcquire", (_key: string, options: TryOptions) => {
    signal = options.signal;
    return new Promise(() => {});
  });
  t.mock.method(Date, "now", () => +CONTEXT.date + 1000);
  void jobs.runTick("report", CONTEXT.date, LEASE, never);
  await isHeldAfter(HOLD_MS / 4 - 1001);
  assert.equal(signal?.aborted, false);
  await isHeldAfter(1);
  assert.equal(signal?.aborted, true);
});

test("a grant that arrives after a pause is released", async (t) => {
  const { client, isHeldAfter } = rig(t);
  t.mock.method(client, "tryAcquire", (key: string) => {
    const laterMs = performance.now() + 260;
    t.mock.method(performance, "now", () => laterMs);
    return client.acquire(key);
  });
  const jobs = new JobCoordinator(client, { holdMs: 1000 });
  await assert.rejects(jobs.run("report", LEASE, never), /paused or busy/);
  assert.equal(await isHeldAfter(0), false);
});

test("a node-cron task has its ticket until it completes", async (t) => {
  const { jobs, isHeldAfter } = rig(t);
  assert.throws(() => jobs.ticketOf(CONTEXT), NotHeldError);
  assert.equal(await jobs.shouldRun(TICK, LEASE.leaseMs), true);
  assert.equal(await jobs.shouldRun(TICK, LEASE.leaseMs), false);
  assert.equal(await isHeldAfter(2 * HOLD_MS, TICK), true);
  assert.equal(jobs.ticketOf(CONTEXT).key, TICK);
  jobs.onComplete(TICK);
  assert.throws(() => jobs.ticketOf(CONTEXT), NotHeldError);
  assert.equal(await isHeldAfter(0, TICK), false);
});

test("a run that node-cron never completes is forgotten with its ticket", async (t) => {
  const { client, jobs } = rig(t);
  await jobs.shouldRun(TICK, LEASE.leaseMs);
  client.lose(TICK);
  await jobs.close();
  assert.throws(() => jobs.ticketOf(CONTEXT), NotHeldError);
  assert.throws(() => jobs.ticketOf(CONTEXT), /add maxRandomDelay to distributedLease/);
});

test("invalid arguments are refused", async () => {
  const client = new FakeClient();
  for (const holdMs of [undefined, 0, -1, "20s", 2 ** 31]) {
    const options = { holdMs } as JobCoordinatorOptions;
    assert.throws(() => new JobCoordinator(client, options), /holdMs must/);
  }
  const unawaited = Promise.resolve(client) as never;
  assert.throws(() => new JobCoordinator(unawaited, { holdMs: 1 }), /await connect/);
  const jobs = new JobCoordinator(client, { holdMs: 1 });
  for (const options of [{}, { leaseMs: 0 }, { ...LEASE, holdMs: 1 }]) {
    await assert.rejects(jobs.run("report", options as JobOptions, never), InvalidArgumentError);
  }
  await assert.rejects(jobs.run("report", LEASE, undefined as never), /takes a function/);
  for (const tick of [new Date(Number.NaN), "12:00", undefined]) {
    await assert.rejects(jobs.runTick("report", tick as Date, LEASE, never), /valid Date/);
  }
});

test("a tick in an outage is skipped, and takes no key afterwards", async () => {
  await using server = await Server.restartable();
  await server.kill();
  await using client = createClient(server.url, { logger: QUIET, replyTimeoutMs: LONG_MS });
  await using jobs = new JobCoordinator(client, { holdMs: UNIT_MS });
  await assert.rejects(jobs.run("report", LEASE, never), (error) => {
    return error instanceof ReplyTimeoutError && error.message.startsWith("skipped report: ");
  });
  await server.restart();
  assert.equal((await client.inspect("report")).holderCount, 0);
});

test("paused grants are reported", async () => {
  await using server = await Server.start(["--restart-grace", "1h"]);
  await using client = await connect(server.url, { logger: QUIET });
  await using jobs = new JobCoordinator(client, { holdMs: LONG_MS });
  await assert.rejects(jobs.shouldRun(TICK, LEASE.leaseMs), /grants are paused/);
});

test("a refused inspection is reported, instead of a held key", async (t) => {
  const { client, jobs } = rig(t);
  await client.acquire("report");
  const refusal = new InvalidArgumentError("upgrade_pending");
  t.mock.method(client, "inspect", () => Promise.reject(refusal));
  await assert.rejects(jobs.run("report", LEASE, never), refusal);
});

test("a key that was refused in time is held, even if its inspection is late", async (t) => {
  const { client, jobs } = rig(t);
  await client.acquire("report");
  t.mock.method(client, "inspect", async (_: string, { signal }: { signal: AbortSignal }) => {
    t.mock.timers.tick(HOLD_MS);
    assert.ok(signal.aborted);
    throw signal.reason;
  });
  assert.equal(await jobs.run("report", LEASE, never), false);
});

test("a loss of a real ticket reaches the job", async () => {
  await using server = await Server.start();
  await using client = await connect(server.url, { logger: QUIET });
  await using jobs = new JobCoordinator(client, { holdMs: LONG_MS });
  const job = async ({ signal }: TicketLike) => {
    await client.close();
    signal.throwIfAborted();
    assert.fail("the signal has not aborted");
  };
  await assert.rejects(jobs.run("report", LEASE, job), LostError);
});

test("a job runs if the global Promise lacks withResolvers, as Bluebird's does", async (t) => {
  const { jobs } = rig(t);
  t.mock.method(Promise, "withResolvers", () => assert.fail("Bluebird has no such function"));
  assert.equal(await jobs.run("report", LEASE, () => {}), true);
});
