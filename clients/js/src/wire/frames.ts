/**
 * Encodes and decodes the frames that the core uses, with one function per frame rather than a
 * generic codec.
 */

import {
  HEADER_BYTES,
  OP_ACQUIRE,
  OP_ACQUIRE_LIMITED,
  OP_ACQUIRE_SET,
  OP_CANCEL,
  OP_EXTEND,
  OP_INSPECT,
  OP_PING,
  OP_RELEASE,
  REPLY_CANCELLED,
  REPLY_DROPPED,
  REPLY_ERROR,
  REPLY_EXTENDED,
  REPLY_GRANTED,
  REPLY_HOLDERS,
  REPLY_LEADER,
  REPLY_NOT_HELD,
  REPLY_OVERLOADED,
  REPLY_PING,
  REPLY_RELEASED,
  REPLY_TIMED_OUT,
  REPLY_WELCOME,
  SERVER_BODY_BYTES,
} from "./constants_gen.js";

/**
 * A key's encoded bytes, stored as a string with one character per byte. These strings sort in
 * unsigned byte order and can be used as Map keys. Encoding leaves ASCII keys unchanged.
 */
export type WireKey = string;

/** Thrown for data that violates the protocol. */
export class Malformed extends Error {
  constructor(
    readonly layer: "stream" | "frame" | "body" | "state",
    why: string,
  ) {
    super(why);
  }
}

// Frames are assembled in this buffer and then copied out, so each needs only one allocation.
const scratch = Buffer.alloc(4096);
const view = new DataView(scratch.buffer, scratch.byteOffset, scratch.byteLength);
const ID_AT = HEADER_BYTES;
const WORD_AT = ID_AT + 8;
const AFTER_WORD = WORD_AT + 8;

function begin(op: number, requestId: number): void {
  view.setUint8(0, op);
  view.setUint32(ID_AT, Math.floor(requestId / 2 ** 32));
  view.setUint32(ID_AT + 4, requestId >>> 0);
}

function finish(end: number): Buffer {
  view.setUint16(1, end - HEADER_BYTES);
  const frame = Buffer.allocUnsafe(end);
  scratch.copy(frame, 0, 0, end);
  return frame;
}

function finishWithKey(at: number, key: WireKey): Buffer {
  scratch.write(key, at, "latin1");
  return finish(at + key.length);
}

/** Encodes an acquire request (`A`) for one key. */
export function acquireFrame(
  requestId: number,
  waitMs: number,
  leaseMs: number,
  key: WireKey,
): Buffer {
  begin(OP_ACQUIRE, requestId);
  view.setUint32(WORD_AT, waitMs);
  view.setUint32(WORD_AT + 4, leaseMs);
  return finishWithKey(AFTER_WORD, key);
}

/** Encodes a request (`M`) for a key that may have several holders. */
export function acquireLimitedFrame(
  requestId: number,
  waitMs: number,
  leaseMs: number,
  limit: number,
  key: WireKey,
): Buffer {
  begin(OP_ACQUIRE_LIMITED, requestId);
  view.setUint32(WORD_AT, waitMs);
  view.setUint32(WORD_AT + 4, leaseMs);
  view.setUint16(AFTER_WORD, limit);
  return finishWithKey(AFTER_WORD + 2, key);
}

/** Encodes an acquire request (`S`) for several keys, which must be sorted and distinct. */
export function acquireSetFrame(
  requestId: number,
  waitMs: number,
  leaseMs: number,
  keys: readonly WireKey[],
): Buffer {
  begin(OP_ACQUIRE_SET, requestId);
  view.setUint32(WORD_AT, waitMs);
  view.setUint32(WORD_AT + 4, leaseMs);
  let at = AFTER_WORD;
  scratch[at++] = keys.length;
  for (const key of keys) {
    scratch[at++] = key.length;
    at += scratch.write(key, at, "latin1");
  }
  return finish(at);
}

/** Encodes a request to release a ticket (`R`). */
export function releaseFrame(requestId: number, token: bigint, key: WireKey): Buffer {
  begin(OP_RELEASE, requestId);
  view.setBigUint64(WORD_AT, token);
  return finishWithKey(AFTER_WORD, key);
}

/** Encodes a request to extend a lease (`X`). */
export function extendFrame(
  requestId: number,
  token: bigint,
  leaseMs: number,
  key: WireKey,
): Buffer {
  begin(OP_EXTEND, requestId);
  view.setBigUint64(WORD_AT, token);
  view.setUint32(AFTER_WORD, leaseMs);
  return finishWithKey(AFTER_WORD + 4, key);
}

/** Encodes a request to cancel an acquire (`C`). */
export function cancelFrame(requestId: number, acquireId: number, key: WireKey): Buffer {
  begin(OP_CANCEL, requestId);
  view.setBigUint64(WORD_AT, BigInt(acquireId));
  return finishWithKey(AFTER_WORD, key);
}

/** Encodes a request for a key's holders (`Q`). */
export function inspectFrame(requestId: number, key: WireKey): Buffer {
  begin(OP_INSPECT, requestId);
  return finishWithKey(WORD_AT, key);
}

