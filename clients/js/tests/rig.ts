/** Runs a core with a scripted transport and a manual clock. */

import assert from "node:assert/strict";
import { namedSet } from "../src/core/arguments.js";
import type { Terms } from "../src/core/calls.js";
import { ClientCore } from "../src/core/core.js";
import { NEVER } from "../src/core/deadlines.js";
import type { Waiter } from "../src/core/effects.js";
import type { Request } from "../src/core/requests.js";
import type { CoreSettings } from "../src/core/settings.js";
import type { HeldTicket } from "../src/core/tickets.js";
import { Endpoint } from "../src/core/urls.js";
import type { TicketingError } from "../src/errors.js";
import type { Key, TicketingEvent } from "../src/events.js";
import { GREETING_MAGIC, ROLE_LEADER, ROLE_STANDALONE } from "../src/wire/constants_gen.js";
import { serverProof } from "../src/wire/handshake.js";
import { decodeRequest, encodeReply, type Fields } from "./server_side.js";

export const A = Endpoint.tcp("10.0.0.1", 5225);
export const B = Endpoint.tcp("10.0.0.2", 5225);
export const C = Endpoint.tcp("10.0.0.3", 5225);
export const LEADER = Endpoint.tcp("10.0.0.9", 7000);
export const FOREVER_MS = 0xffffffff;

const SETTINGS: CoreSettings = {
  endpoints: [A],
  clientId: 42n,
  hasRandomId: false,
  seed: Uint8Array.from({ length: 16 }, (_, at) => at),
  label: Buffer.from("a test;javascript/0"),
  secret: Buffer.alloc(0),
  secretSource: "TICKETING_SECRET",
  fingerprint: undefined,
  keyPrefix: "",
  leaseMs: 30_000,
  waitMs: FOREVER_MS,
  autoExtend: true,
  connectForMs: 0,
  replyTimeoutMs: 10_000,
  releaseOnClose: true,
  observed: true,
};

/** Stands in for the driver's promise. Fails the test if it is settled twice. */
export class Outcome implements Waiter {
  #outcomes: { value: unknown; error: TicketingError | undefined }[] = [];

  settle(value: unknown, error: TicketingError | undefined): void {
    this.#outcomes.push({ value, error });
    assert.equal(this.#outcomes.length, 1, "settled twice");
  }

  get done(): boolean {
    return this.#outcomes.length > 0;
  }

  get value(): unknown {
    assert.ok(this.done, "not settled yet");
    const [{ value, error }] = this.#outcomes;
    assert.equal(error, undefined);
    return value;
  }

  get error(): TicketingError {
    assert.ok(this.done, "not settled yet");
    const [{ error }] = this.#outcomes;
    assert.ok(error !== undefined, "settled without an error");
    return error;
  }

  get kind(): string {
    return this.error.kind;
  }
}

export interface Call {
  readonly request: Request;
  readonly outcome: Outcome;
}

export interface Sent {
  readonly name: string;
  readonly fields: Fields;
}

/** A test rig that drives the client core and records its output. */
export class Rig {
  readonly core: ClientCore;
  now = 1_000_000.25;
  connects: string[] = [];
  serial = 0;
  readonly disconnects: number[] = [];
  readonly scoutHellos: Uint8Array[] = [];
  readonly events: TicketingEvent[] = [];
  readonly logs: { level: string; text: string }[] = [];
  readonly ended: HeldTicket[] = [];
  /** The number of times the core requested a garbage collection to find unreachable tickets. */
  searches = 0;
  readonly opened = new Outcome();
  greeting = Buffer.alloc(0);
  /** The nonce of the next greeting. */
  nonce = Buffer.alloc(16, 100);

  constructor(changes: Partial<CoreSettings> = {}) {
    this.core = new ClientCore({ ...SETTINGS, ...changes });
  }

  // Methods that stand in for the driver.

  /** Performs the actions that the core has requested. */
  run(): void {
    for (const effect of this.core.effects.splice(0)) {
      if (effect.kind === "settled") effect.waiter.settle(effect.value, effect.error);
      else if (effect.kind === "disconnect") this.disconnects.push(effect.serial);
      else if (effect.kind === "send") this.scoutHellos.push(effect.data);
      else if (effect.kind === "notify") this.events.push(effect.event);
      else if (effect.kind === "log") this.logs.push(effect);
      else if (effect.kind === "find_forgotten") this.searches += 1;
      else if (effect.kind === "ticket_ended") this.ended.push(effect.ticket);
      else if (effect.kind === "connect") {
        this.connects.push(`${effect.endpoint}`);
        this.serial = effect.serial;
      }
    }
  }

  /** Advances the clock, calling the core at each of its deadlines. */
  pass(ms: number): void {
    this.until(this.now + ms);
  }

  until(endMs: number): void {
    for (;;) {
      const dueMs = this.core.nextDeadlineMs();
      if (dueMs > endMs) break;
      this.now = Math.max(this.now, dueMs);
      this.core.onTime(this.now);
      this.run();
      assert.ok(this.core.nextDeadlineMs() > this.now, "a deadline that time does not move");
    }
    this.now = endMs;
  }

  /** Advances the clock without calling the core, as if the process had been suspended. */
  jump(ms: number): void {
    this.now += ms;
  }

  /** Advances the clock while the client can't run, and then fires its late timer. */
  stall(ms: number): void {
    this.jump(ms);
    this.core.stalled(ms);
    this.pass(0);
  }

  /** Drains the core's pending output and returns it as bytes. */
  output(): Buffer {
    return Buffer.concat(this.core.takeOutput(this.now));
  }

