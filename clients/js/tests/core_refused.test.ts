/** Tests that an auth error fails pending calls but keeps release and cancel requests queued. */

import assert from "node:assert/strict";
import { test } from "node:test";
import { ConnectionFailedError } from "../src/index.js";
import * as c from "../src/wire/constants_gen.js";
import { A, B, Rig } from "./rig.js";

/**
 * Makes the server reject this client's secret on every connection attempt for `ms` milliseconds.
 */
function refuseFor(rig: Rig, ms: number): number[] {
  const endMs = rig.now + ms;
  const roundsAt: number[] = [];
  for (;;) {
    if (rig.core.linkState === "connecting") {
      roundsAt.push(rig.now);
      rig.greet();
      rig.refuse(c.ERROR_AUTH_FAILED, 0, "wrong mac");
    }
    const dueMs = rig.core.nextDeadlineMs();
    if (dueMs >= endMs) break;
    rig.until(dueMs);
  }
  rig.until(endMs);
  return roundsAt;
}

test("REQ-CONNECT-AUTH: an auth error fails every caller; the next call begins a round", () => {
  const rig = new Rig({ endpoints: [A, B] }).ready();
  const ticket = rig.hold("h", 7, { leaseMs: 1000 });
  const calls = [rig.acquire("k"), rig.ping(), rig.extend(ticket), rig.extend(ticket)];
  rig.disconnect();
  calls.push(rig.adopt("9:a"));
  rig.untilConnecting();
  rig.greet();
  rig.refuse(c.ERROR_AUTH_FAILED, 0, "wrong mac");
  rig.disconnect("refused");
  for (const { outcome } of calls) assert.equal(outcome.kind, "auth");
  assert.match(calls[0].outcome.error.message, /TICKETING_SECRET/);
  refuseFor(rig, 2000); // The client keeps checking the ticket until its lease expires.
  const seen = rig.connects.length;
  rig.pass(60_000);
  assert.equal(rig.connects.length, seen);
  rig.acquire("k");
  assert.equal(rig.connects.length, seen + 1);
});

test("REQ-CONNECT-AUTHKEEP: a release stays queued through auth errors, and is sent once", () => {
  const rig = new Rig().ready();
  const ticket = rig.hold("h", 7, { leaseMs: 600_000 });
  const first = rig.release(ticket);
  rig.output();
  rig.disconnect();
  refuseFor(rig, 100);
  assert.equal(first.kind, "auth");
  const second = rig.release(ticket);
  refuseFor(rig, 5000);
  assert.equal(second.kind, "auth");
  const third = rig.release(ticket);
  rig.ready();
  assert.deepEqual(
    rig.sent().map(({ name, fields }) => [name, fields.request_id]),
    [["release", 2n]],
  );
  rig.reply("released", { request_id: 2 });
  assert.equal(third.value, undefined);
  assert.equal(rig.release(ticket).value, undefined);
  assert.deepEqual(rig.names(), []);
  assert.equal(rig.kinds().filter((kind) => kind === "released").length, 1);
});

test("REQ-CONNECT-AUTHKEEP: acquires that were sent are cancelled, others never sent", () => {
  const rig = new Rig().ready(3600);
  const sent = rig.acquire("sent");
  const confirming = rig.acquire("long", { leaseMs: 1000 });
  rig.output();
  rig.pass(60_000);
  rig.grant(confirming.request.id, 7, 59_990);
  const givenUp = rig.acquire("given up");
  rig.output();
  rig.abandon(givenUp);
  rig.disconnect();
  const unsent = rig.acquire("unsent");
  refuseFor(rig, 100);
  for (const { outcome } of [sent, confirming, unsent]) assert.equal(outcome.kind, "auth");
  rig.ready();
  const frames = rig.sent().map(({ name, fields }) => [name, fields.acquire_id ?? fields.token]);
  assert.deepEqual(frames.sort(), [
    ["cancel", BigInt(sent.request.id)],
    ["cancel", BigInt(givenUp.request.id)],
    ["release", 7n],
  ]);
});

test("REQ-CONNECT-AUTHRETRY: a cleanup is retried each second, for its lease or at least 40 s", () => {
  for (const [leaseMs, rounds] of [
    [10_000, 41],
    [90_000, 91],
  ]) {
    for (const left of ["release", "cancel"]) {
      const rig = new Rig().ready();
      if (left === "release") rig.release(rig.hold("h", 7, { leaseMs }));
      else rig.acquire("h", { leaseMs });
      rig.output();
      rig.disconnect();
      const began = rig.now;
      const roundsAt = refuseFor(rig, 200_000).map((at) => Math.round((at - began) / 1000));
      assert.deepEqual(
        roundsAt,
        Array.from({ length: rounds }, (_, at) => at),
      );
      assert.ok(rig.hasNoDeadlines);
      rig.acquire("k");
      rig.ready();
      assert.deepEqual(rig.names(), ["acquire"]);
    }
  }
});

test("REQ-CONNECT-AUTHRETRY: a release is resent after an auth error on an open connection", () => {
  const rig = new Rig().ready();
  const outcome = rig.release(rig.hold("h"));
  rig.output();
  rig.refuse(c.ERROR_AUTH_FAILED);
  refuseFor(rig, 3000);
  assert.equal(outcome.kind, "auth");
  rig.ready();
  assert.deepEqual(rig.names(), ["release"]);
});

test("REQ-LOST-RETRY: a renewal is retried through auth errors", () => {
  const rig = new Rig().ready();
  const ticket = rig.hold("h", 7, { leaseMs: 30_000, autoExtend: true });
  rig.disconnect();
  refuseFor(rig, 20_000);
  rig.ready();
  const [{ name, fields }] = rig.sent();
  assert.equal(name, "extend");
  rig.reply("extended", { request_id: Number(fields.request_id), lease_ms: 30_000 });
  rig.pass(9000);
  assert.equal(ticket.state, "held");
});

test("REQ-ERROR-CAUSE: errors carry their cause", () => {
  const refused = new Error("ECONNREFUSED");
  const lose = (rig: Rig) => {
    rig.core.disconnected(rig.serial, "connection refused", rig.now, refused);
    rig.run();
  };
  const one = new Rig().open();
  lose(one);
  assert.equal(one.opened.error.cause, refused);

  const two = new Rig({ endpoints: [A, B] }).open();
  lose(two);
  two.greet();
  two.refuse(c.ERROR_AUTH_FAILED);
  const { cause } = two.opened.error;
  assert.ok(cause instanceof AggregateError);
  assert.deepEqual([cause.errors[0], cause.errors[1].kind], [refused, "auth"]);

  const away = new Rig().ready();
  const ticket = away.hold("k", 7, { leaseMs: 20_000 });
  away.disconnect();
  const calls = [away.ping(), away.acquire("a", { waitTimeoutMs: 15_000 })];
  for (let second = 0; second < 25; second += 1) {
    if (away.core.linkState === "connecting") lose(away);
    away.pass(1000);
  }
  const released = away.release(ticket);
  away.pass(1000);
  for (const { error } of [...calls.map(({ outcome }) => outcome), released]) {
    assert.ok(error.cause instanceof ConnectionFailedError, `${error}`);
    assert.equal(error.cause.cause, refused);
  }

  const alone = new Rig().ready();
  alone.close();
  assert.throws(
    () => alone.ping(),
    (error: Error) => !("cause" in error),
  );
});
