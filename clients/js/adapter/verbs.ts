/** The adapter's commands, implemented with the client's public API and the codec. */

import { isUtf8 } from "node:buffer";
import { appendFileSync, readFileSync, writeFileSync } from "node:fs";
import { setTimeout as sleep, setImmediate as turn } from "node:timers/promises";
import { setFlagsFromString } from "node:v8";
import { runInNewContext } from "node:vm";
import {
  type AcquireOptions,
  type Client,
  type ClientOptions,
  connect,
  createClient,
  HeldError,
  type Key,
  LostError,
  type Ticket,
  VERSION,
} from "../src/index.js";
import { HOLDER_LIMIT_SHARED, SPEC_DIGEST } from "../src/wire/constants_gen.js";
import * as handshake from "../src/wire/handshake.js";
import { decodeReply, encodeRequest } from "./codec.js";
import { bytes, type Fields, list, Unsupported } from "./values.js";

type Verb = (fields: Fields, signal: AbortSignal) => Promise<Fields | undefined>;

const FEATURES = (
  "async detach cancel cancel_after scope scope_cancel background renewal events" +
  " tls mtls unix ipv6 fractional nan odd_text contend forget"
).split(" ");

setFlagsFromString("--expose-gc");
const collectGarbage = runInNewContext("gc") as () => void;

/** The error that a `withTicket` callback throws when the harness asks it to fail. */
export class BodyError extends Error {}

/** An error that tells the harness why a `withTicket` call failed and how its callback ended. */
export class Ended extends Error {
  readonly fields: Fields;

  constructor(kind: string, body = "") {
    super(kind);
    this.fields = body ? { kind, body } : { kind };
  }
}

function text(fields: Fields, name: string): string | undefined {
  return name in fields ? Buffer.from(bytes(fields, name)).toString() : undefined;
}

/** Converts a key to a string if `asText` is set. Invalid UTF-8 bytes become lone surrogates. */
function keyOf(key: Uint8Array, asText: boolean): Key {
  if (!asText) return key;
  try {
    return new TextDecoder("utf-8", { fatal: true, ignoreBOM: true }).decode(key);
  } catch {
    const units = Array.from(key, (byte) => (byte < 0x80 ? byte : 0xdc00 + byte));
    return String.fromCharCode(...units);
  }
}

/** Returns the name, with a lone surrogate for each invalid sequence. */
function nameOf(fields: Fields): string | undefined {
  const name = text(fields, "name");
  if (name === undefined || isUtf8(bytes(fields, "name"))) return name;
  return name.replaceAll("\ufffd", "\udc80");
}

function asBytes(key: Key): Uint8Array {
  return typeof key === "string" ? Buffer.from(key) : key;
}

function ticketFields(ticket: Ticket): Fields {
  return {
    key: asBytes(ticket.key),
    keys: ticket.keys.map(asBytes),
    token: ticket.token,
    remaining_ms: Math.floor(ticket.remainingMs),
    lost: ticket.isLost ? 1 : 0,
  };
}

function milliseconds(fields: Fields, name: string): number | undefined {
  if (`${name}_ns` in fields) return Number(fields[`${name}_ns`]) / 1e6;
  const withoutUndefined = fields[`${name}_ms`];
  if (withoutUndefined === "inf") return Number.POSITIVE_INFINITY;
  return withoutUndefined === undefined ? undefined : Number(withoutUndefined); // The word `nan` becomes NaN here.
}

function flag(fields: Fields, name: string): boolean | undefined {
  return name in fields ? Boolean(fields[name]) : undefined;
}

/** Removes undefined values from an options object before passing it to the API. */
function withoutUndefined<T extends object>(options: T): T {
  const entries = Object.entries(options).filter(([, value]) => value !== undefined);
  return Object.fromEntries(entries) as T;
}

function terms(fields: Fields, signal: AbortSignal): AcquireOptions {
  return withoutUndefined({
    leaseMs: milliseconds(fields, "lease"),
    waitTimeoutMs: milliseconds(fields, "wait"),
    autoExtend: flag(fields, "auto_extend"),
    limit: "limit" in fields ? Number(fields.limit) : undefined,
    shared: flag(fields, "shared"),
    signal,
  });
}

/** Holds the harness's named clients and tickets, and implements the commands that act on them. */
export class Verbs {
  readonly #clients = new Map<string, Client>();
  readonly #tickets = new Map<string, Ticket>();
  readonly #seen = new Map<string, string[]>();
  #signals: AbortSignal[] = [];
  #warnings: string[] = [];
  opened: Client[] = [];

  find(verb: string): Verb | undefined {
    return Object.hasOwn(this.#verbs, verb) ? this.#verbs[verb] : undefined;
  }

  forget(): void {
    this.#clients.clear();
    this.#tickets.clear();
    this.#seen.clear();
    this.#signals = [];
    this.#warnings = [];
    this.opened = [];
  }

  #client(fields: Fields): Client {
    const client = this.#clients.get(`${fields.client ?? "c"}`);
    if (client === undefined) throw new Error(`there is no client ${fields.client}`);
    return client;
  }

