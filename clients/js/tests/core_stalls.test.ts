/** Tests how the core allows for the time in which the client couldn't run. */

import assert from "node:assert/strict";
import { test } from "node:test";
import { sleepMsBefore } from "../src/core/deadlines.js";
import type { HeldTicket } from "../src/core/tickets.js";
import {
  CLIENT_EARLY_PING_DIVISOR,
  ERROR_HANDSHAKE_TIMEOUT,
  ROLE_LEADER,
} from "../src/wire/constants_gen.js";
import { A, B, type Outcome, Rig } from "./rig.js";

for (const [step, limitMs] of [
  ["greeting", 3000],
  ["welcome", 5000],
] as const) {
  test(`REQ-HOST-STALL: the wait for the ${step} goes on after a stall`, () => {
    const rig = new Rig().open();
    if (step === "welcome") rig.greet();
    rig.pass(100);
    rig.stall(2000);
    rig.pass(limitMs - 101);
    assert.equal(rig.opened.done, false);
    rig.pass(1);
    assert.match(rig.opened.error.message, new RegExp(`no ${step} within`));
  });
}

test("REQ-HOST-STALL: a timeout that was due before a stall waits for one read", () => {
  const rig = new Rig().ready();
  const [answered, ignored] = [rig.ping(), rig.ping()];
  rig.output();
  rig.jump(10_000);
  rig.stall(5000);
  rig.reply("ping", { echo: answered.request.id });
  assert.deepEqual([answered.outcome.value, ignored.outcome.done], [undefined, false]);
  rig.stall(5000);
  assert.equal(ignored.outcome.kind, "connection");
});

test("REQ-HOST-STALL: a stall lengthens only the timeouts that it interrupts", () => {
  const rig = new Rig().ready();
  const earlier = rig.acquire("a", { waitTimeoutMs: 2000 });
  rig.stall(20_000);
  const later = rig.acquire("b", { waitTimeoutMs: 2000 });
  rig.pass(2999);
  assert.deepEqual([earlier.outcome.done, later.outcome.done], [false, false]);
  rig.pass(1);
  assert.deepEqual([earlier.outcome.kind, later.outcome.kind], ["timeout", "timeout"]);
});

// The first round began before the call, when the server may have been down.
for (const [failedRounds, stallMs, stalls] of [
  [0, 250, 20],
  [1, 500, 10],
  [2, 500, 4],
  [0, 2000, 5],
]) {
  test(`REQ-SHUT-BOUND: close gives up after ${stalls} stalls of ${stallMs} ms and ${failedRounds} failed rounds`, () => {
    const rig = new Rig().ready();
    rig.hold();
    rig.disconnect();
    rig.untilConnecting();
    const closed = rig.close();
    for (let round = 0; round < failedRounds; round += 1) {
      rig.untilConnecting();
      rig.disconnect();
    }
    for (let stall = 0; stall < stalls; stall += 1) {
      assert.equal(closed.done, false);
      rig.stall(stallMs);
    }
    assert.equal(closed.done, true);
  });
}

test("REQ-HOST-EXPIRED: a stall doesn't postpone a ticket's expiry", () => {
  const rig = new Rig().ready();
  const ticket = rig.hold();
  rig.stall(10_000);
  assert.equal(ticket.lostReason, "expired");
});

test("REQ-HOST-STALL: a server that gave up on a stalled client is tried once more", () => {
  const rig = new Rig().open();
  for (const isOver of [false, true]) {
    rig.stall(6000);
    rig.greet();
    rig.refuse(ERROR_HANDSHAKE_TIMEOUT);
    assert.equal(rig.opened.done, isOver);
  }
  assert.deepEqual(rig.connects, [`${A}`, `${A}`]);
});

test("REQ-HOST-STALL: a single server's pong is read before it counts as silent", () => {
  const rig = new Rig().ready(5);
  rig.pass(5000);
  assert.deepEqual(rig.names(), ["ping"]);
  rig.stall(10_001);
  assert.deepEqual(rig.disconnects, []);
});

test("REQ-HOST-TURNS: a pong that is read late causes the next ping at once", () => {
  const rig = new Rig({ endpoints: [A, B] }).open();
  rig.greet(4, 5, 0);
  rig.welcome({ role: ROLE_LEADER, keepaliveS: 2, leader: `${A}` });
  rig.pass(2000);
  assert.deepEqual(rig.names(), ["ping"]);
  rig.stall(4000);
  rig.reply("ping", { echo: 0 });
  assert.deepEqual(rig.names(), ["ping"]);
});

