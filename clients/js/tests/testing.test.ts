/** Tests the fake client and ticket. */

import assert from "node:assert/strict";
import { once } from "node:events";
import { test } from "node:test";
import {
  type ClientLike,
  ClosedError,
  FakeClient,
  FakeTicket,
  LostError,
  NotHeldError,
} from "../src/index.js";

const FIRST_TOKEN = 1_800_000_000_000_000_001n;

test("a fake ticket is held until it is released or handed over", async () => {
  const ticket = new FakeTicket(7n, "b", "a");
  assert.deepEqual([ticket.key, ticket.keys], ["a", ["a", "b"]]);
  await ticket.extend();
  await ticket[Symbol.asyncDispose]();
  ticket.lose();
  assert.deepEqual([ticket.remainingMs, ticket.lostReason], [0, undefined]);
  await assert.rejects(ticket.extend(), NotHeldError);
  assert.equal(new FakeTicket(7n, "a b").handOver(), "7:a%20b");
});

test("a lost fake ticket aborts its signal, and its calls fail", async () => {
  const ticket = new FakeTicket(7n, "k");
  ticket.lose();
  assert.ok(ticket.isLost && ticket.signal.reason instanceof LostError);
  assert.equal(ticket.lostReason, "operator");
  await assert.rejects(ticket.release(), LostError);
  assert.throws(() => ticket.handOver(), LostError);
});

test("a fake client holds a key until the body ends, even if it throws", async () => {
  const client: ClientLike = new FakeClient();
  const work = client.withTicket(["b", "a"], async () => {
    assert.equal(await client.tryAcquire(Buffer.from("b")), null);
    await assert.rejects(client.acquire("a"), { kind: "timeout", endedByServer: true });
    await assert.rejects(client.acquire("a", { waitTimeoutMs: 0 }), { kind: "held" });
    throw new RangeError();
  });
  await assert.rejects(work, RangeError);
  assert.equal(await client.withTicket("b", {}, ({ token }) => token), FIRST_TOKEN + 1n);
  assert.ok(await client.tryAcquire("b"));
});

test("a loss in a fake client aborts the body and frees the key", async () => {
  const client = new FakeClient();
  const work = client.withTicket("k", ({ signal }) => {
    client.lose("k");
    return once(new EventTarget(), "never", { signal });
  });
  await assert.rejects(work, LostError);
  assert.ok(await client.tryAcquire("k"));
});

test("a fake client holds the keys during a hand-over", async () => {
  const client = new FakeClient();
  const reference = (await client.acquireSet(["a", "b"])).handOver();
  assert.equal(await client.tryAcquire("a"), null);
  const adopted = await client.adopt(reference);
  assert.deepEqual([adopted.token, await client.tryAcquire("b")], [FIRST_TOKEN, null]);
  await adopted.release();
  await assert.rejects(client.adopt(reference), NotHeldError);
});

test("closing a fake client loses its tickets and fails later calls", async () => {
  const client = new FakeClient();
  const ticket = await client.acquire("k");
  await client.close();
  assert.equal(ticket.lostReason, "closed");
  await assert.rejects(client.ping(), ClosedError);
});

test("a loss in a fake client ends every ticket of the key", async () => {
  const client = new FakeClient();
  const readers = await Promise.all([1, 2].map(() => client.acquire("k", { shared: true })));
  client.lose("k");
  assert.ok(readers.every(({ isLost }) => isLost));
  assert.ok(await client.tryAcquire("k"));
});

test("a fake client's acquire doesn't pass through acquireSet", async (t) => {
  const client = new FakeClient();
  t.mock.method(client, "acquireSet", () => assert.fail("forwarded"));
  assert.equal((await client.acquire("k")).key, "k");
});

test("a fake ticket becomes JSON like a real one", () => {
  const ticket = new FakeTicket(7n, "é", Uint8Array.of(0xff, 1));
  assert.deepEqual(JSON.parse(JSON.stringify(ticket)), {
    key: "é",
    keys: ["é", "ff01"],
    token: "7",
    leaseMs: 30_000,
    isLost: false,
  });
});
