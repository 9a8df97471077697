/** Tests the times at which the core pings a silent leader, sends scouts and moves on. */

import assert from "node:assert/strict";
import { test } from "node:test";
import { ROLE_LEADER } from "../src/wire/constants_gen.js";
import { A, B, C, Rig } from "./rig.js";

function atLeader(): Rig {
  const rig = new Rig({ endpoints: [A, B, C] }).open();
  rig.greet(4, 5, 0);
  rig.welcome({ role: ROLE_LEADER, keepaliveS: 2, leader: `${A}` });
  rig.connects = [];
  return rig;
}

test("REQ-ALIVE-EARLY REQ-SCOUT-START: a request causes a ping and then a scout", () => {
  const rig = atLeader();
  rig.acquire();
  assert.deepEqual(rig.names(), ["acquire"]);
  rig.pass(249);
  assert.deepEqual(rig.names(), []);
  rig.pass(1);
  assert.deepEqual(rig.names(), ["ping"]);
  rig.pass(999);
  assert.deepEqual(rig.connects, []);
  rig.pass(1);
  assert.deepEqual([rig.connects, rig.disconnects], [[`${B}`], []]);
});

test("a client whose requests are answered never pings", () => {
  const rig = atLeader();
  for (let token = 1; token < 100; token += 1) {
    const { request } = rig.acquire("k", { leaseMs: 60_000 });
    assert.deepEqual(rig.names(), ["acquire"]);
    rig.pass(200);
    rig.grant(request.id, token);
    rig.pass((token % 7) * 50);
  }
});

test("arriving bytes postpone the scout", () => {
  const rig = atLeader();
  rig.pass(2000);
  assert.deepEqual(rig.names(), ["ping"]);
  for (let frame = 0; frame < 20; frame += 1) {
    rig.pass(900);
    rig.reply("dropped", { token: 9, reason: 1 });
  }
  assert.deepEqual([rig.names(), rig.connects], [[], []]);
});

test("REQ-SCOUT-AGAIN REQ-SCOUT-END: scouts that reach nobody end with the connection", () => {
  const rig = atLeader();
  const own = rig.serial;
  rig.pass(5999);
  assert.deepEqual(rig.connects, [B, C, B].map(String));
  assert.ok(!rig.disconnects.includes(own));
  const scout = rig.serial;
  rig.pass(1);
  assert.deepEqual(rig.disconnects.slice(-2), [own, scout]);
  assert.deepEqual([rig.kinds(), rig.warnings()], [["connected", "disconnected"], []]);
});

test("REQ-ALIVE-STOPPED: a late timer is allowed for only once", () => {
  const rig = atLeader();
  for (const disconnects of [[], [rig.serial]]) {
    rig.jump(7000);
    rig.pass(0);
    assert.deepEqual(rig.disconnects, disconnects);
  }
});

test("a single server gets no scout", () => {
  const rig = new Rig().ready(2);
  rig.pass(5999);
  assert.deepEqual(rig.connects, [`${A}`]);
});
