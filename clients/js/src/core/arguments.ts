/**
 * Validates keys, durations, limits and references before anything is sent.
 *
 * Error messages state the problem, the offending value and the allowed values.
 */

import { inspect } from "node:util";
import { InvalidArgumentError } from "../errors.js";
import type { Key } from "../events.js";
import {
  HOLDER_LIMIT_MAX,
  HOLDER_LIMIT_SHARED,
  KEY_BYTES_MAX,
  SECRET_BYTES_MAX,
  SET_KEYS_MAX,
  WAIT_MS_FOREVER,
  WAIT_MS_MAX,
} from "../wire/constants_gen.js";
import type { WireKey } from "../wire/frames.js";

/**
 * The `waitTimeoutMs` value that means "wait indefinitely". Use it to override the client's default
 * timeout.
 */
export const FOREVER = "forever";

/** A wait timeout in milliseconds, or `"forever"` or `Infinity` for no limit. */
export type WaitTimeout = number | typeof FOREVER;

export type { WireKey };

const NS_PER_MS = 1_000_000;

/** Formats an argument for an error message. */
export function shown(value: unknown): string {
  const limits = { depth: 0, maxStringLength: 200, maxArrayLength: 10, breakLength: Infinity };
  return visible(inspect(value, limits));
}

/** Escapes the characters that could hide, reorder or break the text of a message. */
export function visible(text: string): string {
  return text.replace(
    /[\p{Cc}\p{Cf}\p{Zl}\p{Zp}]/gu,
    (character) => `\\u{${character.codePointAt(0)?.toString(16)}}`,
  );
}

/**
 * Describes a value's type without revealing its contents, so that error messages can't leak a
 * password.
 */
export function typeOf(value: unknown): string {
  return value === null ? "null" : `a value of type ${typeof value}`;
}

/**
 * Converts a key to its wire form, including the prefix. Throws InvalidArgumentError if the key is
 * invalid.
 */
export function wireKey(key: Key, prefix: WireKey = ""): WireKey {
  let bytes: WireKey;
  if (typeof key === "string") {
    bytes = key;
    if (Buffer.byteLength(key) !== key.length) {
      if (!key.isWellFormed()) {
        throw new InvalidArgumentError(
          `the key ${shown(key)} is not valid Unicode (a lone surrogate): pass valid text or bytes`,
        );
      }
      bytes = Buffer.from(key).toString("latin1");
    }
  } else if (key instanceof Uint8Array) {
    bytes = latin1(key);
  } else {
    throw new InvalidArgumentError(`a key must be a string or a Uint8Array (got ${shown(key)})`);
  }
  if (bytes.length === 0) {
    throw new InvalidArgumentError(`the key is empty: it must have 1 to ${KEY_BYTES_MAX} bytes`);
  }
  if (prefix.length + bytes.length > KEY_BYTES_MAX) {
    const counted = prefix ? " with its prefix" : "";
    throw new InvalidArgumentError(
      `the key has ${prefix.length + bytes.length} bytes${counted}: the limit is ${KEY_BYTES_MAX}`,
    );
  }
  return prefix + bytes;
}

/** Converts bytes to a string with one character per byte. */
export function latin1(bytes: Uint8Array): string {
  return Buffer.from(bytes.buffer, bytes.byteOffset, bytes.byteLength).toString("latin1");
}

/** A key, both in wire form and as the program passed it. */
export interface NamedKey {
  readonly wire: WireKey;
  readonly shown: Key;
}

/** Validates a key and copies it, in case the program later modifies the original. */
export function namedKey(key: Key, prefix: WireKey): NamedKey {
  const wire = wireKey(key, prefix);
  return { wire, shown: typeof key === "string" ? key : Uint8Array.from(key) };
}

/** Returns the keys, deduplicated and sorted in unsigned byte order. */
export function namedSet(keys: Iterable<Key>, prefix: WireKey): NamedKey[] {
  const isSeveral =
    typeof keys === "object" &&
    keys !== null &&
    !(keys instanceof Uint8Array) &&
    Symbol.iterator in keys;
  if (!isSeveral) {
    throw new InvalidArgumentError(`the keys must be an array (got ${shown(keys)})`);
  }
  const byWire = new Map<WireKey, NamedKey>();
  for (const key of keys) {
    const named = namedKey(key, prefix);
    if (!byWire.has(named.wire)) byWire.set(named.wire, named);
  }
  if (byWire.size < 1 || byWire.size > SET_KEYS_MAX) {
    throw new InvalidArgumentError(
      `the set has ${byWire.size} different keys: it must have 1 to ${SET_KEYS_MAX}`,
    );
  }
  return [...byWire.values()].sort((one, other) => (one.wire < other.wire ? -1 : 1));
}

/** Converts a key prefix to its wire form. An empty value means no prefix. */
export function wirePrefix(prefix: Key): WireKey {
  if (prefix === "" || (prefix instanceof Uint8Array && prefix.length === 0)) return "";
  let bytes: WireKey;
  try {
    bytes = wireKey(prefix);
  } catch (error) {
    throw new InvalidArgumentError(`keyPrefix: ${(error as Error).message}`, { cause: error });
  }
  if (bytes.length >= KEY_BYTES_MAX) {
    throw new InvalidArgumentError(
      `keyPrefix has ${bytes.length} bytes: the limit is ${KEY_BYTES_MAX - 1},` +
        " to leave room for a key",
    );
  }
  return bytes;
}

/**
 * Rounds a duration to the nearest nanosecond, then up to whole milliseconds. `hint` ends the error
 * for a value that may have meant "no limit".
 */