for (const first of ["timer", "call"]) {
  test(`REQ-HOST-STALL: a try succeeds after a freeze that killed the connection (${first} first)`, () => {
    const rig = new Rig().ready(5);
    const dead = rig.serial;
    rig.jump(60_000);
    rig.core.stalled(59_000); // The driver's timer was due after a second.
    if (first === "timer") rig.pass(0);
    const { request, outcome } = rig.acquire("k", { waitTimeoutMs: 0 });
    assert.ok(rig.names().includes("acquire"));
    for (let waitedMs = 0; rig.serial === dead; waitedMs += 100) {
      assert.ok(waitedMs <= 5000, "the dead connection is kept for over a keep-alive interval");
      rig.pass(100);
    }
    assert.deepEqual(rig.ready(5).names(), ["acquire"]);
    rig.grant(request.id);
    assert.equal((outcome.value as HeldTicket).token, 7n);
  });
}

/** Releases a ticket, loses the connection, and answers the resent release with `not_held`. */
function resendRelease(rig: Rig, ticket: HeldTicket): Outcome {
  const outcome = rig.release(ticket);
  assert.ok(rig.names().includes("release"), "the release was held back");
  rig.disconnect();
  const [{ fields }] = rig.ready(2).sent();
  rig.reply("not_held", { request_id: fields.request_id });
  return outcome;
}

test("REQ-RESEND-RELEASED: a release counts as sent within three keep-alives of a write", () => {
  const rig = new Rig().ready(2);
  const ticket = rig.hold("k", 7, { leaseMs: 60_000 });
  rig.pass(2000);
  assert.deepEqual(rig.names(), ["ping"]);
  rig.jump(5999);
  assert.equal(resendRelease(rig, ticket).value, undefined);
});

test("REQ-SCOPE-REPORT: a release after three keep-alives without a write hides no loss", () => {
  const rig = new Rig().ready(2);
  const ticket = rig.hold();
  rig.jump(3000);
  rig.abandon(rig.ping());
  assert.deepEqual(rig.names(), []);
  rig.jump(3000);
  assert.equal(resendRelease(rig, ticket).kind, "lost");
});

for (const [afterMs, isProof] of [
  [1999, false],
  [2000, true],
] as const) {
  test(`REQ-RESEND-RELEASED: a reply ${afterMs} ms after a lapse proves ${isProof ? "an open connection" : "nothing"}`, () => {
    const rig = new Rig().ready(2);
    const ticket = rig.hold();
    rig.jump(6000);
    const { request } = rig.ping();
    rig.output();
    rig.jump(afterMs);
    rig.reply("ping", { echo: request.id });
    const outcome = resendRelease(rig, ticket);
    if (isProof) assert.equal(outcome.value, undefined);
    else assert.equal(outcome.kind, "lost");
  });
}

test("REQ-RESEND-RELEASED: a lapse doesn't take back a copy that was sent before it", () => {
  const rig = new Rig().ready(2);
  const outcome = rig.release(rig.hold());
  rig.output();
  rig.disconnect();
  rig.ready(2).jump(6000);
  const [{ fields }] = rig.sent();
  rig.reply("not_held", { request_id: fields.request_id });
  assert.equal(outcome.value, undefined);
});

test("a release succeeds on a connection that has outlived a lapse", () => {
  const rig = new Rig().ready(2);
  const ticket = rig.hold();
  rig.jump(6000);
  const outcome = rig.release(ticket);
  const [{ fields }] = rig.sent();
  rig.reply("released", { request_id: fields.request_id });
  assert.deepEqual([outcome.value, rig.disconnects], [undefined, []]);
});

test("REQ-RESEND-RELEASED: a lapsed copy counts if the server never closes the connection", () => {
  const rig = new Rig().ready(2);
  const ticket = rig.hold("k", 7, { leaseMs: 60_000 });
  rig.stall(7000);
  const outcome = rig.release(ticket);
  assert.ok(rig.names().includes("release"));
  rig.pass(250);
  assert.equal(rig.disconnects.length, 1);
  const [{ fields }] = rig.ready(2).sent();
  rig.reply("not_held", { request_id: fields.request_id });
  assert.equal(outcome.value, undefined);
});

test("REQ-SCOPE-REPORT: a lapsed copy doesn't count if the program kept the client from reading", () => {
  const rig = new Rig().ready(2);
  const ticket = rig.hold("k", 7, { leaseMs: 60_000 });
  rig.stall(7000);
  const outcome = rig.release(ticket);
  assert.ok(rig.names().includes("release"));
  rig.jump(300);
  rig.pass(0);
  assert.equal(rig.disconnects.length, 1);
  const [{ fields }] = rig.ready(2).sent();
  rig.reply("not_held", { request_id: fields.request_id });
  assert.equal(outcome.kind, "lost");
});

test("REQ-SCOPE-REPORT: the driver wakes within the grace of the shortest keep-alive", () => {
  const graceMs = 1000 / CLIENT_EARLY_PING_DIVISOR;
  for (const nowMs of [0, 0.1, 4000.3, 8100.7]) {
    assert.ok(sleepMsBefore(nowMs + graceMs - nowMs) < 0.6 * graceMs);
  }
});
