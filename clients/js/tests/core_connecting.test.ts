/**
 * Uses a scripted transport to test connection set-up, the handshake, endpoint selection, back-off
 * and keep-alives.
 */

import assert from "node:assert/strict";
import { test } from "node:test";
import { Backoff } from "../src/core/rounds.js";
import * as c from "../src/wire/constants_gen.js";
import { clientMac, clientNonce } from "../src/wire/handshake.js";
import { A, B, C, LEADER, Rig } from "./rig.js";

const THREE = { endpoints: [A, B, C] };
const TWO = { endpoints: [A, B] };

test("REQ-BYTES-SOURCE REQ-BYTES-NONCE REQ-HELLO-MAC REQ-VERSION-HIGHEST: each hello has its own number, nonce and MAC", () => {
  const rig = new Rig({ secret: Buffer.from("s3"), connectForMs: 60_000 }).open();
  const { seed, label, secret } = rig.core.settings;
  for (const n of [1, 2, 3]) {
    rig.untilConnecting();
    rig.greet(4, 4 + n);
    const nonce = clientNonce(seed, n);
    const mac = clientMac(secret, rig.greeting, 5, 42n, n, nonce, label);
    const fields = {
      version: 5,
      client_id: 42n,
      connection: n,
      client_nonce: nonce,
      mac,
      label: Buffer.from(label),
    };
    assert.deepEqual(rig.sent(), [{ name: "hello", fields }]);
    rig.disconnect();
  }
});

test("REQ-CONN-PROOF REQ-CONN-ROLE: nothing is sent before the proof", () => {
  const wrong = new Rig({ connectForMs: 60_000 }).open();
  const call = wrong.acquire("k");
  wrong.greet();
  wrong.welcome({ secret: "another" });
  assert.deepEqual(wrong.names(), []);
  assert.equal(wrong.opened.kind, "auth");
  assert.equal(call.outcome.kind, "closed");
  const right = new Rig().open();
  right.acquire("k");
  right.greet();
  right.welcome();
  assert.deepEqual(right.names(), ["acquire"]);
});

test("REQ-CONNECT-NEVER: opening fails after one round, naming each endpoint", () => {
  const rig = new Rig(THREE).open();
  for (const _ of THREE.endpoints) rig.disconnect("connection refused");
  assert.deepEqual(rig.connects, [A, B, C].map(String));
  assert.equal(rig.opened.kind, "connection");
  for (const endpoint of THREE.endpoints) {
    assert.ok(rig.opened.error.message.includes(`${endpoint}: connection refused`));
  }
  assert.ok(rig.hasNoDeadlines);
});

test("REQ-CONNECT-FOR: rounds are repeated until connectForMs has passed", () => {
  const rig = new Rig({ connectForMs: 3000 }).open();
  const began = rig.now;
  while (!rig.opened.done) {
    rig.disconnect("refused");
    if (!rig.opened.done) rig.untilConnecting();
  }
  assert.equal(rig.opened.kind, "connection");
  assert.ok(rig.now - began > 1400 && rig.now - began <= 3000);
  assert.ok(rig.connects.length >= 5);
});

test("a caller that gives up before connectForMs ends is told why connecting failed", () => {
  const rig = new Rig({ connectForMs: 60_000 }).open();
  rig.disconnect("the server's certificate is not trusted");
  assert.deepEqual(rig.warnings(), []);
  rig.close();
  assert.match(rig.warnings().join(), /gave up connecting: .*not trusted/);
});

test("REQ-CONNECT-TIMEOUT REQ-HOSTILE-SLOW: connect, greeting and handshake are bounded", () => {
  for (const [settings, boundMs] of [
    [{}, 3000],
    [THREE, 1000],
  ] as const) {
    const rig = new Rig(settings).open();
    rig.pass(boundMs - 1);
    rig.feed(c.GREETING_MAGIC.subarray(0, 3));
    assert.deepEqual(rig.disconnects, []);
    rig.pass(1);
    assert.deepEqual(rig.disconnects, [1]);
  }
  const rig = new Rig().open();
  rig.pass(2000);
  rig.greet();
  rig.pass(4999);
  assert.ok(!rig.opened.done);
  rig.pass(1);
  assert.match(rig.opened.error.message, /5000 ms/);
});

test("REQ-CONNECT-BACKOFF: the back-off doubles up to a second, with jitter", () => {
  const bases = [0, 50, 100, 200, 400, 800, 1000, 1000, 1000];
  const seen = bases.map(() => new Set<number>());
  for (let seed = 0; seed < 50; seed += 1) {
    const backoff = new Backoff(Buffer.of(seed));
    for (const [at, baseMs] of bases.entries()) {
      const delayMs = backoff.nextDelayMs();
      assert.ok(delayMs >= baseMs * 0.5 && delayMs <= baseMs * 1.5);
      seen[at].add(delayMs);
    }
  }
  assert.ok(seen.slice(1).every((delays) => delays.size > 40));
});