export function durationMs(name: string, value: number, hint = ""): number {
  if (typeof value !== "number" || !Number.isFinite(value)) {
    throw new InvalidArgumentError(
      `${name} must be a finite number of milliseconds (got ${shown(value)})${hint}`,
    );
  }
  if (value < 0) {
    throw new InvalidArgumentError(`${name} must not be negative (got ${shown(value)})`);
  }
  const wholeMs = Math.ceil(Math.round(value * NS_PER_MS) / NS_PER_MS);
  if (wholeMs > WAIT_MS_MAX) {
    throw new InvalidArgumentError(
      `${name} must be at most ${WAIT_MS_MAX} milliseconds (got ${shown(value)})${hint}`,
    );
  }
  return wholeMs;
}

/** Converts a lease to whole milliseconds. Throws InvalidArgumentError if the lease is invalid. */
export function leaseMs(value: number): number {
  const wholeMs = durationMs("leaseMs", value);
  if (wholeMs === 0) {
    throw new InvalidArgumentError(`leaseMs must be at least 1 ms (got ${shown(value)})`);
  }
  return wholeMs;
}

/**
 * Converts a wait timeout to its wire value, where 0 means "do not wait". Throws
 * InvalidArgumentError if the timeout is invalid.
 */
export function waitMs(value: WaitTimeout): number {
  if (value === FOREVER || value === Number.POSITIVE_INFINITY) return WAIT_MS_FOREVER;
  return durationMs("waitTimeoutMs", value, '; pass "forever" for no limit');
}

/** Checks that a value is a boolean or undefined, and throws InvalidArgumentError otherwise. */
export function checkFlag(name: string, value: boolean | undefined): boolean | undefined {
  if (value !== undefined && typeof value !== "boolean") {
    throw new InvalidArgumentError(`${name} must be true or false (got ${shown(value)})`);
  }
  return value;
}

/** The options that let a key have several holders. */
export interface Sharing {
  readonly limit?: number | undefined;
  readonly shared?: boolean | undefined;
}

/** Returns the limit as on the wire, or 1 for an exclusive ticket. */
export function wireLimit({ limit, shared }: Sharing): number {
  if (checkFlag("shared", shared)) {
    if (limit === undefined) return HOLDER_LIMIT_SHARED;
    throw new InvalidArgumentError("both limit and shared are set: use one of them");
  }
  if (limit === undefined) return 1;
  if (!Number.isInteger(limit) || limit < 1 || limit > HOLDER_LIMIT_MAX) {
    throw new InvalidArgumentError(
      `limit must be a whole number from 1 to ${HOLDER_LIMIT_MAX} (got ${shown(limit)})`,
    );
  }
  return limit;
}

/** Throws InvalidArgumentError if the options of a set ask for several holders. */
export function checkExclusive({ limit, shared }: Sharing): void {
  if (limit !== undefined || checkFlag("shared", shared)) {
    throw new InvalidArgumentError("limit and shared apply only to a single key, not to a set");
  }
}

/**
 * Builds the reference that handOver returns. It consists of the ticket's token followed by its
 * first key, as sent to the server.
 */
export function formatReference(token: bigint, key: WireKey): string {
  const escaped = key.replace(
    /[^A-Za-z0-9\-._~]/gs,
    (char) => `%${char.charCodeAt(0).toString(16).toUpperCase().padStart(2, "0")}`,
  );
  return `${token}:${escaped}`;
}

/**
 * Parses a hand-over reference into its token and key. Throws InvalidArgumentError if the reference
 * is invalid.
 */
export function parseReference(reference: string): { token: bigint; key: WireKey } {
  const form = /^([0-9]{1,20}):((?:[A-Za-z0-9\-._~]|%[0-9A-Fa-f]{2})+)$/;
  const parts = typeof reference === "string" ? form.exec(reference) : null;
  if (parts !== null && !reference.endsWith("\n")) {
    const token = BigInt(parts[1]);
    const key = parts[2].replace(/%(..)/g, (_, hex) =>
      String.fromCharCode(Number.parseInt(hex, 16)),
    );
    if (token >= 1n && token < 1n << 64n && key.length <= KEY_BYTES_MAX) return { token, key };
  }
  throw new InvalidArgumentError(
    `the reference ${shown(reference)} did not come from handOver: <token>:<key>`,
  );
}

/** Converts a wire key to a string if it is valid UTF-8, or to bytes otherwise. */
export function shownKey(key: WireKey): Key {
  const bytes = Buffer.from(key, "latin1");
  try {
    return new TextDecoder("utf-8", { fatal: true, ignoreBOM: true }).decode(bytes);
  } catch {
    return Uint8Array.from(bytes);
  }
}

/** Validates a secret and returns its bytes. Error messages never include the secret. */
export function checkSecret(secret: string | Uint8Array): Uint8Array {
  if (typeof secret === "string" && !secret.isWellFormed()) {
    throw new InvalidArgumentError("the secret is not valid Unicode");
  }
  const bytes = typeof secret === "string" ? Buffer.from(secret) : secret;
  if (!(bytes instanceof Uint8Array)) {
    throw new InvalidArgumentError(
      `the secret must be a string or a Uint8Array (got ${typeof secret})`,
    );
  }
  if (bytes.length > SECRET_BYTES_MAX) {
    throw new InvalidArgumentError(
      `the secret has ${bytes.length} bytes: the limit is ${SECRET_BYTES_MAX}`,
    );
  }
  if (bytes.some((byte) => byte === 0 || byte === 10 || byte === 13)) {
    throw new InvalidArgumentError("the secret contains a NUL or a line break");
  }
  return Uint8Array.from(bytes);
}

/** Sanitises untrusted text by replacing everything except printable ASCII with `?`. */
export function sanitised(text: Uint8Array | string): string {
  const characters = typeof text === "string" ? text : latin1(text);
  return characters.replace(/[^\x20-\x7e]/gu, "?");
}
