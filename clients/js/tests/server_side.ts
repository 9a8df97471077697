/**
 * Decodes requests and encodes replies, for tests that play the server.
 *
 * Decoded integers of eight bytes are bigints, and smaller ones are numbers.
 */

import assert from "node:assert/strict";
import * as c from "../src/wire/constants_gen.js";

export type Fields = Record<string, number | bigint | Uint8Array | readonly Uint8Array[]>;

/** A frame's op, the sizes of its fixed fields, and the name of its tail. */
type Layout = readonly [op: number, fixed: Readonly<Record<string, number>>, tail?: string];

const ID = { request_id: 8 };
const ACQUIRE = { ...ID, wait_ms: 4, lease_ms: 4 };
const HELLO = { version: 1, client_id: 8, connection: 4, client_nonce: 16, mac: 32 };

const REQUESTS: Readonly<Record<string, Layout>> = {
  hello: [c.OP_HELLO, HELLO, "label"],
  acquire: [c.OP_ACQUIRE, ACQUIRE, "key"],
  acquire_set: [c.OP_ACQUIRE_SET, ACQUIRE, "keys"],
  acquire_limited: [c.OP_ACQUIRE_LIMITED, { ...ACQUIRE, limit: 2 }, "key"],
  inspect: [c.OP_INSPECT, ID, "key"],
  release: [c.OP_RELEASE, { ...ID, token: 8 }, "key"],
  extend: [c.OP_EXTEND, { ...ID, token: 8, lease_ms: 4 }, "key"],
  cancel: [c.OP_CANCEL, { ...ID, acquire_id: 8 }, "key"],
  ping: [c.OP_PING, { echo: 8 }],
};
const REPLIES: Readonly<Record<string, Layout>> = {
  welcome: [c.REPLY_WELCOME, { role: 1, keepalive_s: 2, fingerprint: 32, proof: 32 }, "leader"],
  granted: [c.REPLY_GRANTED, { ...ID, token: 8, waited_ms: 4 }],
  timed_out: [c.REPLY_TIMED_OUT, ID],
  overloaded: [c.REPLY_OVERLOADED, ID],
  released: [c.REPLY_RELEASED, ID],
  not_held: [c.REPLY_NOT_HELD, ID],
  extended: [c.REPLY_EXTENDED, { ...ID, lease_ms: 4 }],
  cancelled: [c.REPLY_CANCELLED, ID],
  dropped: [c.REPLY_DROPPED, { token: 8, reason: 1 }],
  holders: [c.REPLY_HOLDERS, { ...ID, holders: 4, waiters: 4, paused_ms: 4 }, "oldest"],
  leader: [c.REPLY_LEADER, {}, "leader"],
  error: [c.REPLY_ERROR, { ...ID, code: 1 }, "text"],
  ping: [c.REPLY_PING, { echo: 8 }],
};

/** Returns a server's frame, including its header. */
export function encodeReply(name: string, fields: Fields): Buffer {
  const [op, fixed, tail] = REPLIES[name];
  const parts = Object.entries(fixed).map(([field, size]) => {
    if (size > 8) return fields[field] as Uint8Array;
    const wide = Buffer.alloc(8);
    wide.writeBigUInt64BE(BigInt(fields[field] as bigint));
    return wide.subarray(8 - size);
  });
  if (tail !== undefined) parts.push(fields[tail] as Uint8Array);
  const body = Buffer.concat(parts);
  return Buffer.concat([Buffer.of(op, body.length >> 8, body.length & 0xff), body]);
}

/** Returns the name and the fields of a client's frame. */
export function decodeRequest(data: Uint8Array): { name: string; fields: Fields } {
  const frame = Buffer.from(data);
  const found = Object.entries(REQUESTS).find(([, [op]]) => op === frame[0]);
  assert.ok(found, `a client sends no op ${frame[0]}`);
  assert.equal(frame.length, c.HEADER_BYTES + frame.readUInt16BE(1));
  const [name, [, fixed, tail]] = found;
  const fields: Fields = {};
  let rest = frame.subarray(c.HEADER_BYTES);
  for (const [field, size] of Object.entries(fixed)) {
    if (size > 8) fields[field] = rest.subarray(0, size);
    else fields[field] = size === 8 ? rest.readBigUInt64BE() : rest.readUIntBE(0, size);
    rest = rest.subarray(size);
  }
  if (tail !== undefined) fields[tail] = tail === "keys" ? decodeKeys(rest) : rest;
  return { name, fields };
}

function decodeKeys(tail: Buffer): Buffer[] {
  const keys: Buffer[] = [];
  for (let at = 1; at < tail.length; at += 1 + tail[at]) {
    keys.push(tail.subarray(at + 1, at + 1 + tail[at]));
  }
  assert.equal(keys.length, tail[0]);
  return keys;
}
