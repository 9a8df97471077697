/** Runs the same tests against the real client and the fake. */

import assert from "node:assert/strict";
import { after, test } from "node:test";
import {
  type AcquireOptions,
  type ClientLike,
  connect,
  FakeClient,
  type Inspector,
  VERSION,
} from "../src/index.js";
import { QUIET, Server } from "./server.js";

const server = await Server.start();
after(() => server[Symbol.asyncDispose]());

const MAKERS: Record<string, () => Promise<ClientLike & Inspector>> = {
  real: () => connect(server.url, { logger: QUIET, name: "fake", releaseOnClose: true }),
  fake: async () => new FakeClient(),
};

for (const [name, make] of Object.entries(MAKERS)) {
  test(`the ${name} client refuses wrong arguments`, async () => {
    await using client = await make();
    const ticket = await client.acquire("held");
    const wrong = [
      { leaseMs: 0 },
      { leaseMs: Number.NaN },
      { lease: 5 },
      { autoExtend: 1 },
      { signal: {} },
      { waitTimeoutMs: -1 },
      ...[0, -1, 2.5, 65_535, Number.NaN, "2", 2n, null].map((limit) => ({ limit })),
      { shared: 1 },
      { limit: 1, shared: true },
      5,
      AbortSignal.timeout(100),
      new AbortController(),
      Promise.resolve({}),
      new Map([["leaseMs", 5]]),
      [],
    ] as never[];
    const calls: (() => Promise<unknown>)[] = [
      ...wrong.flatMap((options) => [
        () => client.acquire("k", options),
        () => client.acquireSet(["k"], options),
        () => client.tryAcquire("held", options),
        () => client.withTicket("k", options, () => {}),
        () => client.adopt("1:k", options),
        () => client.inspect("k", options),
        () => client.ping(options),
        () => ticket.extend(1, options),
        () => ticket.release(options),
      ]),
      ...[{ limit: 1 }, { limit: 2 }, { shared: true }].flatMap((options) => [
        () => client.acquireSet(["k"], options),
        () => client.withTicket(["k"], options, () => {}),
        () => client.adopt("1:k", options),
      ]),
      () => client.inspect(""),
      () => client.acquire(""),
      () => client.acquire(["k"] as never),
      () => client.acquireSet("k" as never),
      () => client.tryAcquire("k", { waitTimeoutMs: 5 } as never),
      () => client.withTicket("k", "body" as never),
      () => Reflect.apply(client.withTicket, client, ["k", {}, { limit: 2 }, () => {}]),
      () => ticket.extend(0),
    ];
    for (const call of calls) await assert.rejects(call, { kind: "invalid_argument" }, `${call}`);
    assert.equal(await client.tryAcquire("held"), null);
    assert.ok(await client.tryAcquire("k"));
  });

  test(`the ${name} client refuses a body that would run after the release`, async () => {
    await using client = await make();
    function* steps() {}
    async function* stream() {}
    await using _ = await client.acquire("held"); // The refusal comes before any wait.
    const refusal = { kind: "invalid_argument", message: /generator/ };
    for (const body of [steps, stream, stream.bind(null)] as (() => unknown)[]) {
      await assert.rejects(client.withTicket("held", { waitTimeoutMs: 0 }, body), refusal);
      const wrapped = client.withTicket("k", { waitTimeoutMs: 0 }, () => body());
      await assert.rejects(wrapped, refusal);
      const awaited = client.withTicket("k", { waitTimeoutMs: 0 }, async () => body());
      await assert.rejects(awaited, refusal);
    }
  });

  test(`the ${name} client uses options that an object inherits`, async () => {
    await using client = await make();
    const options = Object.create({ limit: 2, leaseMs: 70_000 });
    assert.equal((await client.tryAcquire("k", options))?.leaseMs, 70_000);
    assert.ok(await client.tryAcquire("k", options));
  });

  test(`the ${name} client reports the call's lease, and a large token`, async () => {
    await using client = await make();
    const usual = await client.acquire("usual");
    const own = await client.acquireSet(["own"], { leaseMs: 60_000.5 });
    const adopted = await client.adopt(own.handOver(), { leaseMs: 90_000 });
    assert.deepEqual([usual.leaseMs, own.leaseMs, adopted.leaseMs], [30_000, 60_001, 90_000]);
    assert.ok(usual.remainingMs <= 30_000);
    assert.ok(usual.token > Number.MAX_SAFE_INTEGER);
  });

  test(`the ${name} client applies the smallest limit`, async () => {
    await using client = await make();
    const refuses = async (options: AcquireOptions) =>
      assert.equal(await client.tryAcquire("s", options), null);
    const reader = await client.acquire("s", { shared: true });
    await refuses({ shared: false });
    await refuses({ limit: 1 });
    const strict = await client.acquire("s", { limit: 2, shared: false });
    await refuses({ shared: true });
    await refuses({ limit: 65_534 });
    await strict.release();
    const second = await client.acquire("s", { limit: 3 });
    await refuses({ limit: 2 });
    await client.withTicket("s", { shared: true }, () => {});
    await (await client.adopt(second.handOver())).release();
    await refuses({});
    await reader.release();
    assert.ok(await client.acquireSet(["s"], { shared: false, waitTimeoutMs: 0 }));
  });

  test(`the ${name} client lists the oldest holders`, async () => {
    await using client = await make();
    const nobody = { holders: [], holderCount: 0, waiterCount: 0, pausedForMs: 0 };
    assert.deepEqual(await client.inspect("i"), nobody);
    const tickets = await Promise.all([
      client.acquire("i", { limit: 20 }),
      ...Array.from({ length: 17 }, () => client.acquire("i", { shared: true })),
    ]);
    const { holders, holderCount } = await client.inspect("i");
    assert.deepEqual([holderCount, holders.length, holders[15].shared], [18, 16, true]);
    const { remainingMs, ...first } = holders[0];
    const who = { label: `fake;javascript/${VERSION}`, name: "fake" };
    assert.deepEqual(first, { token: tickets[0].token, limit: 20, shared: false, ...who });
    assert.ok(remainingMs > 0);
  });

  test(`the ${name} client releases however the block ends`, async () => {
    await using client = await make();
    async function* generator() {
      await using ticket = await client.acquire("k");
      yield ticket;
    }
    const ways = [
      () => client.withTicket("k", () => {}),
      () => client.withTicket("k", (ticket) => ticket.release()),
      () =>
        assert.rejects(
          client.withTicket("k", () => assert.fail("the body's own")),
          /own/,
        ),
      async () => {
        for await (const _ of generator()) break;
      },
      async () => {
        const ticket = await client.acquire("k");
        await assert.rejects(ticket.release({ signal: AbortSignal.abort() }), {
          name: "AbortError",
        });
      },
    ];
    for (const way of ways) {
      await way();
      await (await client.acquire("k", { waitTimeoutMs: 0 })).release();
    }
  });
}