  #ticket(fields: Fields): Ticket {
    const ticket = this.#tickets.get(`${fields.ticket ?? "t"}`);
    if (ticket === undefined) throw new Error(`there is no ticket ${fields.ticket}`);
    return ticket;
  }

  #keep(fields: Fields, ticket: Ticket): Fields {
    this.#tickets.set(`${fields.as ?? "t"}`, ticket);
    return ticketFields(ticket);
  }

  async #acquire(fields: Fields, signal: AbortSignal): Promise<Ticket> {
    const options = terms(fields, signal);
    const client = this.#client(fields);
    const asText = Boolean(fields.text);
    if ("keys" in fields) {
      const keys = list(fields.keys).map((key) => keyOf(key, asText));
      return client.acquireSet(keys, fields.try ? { ...options, waitTimeoutMs: 0 } : options);
    }
    const key = keyOf(bytes(fields, "key"), asText);
    if (!fields.try) return client.acquire(key, options);
    const ticket = await client.tryAcquire(key, options);
    if (ticket === null) throw new HeldError("the key is held");
    return ticket;
  }

  async #open(fields: Fields, signal: AbortSignal): Promise<undefined> {
    if (fields.api !== "async") throw new Unsupported();
    const seen: string[] = [];
    const warnings = this.#warnings;
    const tls = withoutUndefined({
      caFile: text(fields, "tls_ca"),
      certFile: text(fields, "tls_cert"),
      keyFile: text(fields, "tls_key"),
      serverName: text(fields, "tls_server_name"),
    });
    const options: ClientOptions = withoutUndefined({
      url: text(fields, "url"),
      secret: "secret" in fields ? bytes(fields, "secret") : undefined,
      clientId: "client_id" in fields ? BigInt(fields.client_id as number) : undefined,
      seed: "seed" in fields ? bytes(fields, "seed") : undefined,
      label: "label" in fields ? bytes(fields, "label") : undefined,
      name: nameOf(fields),
      keyPrefix: "key_prefix" in fields ? bytes(fields, "key_prefix") : undefined,
      leaseMs: milliseconds(fields, "lease"),
      waitTimeoutMs: milliseconds(fields, "wait"),
      connectForMs: milliseconds(fields, "connect_for"),
      replyTimeoutMs: milliseconds(fields, "reply_timeout"),
      releaseOnClose: flag(fields, "release_on_close"),
      fingerprint: "fingerprint" in fields ? bytes(fields, "fingerprint") : undefined,
      tls: Object.keys(tls).length > 0 ? tls : undefined,
      onEvent: (event: { kind: string }) => seen.push(event.kind),
      logger: { debug() {}, info() {}, warn: (line: string) => warnings.push(line) },
    });
    const client = fields.lazy ? createClient(options) : await connect({ ...options, signal });
    const name = `${fields.as ?? "c"}`;
    this.#clients.set(name, client);
    this.#seen.set(name, seen);
    this.opened.push(client);
    return undefined;
  }

  async #scope(fields: Fields, signal: AbortSignal): Promise<Fields> {
    let ended = "";
    const options = { ...terms(fields, signal), ...(fields.try ? { waitTimeoutMs: 0 } : {}) };
    const key = "keys" in fields ? list(fields.keys) : bytes(fields, "key");
    try {
      await this.#client(fields).withTicket(key, options, async (ticket) => {
        this.#keep(fields, ticket);
        ended = "cancelled";
        // Combine the two signals, so that the callback stops if the ticket is lost or the call is
        // cancelled. The ticket's own signal does not fire on cancellation.
        const either = AbortSignal.any([ticket.signal, signal]);
        await sleep(Number(fields.hold_ms ?? 0), undefined, { signal: either });
        ended = "done";
        if (fields.raise) throw new BodyError();
      });
    } catch (error) {
      throw error instanceof LostError ? new Ended("lost", ended) : error;
    }
    return { body: ended };
  }

  async #inspect(fields: Fields, signal: AbortSignal): Promise<Fields> {
    const key = keyOf(bytes(fields, "key"), Boolean(fields.text));
    const { holders, ...found } = await this.#client(fields).inspect(key, { signal });
    return {
      holders: found.holderCount,
      waiters: found.waiterCount,
      paused_ms: found.pausedForMs,
      tokens: holders.map(({ token }) => token),
      limits: holders.map(({ limit }) => limit ?? HOLDER_LIMIT_SHARED),
      remaining_ms: holders.map(({ remainingMs }) => remainingMs),
      labels: holders.map(({ label }) => asBytes(label)),
      names: holders.map(({ name }) => asBytes(name)),
    };
  }

  async #waitLost(fields: Fields): Promise<undefined> {
    const { signal } = this.#ticket(fields);
    const timeoutMs = Number(fields.timeout_ms ?? 30_000);
    if (!signal.aborted) await sleep(timeoutMs, undefined, { signal }).catch(() => undefined);
    if (!signal.aborted) throw new Ended("pending");
    return undefined;
  }

  /**
   * Drops the reference to a ticket. This is a separate method so that no local variable keeps the
   * ticket reachable.
   */
  #drop(fields: Fields): void {
    if (fields.keep === "lost") this.#signals.push(this.#ticket(fields).signal);
    this.#tickets.delete(`${fields.ticket ?? "t"}`);
  }

  async #contend(fields: Fields, signal: AbortSignal): Promise<undefined> {
    const path = text(fields, "file") as string;
    for (let turn = 0; turn < Number(fields.times); turn += 1) {
      const ticket = await this.#acquire(fields, signal);
      writeFileSync(path, `${Number(readFileSync(path, "utf8") || "0") + 1}`);
      appendFileSync(`${path}.tokens`, `${ticket.token}\n`);
      await ticket.release();
    }
    return undefined;
  }

  async #decode({ dir, frame, wire }: Fields): Promise<Fields> {
    if (dir !== "server") throw new Unsupported();
    const data = wire as Uint8Array;
    if (frame !== "greeting") return decodeReply(data);
    const { minVersion, maxVersion, mode, slot, raw } = handshake.parseGreeting(data);
    const versions = { min_version: minVersion, max_version: maxVersion };
    return { frame, ...versions, mode, slot, nonce: raw.subarray(10) };
  }

  readonly #verbs: Record<string, Verb> = {
    hello: async () => ({
      protocol: 1,
      language: "javascript",
      client: VERSION,
      runtime: process.versions.node,
      features: FEATURES,
      digest: SPEC_DIGEST,
    }),
    encode: async ({ dir, frame, ...fields }) => {
      if (dir !== "client") throw new Unsupported();
      return { wire: encodeRequest(`${frame}`, fields) };
    },
    decode: (fields) => this.#decode(fields),
    mac: async (f) => {
      const numbers = [Number(f.version), BigInt(f.client_id as number), Number(f.connection)];
      const [version, id, connection] = numbers as [number, bigint, number];
      const [secret, greeting] = [bytes(f, "secret"), bytes(f, "greeting")];
      const [nonce, label] = [bytes(f, "client_nonce"), bytes(f, "label")];
      return { mac: handshake.clientMac(secret, greeting, version, id, connection, nonce, label) };
    },
    proof: async (f) => {
      const [secret, greeting] = [bytes(f, "secret"), bytes(f, "greeting")];
      const [role, keepalive] = [Number(f.role), Number(f.keepalive_s)];
      const welcome = [bytes(f, "fingerprint"), bytes(f, "leader")] as const;
      const nonce = bytes(f, "client_nonce");
      return { proof: handshake.serverProof(secret, greeting, nonce, role, keepalive, ...welcome) };
    },
    nonce: async (f) => ({
      nonce: handshake.clientNonce(bytes(f, "seed"), f.connection as number),
    }),
    open: (fields, signal) => this.#open(fields, signal),
    acquire: async (fields, signal) => this.#keep(fields, await this.#acquire(fields, signal)),
    adopt: async (fields, signal) => {
      const { leaseMs, autoExtend } = terms(fields, signal);
      const options = withoutUndefined({ leaseMs, autoExtend, signal });
      const ticket = await this.#client(fields).adopt(`${fields.reference}`, options);
      return this.#keep(fields, ticket);
    },
    release: async (fields, signal) => void (await this.#ticket(fields).release({ signal })),
    extend: async (fields, signal) => {
      const ticket = this.#ticket(fields);
      await ticket.extend(milliseconds(fields, "lease"), { signal });
      return { remaining_ms: Math.floor(ticket.remainingMs) };
    },
    hand_over: async (fields) => ({ reference: this.#ticket(fields).handOver() }),
    forget: async (fields) => {
      this.#drop(fields);
      await turn();
      collectGarbage();
      await turn();
      return undefined;
    },
    ticket: async (fields) => ticketFields(this.#ticket(fields)),
    wait_lost: (fields) => this.#waitLost(fields),
    inspect: (fields, signal) => this.#inspect(fields, signal),
    ping: async (fields, signal) => void (await this.#client(fields).ping({ signal })),
    close: async (fields) => void (await this.#client(fields).close()),
    events: async (fields) => {
      const seen = this.#seen.get(`${fields.client ?? "c"}`) ?? [];
      return { events: seen.splice(0) };
    },
    warnings: async () => ({
      count: this.#warnings.length,
      text: Buffer.from(this.#warnings.join("\n")).subarray(0, 4000),
    }),
    scope: (fields, signal) => this.#scope(fields, signal),
    contend: (fields, signal) => this.#contend(fields, signal),
  };
}