test("REQ-CONNECT-RESET: a lasting connection resets the back-off, and a reply only shortens it", () => {
  const bounds = { lived: [0, 0], answered: [25, 75], neither: [500, 1500] };
  for (const [was, [leastMs, mostMs]] of Object.entries(bounds)) {
    const rig = new Rig().ready();
    for (let times = 0; times < 7; times += 1) {
      rig.disconnect();
      rig.untilConnecting();
      rig.greet();
      rig.welcome();
    }
    const { request } = rig.acquire("k", { waitTimeoutMs: 0 });
    rig.output();
    if (was === "answered") rig.reply("timed_out", { request_id: request.id });
    rig.pass(was === "lived" ? 5000 : 100);
    const lostAt = rig.now;
    rig.disconnect();
    rig.untilConnecting();
    const delayMs = rig.now - lostAt;
    assert.ok(delayMs >= leastMs && delayMs <= mostMs, `${was}: ${delayMs} ms`);
  }
});

test("REQ-CONNECT-RESET: a server that answers and closes is not hammered", () => {
  const rig = new Rig().ready();
  rig.hold("k", 7, { leaseMs: 60_000 });
  const [began, before] = [rig.now, rig.connects.length];
  while (rig.now - began < 10_000) {
    rig.disconnect();
    rig.untilConnecting();
    rig.greet();
    rig.welcome();
    const [{ name, fields }] = rig.sent();
    assert.equal(name, "extend");
    rig.reply("extended", { request_id: Number(fields.request_id), lease_ms: 60_000 });
    rig.pass(1);
  }
  const perSecond = (rig.connects.length - before) / 10;
  assert.ok(perSecond > 10 && perSecond < 25, `${perSecond}`);
});

test("REQ-CONNECT-ORDER: the last known leader is tried first, and the lost endpoint last", () => {
  const listed = new Rig(THREE).open();
  listed.disconnect("refused");
  listed.greet();
  listed.welcome();
  listed.disconnect();
  listed.untilConnecting();
  listed.disconnect("refused");
  listed.disconnect("refused");
  assert.deepEqual(listed.connects, [A, B, A, C, B].map(String));
  const led = new Rig(THREE).open();
  led.greet();
  led.welcome({ role: 1, leader: `${LEADER}` });
  led.disconnect();
  led.untilConnecting();
  for (const _ of THREE.endpoints) led.disconnect("refused");
  assert.deepEqual(led.connects, [A, LEADER, B, C, A].map(String));
});

test("REQ-CONN-FOLLOWER REQ-CONNECT-ADVERTISE: a follower's redirect is followed once per round", () => {
  const rig = new Rig(TWO).open();
  rig.greet();
  rig.welcome({ role: 2, leader: `${LEADER}` });
  assert.deepEqual(rig.connects, [A, LEADER].map(String));
  rig.disconnect("connection refused");
  rig.greet();
  rig.welcome({ role: 2, leader: `${LEADER}` });
  assert.deepEqual(rig.connects, [A, LEADER, B].map(String));
  rig.pass(50);
  for (let left = 3; left > 0; left -= 1) rig.disconnect("connection refused");
  assert.match(rig.opened.error.message, /10\.0\.0\.9:7000: connection refused .*--advertise/);
});

test("REQ-CONNECT-EXTRA REQ-CONNECT-SILENT: a follower behind a load balancer causes extra rounds", () => {
  const rig = new Rig().open();
  for (let round = 0; round <= 30; round += 1) {
    assert.ok(!rig.opened.done);
    rig.greet();
    rig.welcome({ role: 2, leader: `${LEADER}` });
    rig.pass(round === 0 ? 3050 : 50);
  }
  assert.deepEqual(rig.connects, [A, LEADER, ...new Array(30).fill(A)].map(String));
  assert.equal(rig.opened.kind, "connection");
});

test("REQ-CONN-NOLEADER: the client waits a second at a node that knows no leader", () => {
  const rig = new Rig(TWO).open();
  rig.greet();
  rig.welcome({ role: 3 });
  rig.pass(999);
  assert.deepEqual(rig.connects, [`${A}`]);
  rig.pass(1);
  rig.greet();
  rig.welcome({ role: 3 });
  rig.reply("leader", { leader: Buffer.from(`${A}`) });
  assert.deepEqual(rig.connects, [A, B, A].map(String)); // A had no leader, but now leads.
  rig.greet();
  rig.welcome({ role: 1, leader: `${A}` });
  assert.equal(rig.opened.value, undefined);
});

test("REQ-CONN-FOLLOWER: nodes that name each other end the round", () => {
  const rig = new Rig(TWO).open();
  for (let turn = 0; turn < 20 && !rig.opened.done; turn += 1) {
    const here = rig.connects.at(-1);
    rig.greet();
    rig.welcome({ role: 3 });
    rig.reply("leader", { leader: Buffer.from(`${here === `${A}` ? B : A}`) });
  }
  assert.equal(rig.opened.kind, "connection");
});