  /** Drains the core's pending output and returns it as decoded frames. */
  sent(): Sent[] {
    return this.core.takeOutput(this.now).map(decodeRequest);
  }

  names(): string[] {
    return this.sent().map(({ name }) => name);
  }

  /** Delivers bytes from the server to the core. */
  feed(data: Uint8Array, serial = this.serial): void {
    this.core.receive(serial, Buffer.from(data), this.now);
    this.run();
  }

  /** Delivers one server frame to the core. */
  reply(name: string, fields: Fields): void {
    this.feed(encodeReply(name, fields));
  }

  refuse(code: number, requestId = 0, text = ""): void {
    this.reply("error", { request_id: requestId, code, text: Buffer.from(text) });
  }

  grant(requestId: number, token = 7, waitedMs = 0): void {
    this.reply("granted", { request_id: requestId, token, waited_ms: waitedMs });
  }

  /** Simulates a failed or closed connection. */
  disconnect(reason = "reset by peer"): void {
    this.core.disconnected(this.serial, reason, this.now);
    this.run();
  }

  // Connecting.

  open(): this {
    this.core.open(this.opened, this.now);
    this.run();
    return this;
  }

  /** Sends the server's greeting, which is a cluster node's if it has a slot. */
  greet(low = 4, high = 5, slot?: number): void {
    const place = slot === undefined ? [0, 255] : [1, slot];
    this.greeting = Buffer.concat([GREETING_MAGIC, Buffer.of(low, high, ...place), this.nonce]);
    this.feed(this.greeting);
  }

  /**
   * Sends the server's welcome frame. By default, the proof is computed from this client's secret.
   */
  welcome(
    options: {
      role?: number;
      keepaliveS?: number;
      leader?: string;
      fingerprint?: Uint8Array;
      secret?: string;
    } = {},
  ): void {
    const hello = this.sent().find(({ name }) => name === "hello");
    assert.ok(hello !== undefined, "no hello was sent");
    const nonce = hello.fields.client_nonce as Uint8Array;
    const usualRole = this.core.settings.endpoints.length > 1 ? ROLE_LEADER : ROLE_STANDALONE;
    const { role = usualRole, keepaliveS = 60, fingerprint = Buffer.alloc(32) } = options;
    const leader = Buffer.from(options.leader ?? "");
    const secret =
      options.secret === undefined ? this.core.settings.secret : Buffer.from(options.secret);
    const facts = [role, keepaliveS, fingerprint, leader] as const;
    const proof = serverProof(secret, this.greeting, nonce, ...facts);
    this.reply("welcome", { role, keepalive_s: keepaliveS, fingerprint, proof, leader });
  }

  /** Connects or reconnects to a server that is ready for requests. */
  ready(keepaliveS = 60): this {
    if (this.connects.length === 0) this.open();
    this.untilConnecting();
    this.greet();
    this.welcome({ keepaliveS });
    return this;
  }

  /** Advances the clock until a connection attempt begins or no deadlines remain. */
  untilConnecting(): void {
    while (["idle", "back-off"].includes(this.core.linkState) && !this.hasNoDeadlines) {
      this.until(this.core.nextDeadlineMs());
    }
  }

  // Client operations.

  /** Acquires one or more keys, by default with a fixed lease of 10 s. */
  acquire(keys: Key | Key[] = "k", terms: Terms = {}): Call {
    const outcome = new Outcome();
    const named = namedSet(Array.isArray(keys) ? keys : [keys], this.core.settings.keyPrefix);
    const all = { leaseMs: 10_000, autoExtend: false, ...terms };
    const request = this.core.acquire(named, all, outcome, this.now);
    this.run();
    return { request, outcome };
  }

  /** Acquires keys and simulates the server's grant, leaving no output pending. */
  hold(keys: Key | Key[] = "k", token = 7, terms: Terms = {}, waitedMs = 0): HeldTicket {
    const { request, outcome } = this.acquire(keys, terms);
    this.output();
    this.grant(request.id, token, waitedMs);
    return outcome.value as HeldTicket;
  }

  abandon(call: Call): void {
    this.core.abandon(call.request, this.now);
    this.run();
  }

  release(ticket: HeldTicket): Outcome {
    const outcome = new Outcome();
    this.core.release(ticket, outcome, this.now);
    this.run();
    return outcome;
  }

  extend(ticket: HeldTicket, leaseMs?: number): Call {
    const outcome = new Outcome();
    const request = this.core.extend(ticket, leaseMs, outcome, this.now);
    this.run();
    return { request, outcome };
  }

  handOver(ticket: HeldTicket): string {
    try {
      return this.core.handOver(ticket, this.now);
    } finally {
      this.run();
    }
  }

  adopt(reference: string, terms: Terms = { leaseMs: 10_000, autoExtend: false }): Call {
    const outcome = new Outcome();
    const request = this.core.adopt(reference, terms, outcome, this.now);
    this.run();
    return { request, outcome };
  }

  inspect(key = "k"): Call {
    const outcome = new Outcome();
    const request = this.core.inspect(key, outcome, this.now);
    this.run();
    return { request, outcome };
  }

  ping(): Call {
    const outcome = new Outcome();
    const request = this.core.ping(outcome, this.now);
    this.run();
    return { request, outcome };
  }

  close(): Outcome {
    const outcome = new Outcome();
    this.core.close(outcome, this.now);
    this.run();
    return outcome;
  }

  kinds(): string[] {
    return this.events.map(({ kind }) => kind);
  }

  warnings(): string[] {
    return this.logs.filter(({ level }) => level === "warn").map(({ text }) => text);
  }

  /** True if no deadlines remain. */
  get hasNoDeadlines(): boolean {
    return this.core.nextDeadlineMs() === NEVER;
  }
}
