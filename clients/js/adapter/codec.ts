/** Encodes requests and decodes replies with the client's own code, under the spec's names. */

import { latin1 } from "../src/core/arguments.js";
import { checkWelcomeFields, describeError } from "../src/core/handshake.js";
import { dropReason } from "../src/core/replies.js";
import type { Holder } from "../src/inspection.js";
import * as c from "../src/wire/constants_gen.js";
import * as frames from "../src/wire/frames.js";
import { clientMac, helloFrame } from "../src/wire/handshake.js";
import { parseHolders } from "../src/wire/holders.js";
import { bytes, type Fields, list, Unsupported, type Value } from "./values.js";

const NO_BYTES = Buffer.alloc(0);
const PLAIN_REPLIES: Readonly<Record<number, string>> = {
  [c.REPLY_TIMED_OUT]: "timed_out",
  [c.REPLY_OVERLOADED]: "overloaded",
  [c.REPLY_RELEASED]: "released",
  [c.REPLY_NOT_HELD]: "not_held",
  [c.REPLY_CANCELLED]: "cancelled",
};

/** The client counts its requests in a number, which is exact only below 2^53. */
function exactId(value: Value): number {
  if (!Number.isSafeInteger(Number(value))) throw new Unsupported();
  return Number(value);
}

/** Returns a client's frame, including its header. Throws Unsupported if an id is too large. */
export function encodeRequest(name: string, fields: Fields): Buffer {
  if (name === "hello") return hello(fields);
  if (name === "ping") return frames.pingFrame(exactId(fields.echo));
  const id = exactId(fields.request_id);
  const [waitMs, leaseMs] = [Number(fields.wait_ms), Number(fields.lease_ms)];
  if (name === "acquire_set") {
    return frames.acquireSetFrame(id, waitMs, leaseMs, list(fields.keys).map(latin1));
  }
  const key = latin1(bytes(fields, "key"));
  switch (name) {
    case "acquire":
      return frames.acquireFrame(id, waitMs, leaseMs, key);
    case "acquire_limited":
      return frames.acquireLimitedFrame(id, waitMs, leaseMs, Number(fields.limit), key);
    case "inspect":
      return frames.inspectFrame(id, key);
    case "release":
      return frames.releaseFrame(id, BigInt(fields.token as bigint), key);
    case "extend":
      return frames.extendFrame(id, BigInt(fields.token as bigint), leaseMs, key);
    case "cancel":
      return frames.cancelFrame(id, exactId(fields.acquire_id), key);
    default:
      throw new Error(`a client sends no frame ${name}`);
  }
}

/** Returns the client's hello, with the given MAC in place of the one that it computed. */
function hello(fields: Fields): Buffer {
  const inputs = [
    NO_BYTES,
    NO_BYTES,
    Number(fields.version),
    BigInt(fields.client_id as bigint),
    Number(fields.connection),
    bytes(fields, "client_nonce"),
    bytes(fields, "label"),
  ] as const;
  const frame = helloFrame(...inputs);
  frame.set(bytes(fields, "mac"), frame.indexOf(clientMac(...inputs)));
  return frame;
}

/**
 * Returns the fields of a server's frame, and its name as `frame`. Throws Malformed if the client
 * wouldn't accept it, or Unsupported if its id is too large.
 */
export function decodeReply(wire: Uint8Array): Fields {
  const reader = new frames.ReplyReader();
  reader.feed(Buffer.from(wire));
  const reply = reader.next();
  if (reply === undefined || reader.bufferedBytes > 0) {
    throw new frames.Malformed("stream", "not one whole frame");
  }
  const { token, value, tail } = reply;
  const request_id = exactId(reply.requestId);
  // The reader leaves the checks of the fields to the core.
  switch (reply.op) {
    case c.REPLY_WELCOME: {
      const { keepaliveS: keepalive_s, fingerprint, proof } = reply;
      checkWelcomeFields(value, keepalive_s);
      return { frame: "welcome", role: value, keepalive_s, fingerprint, proof, leader: tail };
    }
    case c.REPLY_GRANTED:
      return { frame: "granted", request_id, token, waited_ms: value };
    case c.REPLY_EXTENDED:
      return { frame: "extended", request_id, lease_ms: value };
    case c.REPLY_DROPPED:
      dropReason(value);
      return { frame: "dropped", token, reason: value };
    case c.REPLY_HOLDERS: {
      const { holders, waiters } = reply;
      const oldest = Buffer.concat(parseHolders(tail).map(holderBytes));
      return { frame: "holders", request_id, holders, waiters, paused_ms: value, oldest };
    }
    case c.REPLY_LEADER:
      return { frame: "leader", leader: tail };
    case c.REPLY_ERROR:
      describeError(reply);
      return { frame: "error", request_id, code: value, text: tail };
    case c.REPLY_PING:
      return { frame: "ping", echo: request_id };
    default:
      return { frame: PLAIN_REPLIES[reply.op], request_id };
  }
}

/** Encodes a decoded holder again, so that a value that was misread shows in the bytes. */
function holderBytes({ token, limit, remainingMs, label }: Holder): Buffer {
  const fixed = Buffer.alloc(15);
  fixed.writeBigUInt64BE(token);
  fixed.writeUInt16BE(limit ?? c.HOLDER_LIMIT_SHARED, 8);
  fixed.writeUInt32BE(remainingMs, 10);
  fixed.writeUInt8(Buffer.byteLength(label), 14);
  return Buffer.concat([fixed, Buffer.from(label)]);
}
