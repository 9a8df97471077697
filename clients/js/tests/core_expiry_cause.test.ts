/** Tests what the error and the log line say about why a lease ran out. */

import assert from "node:assert/strict";
import { test } from "node:test";
import { monotonicMs } from "../src/clock.js";
import type { HeldTicket } from "../src/core/tickets.js";
import type { Driver } from "../src/driver.js";
import { Ticket } from "../src/ticket.js";
import { DROP_LEASE_OVER, DROP_OPERATOR } from "../src/wire/constants_gen.js";
import { Rig } from "./rig.js";

const OFF = "its lease ended, and automatic renewal (autoExtend) is off";
const UNCONFIRMED = "no renewal was confirmed in time";
const late = (seconds: string) =>
  `the client ran at least ${seconds} s late, because the program was blocked or paused`;

/** By default, the renewal is due after 2 s, and the ticket expires after 5.988 s. */
function holding(autoExtend = true, leaseMs = 6000): [Rig, HeldTicket] {
  const rig = new Rig().ready(3600);
  return [rig, rig.hold("k", 7, { leaseMs, autoExtend })];
}

function confirmRenewal(rig: Rig): void {
  const renewal = rig.sent().find(({ name }) => name === "extend");
  assert.ok(renewal !== undefined, "no renewal was sent");
  rig.reply("extended", { request_id: renewal.fields.request_id, lease_ms: 6000 });
}

function failRound(rig: Rig): void {
  rig.disconnect();
  rig.untilConnecting();
  rig.disconnect("connection refused");
}

function assertLost(rig: Rig, ticket: HeldTicket, ending: string): void {
  const text = `the ticket for 'k' with token 7 is lost ${ending}`;
  assert.equal(rig.extend(ticket).outcome.error.message, text);
  assert.deepEqual(
    rig.warnings().filter((line) => line.includes("is lost")),
    [text],
  );
}

test("a lease without renewal names the option, even if the program was late", () => {
  const [rig, ticket] = holding(false);
  rig.stall(9000);
  assertLost(rig, ticket, `(expired): ${OFF}`);
});

test("a paused program is told how late it was, in tenths that are rounded down", () => {
  for (const [stallMs, seconds] of [
    [6299, "4.2"],
    [7000, "5.0"],
  ] as const) {
    const [rig, ticket] = holding();
    rig.stall(stallMs);
    assertLost(rig, ticket, `(expired): ${late(seconds)}`);
  }
});

test("a renewal without an answer is not blamed on the program", () => {
  const [rig, ticket] = holding();
  rig.pass(6000);
  assertLost(rig, ticket, `(expired): ${UNCONFIRMED}`);
});

test("two late steps add up, and the program is blamed from a sixth of the lease", () => {
  for (const [secondMs, cause] of [
    [499, UNCONFIRMED],
    [500, late("1.0")],
  ] as const) {
    const [rig, ticket] = holding();
    rig.stall(2500);
    rig.stall(ticket.expiresMs + secondMs - rig.now);
    assertLost(rig, ticket, `(expired): ${cause}`);
  }
});

test("delays of up to 100 ms don't add up", () => {
  for (const [delayMs, cause] of [
    [100, UNCONFIRMED],
    [101, late("0.2")],
  ] as const) {
    const [rig, ticket] = holding(true, 600);
    rig.stall(200 + delayMs);
    rig.stall(ticket.expiresMs + delayMs - rig.now);
    assertLost(rig, ticket, `(expired): ${cause}`);
  }
});

test("a confirmed renewal clears the lateness", () => {
  const [rig, ticket] = holding();
  rig.stall(5000);
  confirmRenewal(rig);
  rig.pass(6000);
  assertLost(rig, ticket, `(expired): ${UNCONFIRMED}`);
});

test("a dead server is not blamed on the program, even if the program was late too", () => {
  const [rig, ticket] = holding();
  failRound(rig);
  rig.stall(9000);
  assertLost(rig, ticket, `(expired): ${UNCONFIRMED}`);
});

test("a confirmed renewal clears an outage", () => {
  const [rig, ticket] = holding();
  failRound(rig);
  rig.ready(3600);
  confirmRenewal(rig);
  rig.stall(9050);
  assertLost(rig, ticket, `(expired): ${late("7.0")}`);
});

test("the server's notice gets a cause only if the lease is over", () => {
  for (const [autoExtend, reason, ending] of [
    [true, DROP_LEASE_OVER, `(lease_over): ${late("5.0")}`],
    [false, DROP_LEASE_OVER, `(lease_over): ${OFF}`],
    [true, DROP_OPERATOR, "(operator)"],
  ] as const) {
    const [rig, ticket] = holding(autoExtend);
    rig.jump(7000);
    rig.reply("dropped", { token: 7, reason });
    assertLost(rig, ticket, ending);
  }
});

test("a grant that is read too late says so", () => {
  const rig = new Rig().ready();
  const { request, outcome } = rig.acquire("k", { leaseMs: 1000 });
  rig.output();
  rig.jump(1000);
  rig.grant(request.id);
  const ending = "(expired): its lease had ended when the client read the grant";
  assert.equal(outcome.error.message, `the ticket for 'k' with token 7 is lost ${ending}`);
});

test("a forgotten ticket says so, unless its renewal was off anyway", () => {
  for (const [autoExtend, cause] of [
    [true, "automatic renewal had stopped, because the program kept no reference to the ticket"],
    [false, OFF],
  ] as const) {
    const [rig, ticket] = holding(autoExtend);
    rig.core.forget(ticket, rig.now);
    rig.pass(6000);
    assertLost(rig, ticket, `(expired): ${cause}`);
  }
});

test("a signal that is read before the core has noticed the expiry has the cause", () => {
  const rig = new Rig();
  rig.now = monotonicMs() - 7000;
  const held = rig.ready().hold("k", 7, { leaseMs: 6000, autoExtend: true });
  const { reason } = new Ticket({}, { forget() {} } as unknown as Driver, held).signal;
  assert.equal(held.state, "held");
  assert.match(reason.message, /is lost \(expired\): the client ran at least \d+\.\d s late/);
});
