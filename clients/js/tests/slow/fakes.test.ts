/** Tests the client in a program whose tests use fake timers. */

import assert from "node:assert/strict";
import { after, test } from "node:test";
import { connect, monotonicMs } from "../../src/index.js";
import { LONG_MS, Server } from "../server.js";

const server = await Server.start();
after(() => server[Symbol.asyncDispose]());

test("the client works under fake timers, and after them", { timeout: LONG_MS }, async (t) => {
  const { promise: granted, resolve: heard } = Promise.withResolvers<void>();
  const client = await connect(server.url, {
    onEvent: ({ kind }) => kind === "granted" && heard(),
  });
  t.mock.timers.enable({ apis: ["setTimeout", "setImmediate"] });
  const ticket = await client.acquire("k");
  await granted;
  const released = ticket.release();
  t.mock.timers.reset();
  await released;
  await client.close();
});

test("a fake clock doesn't move the clock of leases", (t) => {
  const real = performance;
  t.after(() => Object.assign(globalThis, { performance: real }));
  const beforeMs = monotonicMs();
  Object.assign(globalThis, { performance: { now: () => 0 } });
  assert.ok(monotonicMs() >= beforeMs);
});
