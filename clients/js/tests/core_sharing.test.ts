/** Tests limits and inspect on the core alone. */

import assert from "node:assert/strict";
import { test } from "node:test";
import { ERROR_FORBIDDEN, ERROR_UPGRADE_PENDING } from "../src/wire/constants_gen.js";
import { Rig } from "./rig.js";
import { encodeReply } from "./server_side.js";

function entry(token: bigint, limit: number, label: string): Buffer {
  const fixed = Buffer.alloc(15);
  fixed.writeBigUInt64BE(token);
  fixed.writeUInt16BE(limit, 8);
  fixed.writeUInt32BE(1500, 10);
  fixed[14] = Buffer.byteLength(label);
  return Buffer.concat([fixed, Buffer.from(label)]);
}

function holders(requestId: number, ...entries: Buffer[]): Buffer {
  const counts = { holders: 40, waiters: 2, paused_ms: 250 };
  const oldest = Buffer.concat(entries);
  return encodeReply("holders", { request_id: requestId, ...counts, oldest });
}

test("REQ-ARGS-LIMITSENT: limits are sent and resent, and a wrong one takes no id", () => {
  const rig = new Rig().ready();
  assert.throws(() => rig.acquire("k", { limit: 0 }), { kind: "invalid_argument" });
  for (const terms of [{ limit: 1 }, { limit: 3 }, { shared: true }]) rig.acquire("k", terms);
  for (const _ of ["sent", "resent"]) {
    assert.deepEqual(
      rig.sent().map(({ name, fields }) => [name, fields.request_id, fields.limit]),
      [
        ["acquire", 1n, undefined],
        ["acquire_limited", 2n, 3],
        ["acquire_limited", 3n, 0xffff],
      ],
    );
    rig.disconnect();
    rig.ready();
  }
});

test("REQ-VERSION-PENDING REQ-ERROR-FORBIDDEN: a refused call leaves the connection open", () => {
  for (const [code, kind] of [
    [ERROR_UPGRADE_PENDING, "invalid_argument"],
    [ERROR_FORBIDDEN, "auth"],
  ] as const) {
    const rig = new Rig().ready();
    const calls = [rig.acquire("k", { limit: 2 }), rig.inspect()];
    const other = rig.acquire("other");
    rig.output();
    for (const { request, outcome } of calls) {
      rig.refuse(code, request.id, "the server's words");
      assert.equal(outcome.kind, kind);
      assert.match(outcome.error.message, /the server's words/);
    }
    rig.grant(other.request.id);
    assert.ok(other.outcome.value);
    assert.deepEqual(rig.names(), []);
  }
});

test("a forbidden renewal is logged once", () => {
  const rig = new Rig().ready();
  rig.hold("k", 7, { leaseMs: 3000, autoExtend: true });
  for (let turn = 0; turn < 2; turn += 1) {
    rig.pass(1000);
    const [{ fields }] = rig.sent();
    rig.refuse(ERROR_FORBIDDEN, Number(fields.request_id), "only billing/");
  }
  const text = "could not renew the ticket for 'k': forbidden: only billing/";
  assert.deepEqual(rig.warnings(), [text]);
});

test("REQ-CONNECT-FORBIDDEN: forbidden instead of the welcome is an auth failure", () => {
  const rig = new Rig().open();
  rig.greet();
  rig.refuse(ERROR_FORBIDDEN, 0, "no rule");
  assert.equal(rig.opened.kind, "auth");
});

test("REQ-QUERY-RESULT: inspect is resent after a malformed reply, and decoded", () => {
  const rig = new Rig().ready();
  const { outcome } = rig.inspect();
  rig.output();
  const spoilt = holders(1, entry(7n, 1, "x"));
  rig.feed(spoilt.fill("\n", spoilt.length - 1));
  assert.equal(rig.disconnects.length, 1);
  assert.deepEqual(rig.ready().names(), ["inspect"]);
  rig.feed(holders(1, entry(7n, 3, "café;1;go/0"), entry(8n, 0xffff, "whole"), entry(9n, 50, "")));
  const remainingMs = 1500;
  assert.deepEqual(outcome.value, {
    holders: [
      { token: 7n, limit: 3, shared: false, remainingMs, label: "café;1;go/0", name: "café;1" },
      { token: 8n, limit: undefined, shared: true, remainingMs, label: "whole", name: "whole" },
      { token: 9n, limit: 50, shared: false, remainingMs, label: "", name: "" },
    ],
    holderCount: 40,
    waiterCount: 2,
    pausedForMs: 250,
  });
  assert.match(JSON.stringify(outcome.value), /"token":"7","limit":3/);
});

test("an inspect that ends early sends no cancel request", () => {
  const rig = new Rig().ready();
  const [abandoned, late] = [rig.inspect(), rig.inspect()];
  rig.output();
  rig.abandon(abandoned);
  rig.pass(10_000);
  assert.equal(late.outcome.kind, "connection");
  rig.feed(Buffer.concat([holders(1), holders(2)]));
  assert.deepEqual([rig.names(), rig.disconnects], [[], []]);
});

test("the own-key warning considers every ticket of a key", () => {
  for (const released of [[0], [1], [0, 1]]) {
    const rig = new Rig().ready();
    const hold = (token: number) => rig.hold("k", token, { shared: true, leaseMs: 60_000 });
    const tickets = [hold(1), hold(2)];
    rig.acquire("k");
    rig.pass(1000);
    hold(3);
    for (const at of released) rig.release(tickets[at]);
    rig.pass(9000);
    const [warning] = rig.warnings();
    assert.match(warning, /still waiting/);
    assert.equal(warning.includes("holds itself"), released.length === 1, `${released}`);
  }
});
