/** Tests the client id that the core sends. */

import assert from "node:assert/strict";
import { test } from "node:test";
import { coreSettings, targetOf } from "../src/options.js";
import { ROLE_LEADER } from "../src/wire/constants_gen.js";
import { A, B, Rig } from "./rig.js";
import { decodeRequest } from "./server_side.js";

const ID = 0x00ff00ff00ff00ffn;

function nonceEndingIn(hex: string): Buffer<ArrayBuffer> {
  return Buffer.from(hex.padStart(32, "a"), "hex");
}

/** Greets the core, and returns the client id in its hello. */
function idAfterGreeting(rig: Rig, hex: string): unknown {
  rig.nonce = nonceEndingIn(hex);
  rig.greet();
  return rig.sent()[0].fields.client_id;
}

test("REQ-BYTES-COPIES: copies with one random id send different ids, and keep them", () => {
  for (const [hex, expected] of [
    ["0102030405060708", 0x01fd03fb05f907f7n],
    ["f1f2f3f4f5f6f7f8", 0xf10df30bf509f707n],
  ] as const) {
    const rig = new Rig({ clientId: ID, hasRandomId: true, connectForMs: 60_000 }).open();
    assert.equal(idAfterGreeting(rig, hex), expected);
    rig.disconnect();
    rig.untilConnecting();
    assert.equal(idAfterGreeting(rig, "1111111111111111"), expected);
  }
});

test("REQ-BYTES-COPIES: a greeting that gets no hello doesn't change the id", () => {
  const rig = new Rig({ clientId: ID, hasRandomId: true, endpoints: [A, B] }).open();
  rig.greet(200, 200);
  assert.equal(idAfterGreeting(rig, "0102030405060708"), 0x01fd03fb05f907f7n);
});

test("REQ-BYTES-COPIES: a scout sends the id of the first hello", () => {
  const rig = new Rig({ clientId: ID, hasRandomId: true, endpoints: [A, B] }).open();
  rig.nonce = nonceEndingIn("0102030405060708");
  rig.greet(4, 5, 0);
  rig.welcome({ role: ROLE_LEADER, keepaliveS: 2, leader: `${A}` });
  rig.pass(3000);
  rig.nonce = nonceEndingIn("1111111111111111");
  rig.greet(4, 5, 1);
  const { fields } = decodeRequest(rig.scoutHellos[0]);
  assert.deepEqual([fields.client_id, fields.connection], [0x01fd03fb05f907f7n, 2]);
});

for (const [clientId, isKept] of [
  [ID, true],
  [0n, true],
  [undefined, false],
] as const) {
  test(`REQ-BYTES-COPIES: with clientId ${clientId}, the id is ${isKept ? "kept" : "changed"}`, () => {
    const options = { url: `ticketing://${A}`, clientId };
    const settings = coreSettings(options, targetOf(options));
    const sent = idAfterGreeting(new Rig(settings).open(), "0102030405060708");
    assert.equal(sent, isKept ? clientId : settings.clientId ^ 0x0102030405060708n);
  });
}