/** Encodes a ping (`P`), which checks that the server responds. */
export function pingFrame(echo: number): Buffer {
  begin(OP_PING, echo);
  return finish(WORD_AT);
}

const NO_BYTES = Buffer.alloc(0);
const NO_VIEW = new DataView(new ArrayBuffer(0));

/** A decoded server frame. Fields that the frame does not contain keep their defaults. */
export class Reply {
  /**
   * The request id or, for a ping, the echoed value. Ids above 2^53 lose precision, but this
   * client's ids never get that large.
   */
  requestId = 0;
  token = 0n;
  /**
   * The value of the `waited_ms`, `lease_ms`, `paused_ms`, `reason`, `code` or `role` field,
   * depending on the frame type.
   */
  value = 0;
  holders = 0;
  waiters = 0;
  keepaliveS = 0;
  fingerprint: Buffer = NO_BYTES;
  proof: Buffer = NO_BYTES;
  /** The leader's address, an error message or the oldest holders, depending on the frame type. */
  tail: Buffer = NO_BYTES;

  constructor(readonly op: number) {}
}

/** Splits the server's byte stream into replies, buffering at most one incomplete frame. */
export class ReplyReader {
  #data: Buffer = NO_BYTES;
  #view: DataView = NO_VIEW;
  #at = 0;

  /** The number of buffered bytes that have not yet been parsed into replies. */
  get bufferedBytes(): number {
    return this.#data.length - this.#at;
  }

  /** Buffers received bytes. The caller must then call `next` until it returns undefined. */
  feed(data: Buffer): void {
    this.#data = this.#data.length > 0 ? Buffer.concat([this.#data, data]) : data;
    this.#view = new DataView(this.#data.buffer, this.#data.byteOffset, this.#data.length);
  }

  /**
   * Returns the next complete reply. Throws Malformed at the first byte that violates the protocol.
   */
  next(): Reply | undefined {
    const data = this.#data;
    const at = this.#at;
    if (at === data.length) return this.#keepRest();
    const bounds = SERVER_BODY_BYTES.get(data[at]);
    if (bounds === undefined) {
      throw new Malformed("frame", `op 0x${data[at].toString(16).padStart(2, "0")} is unknown`);
    }
    if (data.length - at < HEADER_BYTES) return this.#keepRest();
    const length = data.readUInt16BE(at + 1);
    if (length < bounds[0] || length > bounds[1]) {
      throw new Malformed("frame", `a body of ${length} bytes is out of bounds`);
    }
    if (at + HEADER_BYTES + length > data.length) return this.#keepRest();
    this.#at += HEADER_BYTES + length;
    return readBody(data, this.#view, at, this.#at);
  }

  /**
   * Copies the incomplete frame to a small buffer, so that the large receive buffer can be freed.
   */
  #keepRest(): undefined {
    this.#data = this.bufferedBytes > 0 ? Buffer.from(this.#data.subarray(this.#at)) : NO_BYTES;
    this.#view = NO_VIEW;
    this.#at = 0;
  }
}

function readBody(whole: Buffer, bytes: DataView, start: number, end: number): Reply {
  const reply = new Reply(whole[start]);
  const at = start + HEADER_BYTES;
  switch (reply.op) {
    case REPLY_GRANTED:
      reply.requestId = readId(bytes, at);
      reply.token = bytes.getBigUint64(at + 8);
      reply.value = bytes.getUint32(at + 16);
      break;
    case REPLY_RELEASED:
    case REPLY_TIMED_OUT:
    case REPLY_OVERLOADED:
    case REPLY_NOT_HELD:
    case REPLY_CANCELLED:
    case REPLY_PING:
      reply.requestId = readId(bytes, at);
      break;
    case REPLY_EXTENDED:
      reply.requestId = readId(bytes, at);
      reply.value = bytes.getUint32(at + 8);
      break;
    case REPLY_DROPPED:
      reply.token = bytes.getBigUint64(at);
      reply.value = whole[at + 8];
      break;
    case REPLY_ERROR:
      reply.requestId = readId(bytes, at);
      reply.value = whole[at + 8];
      reply.tail = Buffer.from(whole.subarray(at + 9, end));
      break;
    case REPLY_HOLDERS:
      reply.requestId = readId(bytes, at);
      reply.holders = bytes.getUint32(at + 8);
      reply.waiters = bytes.getUint32(at + 12);
      reply.value = bytes.getUint32(at + 16);
      reply.tail = Buffer.from(whole.subarray(at + 20, end));
      break;
    case REPLY_LEADER:
      reply.tail = Buffer.from(whole.subarray(at, end));
      break;
    case REPLY_WELCOME:
      reply.value = whole[at];
      reply.keepaliveS = bytes.getUint16(at + 1);
      reply.fingerprint = Buffer.from(whole.subarray(at + 3, at + 35));
      reply.proof = Buffer.from(whole.subarray(at + 35, at + 67));
      reply.tail = Buffer.from(whole.subarray(at + 67, end));
      break;
  }
  return reply;
}

function readId(bytes: DataView, at: number): number {
  return bytes.getUint32(at) * 2 ** 32 + bytes.getUint32(at + 4);
}
