/**
 * Tests the client's encoders, its reader and its hashes against the golden vectors. If a vector
 * file is missing, the tests fail instead of being skipped.
 */

import assert from "node:assert/strict";
import { readdirSync, readFileSync } from "node:fs";
import { test } from "node:test";
import { decodeReply, encodeRequest } from "../adapter/codec.js";
import type { Fields } from "../adapter/values.js";
import { Malformed, type Reply, ReplyReader } from "../src/wire/frames.js";
import { clientMac, clientNonce, parseGreeting, serverProof } from "../src/wire/handshake.js";

const VECTORS = new URL("../../../../spec/vectors/", import.meta.url);
const META = new Set("id frame dir flags why wire error layer answer hash result".split(" "));
const WIDE = new Set(["client_id", "token"]);
const IDS = ["request_id", "acquire_id", "echo"];
const BYTES = new Set(
  "key keys label leader text mac proof client_nonce fingerprint secret greeting seed nonce magic oldest".split(
    " ",
  ),
);

type Stanza = Record<string, string>;

function stanzas(name: string): Stanza[] {
  const [, ...parts] = readFileSync(new URL(name, VECTORS), "utf8").split("\n\n");
  return parts.map((part) => {
    const lines = part.replace(/\n+$/, "").split("\n");
    return Object.fromEntries(lines.map((line) => /^([^:]*): ?(.*)$/.exec(line)?.slice(1) ?? []));
  });
}

function hex(text: string): Buffer {
  return Buffer.from(text.replace(/^x:/, ""), "hex");
}

function fieldsOf(stanza: Stanza): Fields {
  const fields: Fields = {};
  for (const [name, text] of Object.entries(stanza)) {
    if (META.has(name)) continue;
    if (name === "keys") fields.keys = text.split(",").map(hex);
    else if (BYTES.has(name)) fields[name] = hex(text);
    else fields[name] = WIDE.has(name) ? BigInt(text) : Number(text);
  }
  return fields;
}

test("all vector files of version 5 exist", () => {
  const names = readdirSync(VECTORS).filter((name) => /^v5-.*\.vec$/.test(name));
  const expected = "client client-malformed hashes preambles server server-malformed".split(" ");
  assert.deepEqual(names.sort(), expected.map((name) => `v5-${name}.vec`).sort());
});

/** Whether a frame's ids are below 2^53, as all of the client's own ids are. */
function hasExactIds(stanza: Stanza): boolean {
  return IDS.every((name) => Number.isSafeInteger(Number(stanza[name] ?? 0)));
}

test("REQ-FRAME-BYTES: each request is encoded as in the vectors", () => {
  const seen = stanzas("v5-client.vec").filter(hasExactIds);
  assert.ok(seen.length > 100);
  for (const stanza of seen) {
    assert.deepEqual(encodeRequest(stanza.frame, fieldsOf(stanza)), hex(stanza.wire), stanza.id);
  }
});

test("REQ-FRAME-BYTES: each reply is decoded as in the vectors", () => {
  const seen = stanzas("v5-server.vec").filter(hasExactIds);
  assert.ok(seen.length > 100);
  for (const stanza of seen) {
    const expected = { frame: stanza.frame, ...fieldsOf(stanza) };
    assert.deepEqual(decodeReply(hex(stanza.wire)), expected, stanza.id);
  }
});

test("a reply's id of 2^53 or more is rounded, so it matches none of the client's ids", () => {
  const seen = stanzas("v5-server.vec").filter((stanza) => !hasExactIds(stanza));
  assert.ok(seen.length > 0);
  for (const { wire, request_id, echo, id } of seen) {
    assert.equal(read(hex(wire))[0].requestId, Number(request_id ?? echo), id);
  }
});

test("REQ-FRAME-OP REQ-FRAME-LENGTH: malformed replies are rejected", () => {
  const seen = stanzas("v5-server-malformed.vec");
  assert.ok(seen.length > 100);
  for (const stanza of seen) {
    assert.throws(
      () => decodeReply(hex(stanza.wire)),
      (error) => error instanceof Malformed && error.layer === stanza.layer,
      stanza.id,
    );
  }
});

function read(data: Buffer, reader = new ReplyReader()): Reply[] {
  reader.feed(data);
  const replies: Reply[] = [];
  for (let reply = reader.next(); reply; reply = reader.next()) replies.push(reply);
  return replies;
}

test("REQ-FRAME-SPLIT: the reader returns the same replies for a batch and for single bytes", () => {
  const seen = stanzas("v5-server.vec");
  const batch = Buffer.concat(seen.map(({ wire }) => hex(wire)));
  const whole = read(batch);
  assert.equal(whole.length, seen.length);
  const reader = new ReplyReader();
  const single = [...batch].flatMap((byte) => read(Buffer.of(byte), reader));
  assert.deepEqual(single, whole);
  assert.equal(reader.bufferedBytes, 0);
});

test("REQ-FRAME-LENGTH: the reader rejects a bad header without waiting for the body", () => {
  const headers = stanzas("v5-server-malformed.vec").filter(({ layer }) => layer === "frame");
  assert.ok(headers.length > 0);
  for (const { wire, id } of headers) {
    const head = hex(wire).subarray(0, 3);
    assert.throws(() => read(head), Malformed, id);
  }
});

test("valid greetings are parsed, and malformed ones rejected", () => {
  const greetings = stanzas("v5-preambles.vec").filter(({ frame }) => frame === "greeting");
  assert.ok(greetings.length > 5);
  for (const stanza of greetings) {
    const wire = hex(stanza.wire);
    if ("error" in stanza) {
      assert.throws(() => parseGreeting(wire), Malformed, stanza.id);
      continue;
    }
    const { minVersion, maxVersion, mode, slot } = parseGreeting(wire);
    assert.deepEqual(
      [minVersion, maxVersion, mode, slot].map(String),
      [stanza.min_version, stanza.max_version, stanza.mode, stanza.slot],
      stanza.id,
    );
  }
});

test("REQ-HELLO-MAC REQ-CONN-PROOF REQ-BYTES-NONCE: the handshake's hashes match the vectors", () => {
  const seen = new Set<string>();
  for (const stanza of stanzas("v5-hashes.vec")) {
    // biome-ignore lint/suspicious/noExplicitAny: the spec says which types the fields have
    const f = fieldsOf(stanza) as any;
    const result = {
      client_mac: () =>
        clientMac(
          f.secret,
          f.greeting,
          f.version,
          f.client_id,
          f.connection,
          f.client_nonce,
          f.label,
        ),
      proof: () =>
        serverProof(
          f.secret,
          f.greeting,
          f.client_nonce,
          f.role,
          f.keepalive_s,
          f.fingerprint,
          f.leader,
        ),
      client_nonce: () => clientNonce(f.seed, f.connection),
    }[stanza.hash];
    if (result === undefined) continue; // Clients only compare fingerprints.
    seen.add(stanza.hash);
    assert.deepEqual(result(), hex(stanza.result), stanza.id);
  }
  for (const hash of ["client_mac", "proof", "client_nonce"]) assert.ok(seen.has(hash), hash);
});