test("REQ-CONN-LEADER: a redirect causes a reconnect, even to the same address", () => {
  for (const [leader, next] of [
    [`${A}`, A],
    [`${LEADER}`, LEADER],
    ["", B],
  ] as const) {
    const rig = new Rig(TWO).ready();
    rig.reply("leader", { leader: Buffer.from(leader) });
    assert.deepEqual(rig.disconnects, [1]);
    assert.deepEqual(rig.connects, [A, next].map(String));
  }
});

test("REQ-CONN-STALE: events from an earlier connection are ignored", () => {
  const rig = new Rig().ready();
  const call = rig.acquire("k");
  rig.output();
  const old = rig.serial;
  rig.disconnect();
  rig.ready();
  const granted = Buffer.from("4100140000000000000001000000000000000900000000", "hex");
  rig.feed(granted, old);
  rig.core.disconnected(old, "late", rig.now);
  rig.run();
  assert.ok(!call.outcome.done);
  assert.deepEqual(rig.names(), ["acquire"]);
  rig.feed(granted);
  assert.ok(call.outcome.value);
});

test("REQ-CONN-VERSION: without a common version, connecting fails before the hello", () => {
  const rig = new Rig(TWO).open();
  rig.greet(6, 9);
  assert.equal(rig.output().length, 0);
  rig.greet(4, 4);
  assert.equal(rig.output().length, 0);
  const { message } = rig.opened.error;
  assert.match(message, /no common version: the server speaks 6 to 9, this client 5;/);
  assert.match(message, /no common version: the server speaks 4 to 4, this client 5$/);
});

test("REQ-SERVICE-SINGLE: among several endpoints, a single server counts as failed", () => {
  const rig = new Rig(TWO).open();
  for (const _ of TWO.endpoints) {
    rig.greet();
    rig.welcome({ role: c.ROLE_STANDALONE });
  }
  assert.equal(rig.opened.kind, "connection");
  for (const endpoint of TWO.endpoints) {
    assert.match(rig.opened.error.message, new RegExp(`${endpoint}: it is a single server`));
  }
});

test("REQ-SERVICE-SINGLE: a single server gets no request, and the next endpoint is used", () => {
  const rig = new Rig(TWO).open();
  rig.acquire("k");
  rig.greet();
  rig.welcome({ role: c.ROLE_STANDALONE, fingerprint: Buffer.alloc(32, 1) });
  assert.deepEqual([rig.names(), rig.connects], [[], [`${A}`, `${B}`]]);
  rig.greet(4, 5, 0);
  rig.welcome({ role: c.ROLE_LEADER });
  assert.deepEqual([rig.names(), rig.warnings()], [["acquire"], []]);
});

test("REQ-CONN-FINGERPRINT: only a server with the pinned fingerprint is accepted", () => {
  const pin = Buffer.alloc(32, 1);
  const other = new Rig({ fingerprint: pin }).open();
  other.greet();
  other.welcome({ fingerprint: Buffer.alloc(32, 2) });
  assert.equal(other.opened.kind, "auth");
  const same = new Rig({ fingerprint: pin }).open();
  same.greet();
  same.welcome({ fingerprint: pin });
  assert.equal(same.opened.value, undefined);
});

test("REQ-CONNECT-UNPROVEN: an error before the proof only rules out its endpoint", () => {
  for (const code of c.ERRORS.keys()) {
    const rig = new Rig(TWO).open();
    rig.greet();
    rig.refuse(code, 0, "no");
    assert.deepEqual(rig.connects, [A, B].map(String));
    rig.greet();
    rig.welcome();
    assert.equal(rig.opened.value, undefined);
  }
});

test("REQ-ALIVE-PING REQ-ALIVE-ONEPING: one ping is sent after silence in either direction", () => {
  const rig = new Rig().ready(2);
  rig.pass(1999);
  assert.deepEqual(rig.sent(), []);
  rig.pass(1);
  assert.deepEqual(rig.sent(), [{ name: "ping", fields: { echo: 0n } }]);
  rig.pass(1900);
  assert.deepEqual(rig.sent(), []); // At most one ping is in flight.
  rig.reply("ping", { echo: 0 });
  for (let times = 0; times < 4; times += 1) {
    rig.pass(500); // The client kept receiving, but sent nothing.
    rig.reply("dropped", { token: 999, reason: 1 });
  }
  assert.deepEqual(rig.names(), ["ping"]);
});

test("REQ-ALIVE-DEAD: a silent connection is dead, and its ping is not sent again", () => {
  const rig = new Rig().ready(2);
  rig.pass(5999);
  assert.deepEqual(rig.names(), ["ping"]);
  assert.deepEqual(rig.disconnects, []);
  rig.pass(1);
  assert.deepEqual(rig.disconnects, [1]);
  rig.ready(2);
  assert.deepEqual(rig.sent(), []);
});

test("REQ-EVENT-HOOK: a disconnect and a reconnect each emit an event", () => {
  const rig = new Rig().ready();
  rig.disconnect("cable\ncut");
  rig.ready();
  const address = `${A}`;
  assert.deepEqual(rig.events, [
    { kind: "connected", address },
    { kind: "disconnected", address, reason: "cable?cut" },
    { kind: "connected", address },
  ]);
});
