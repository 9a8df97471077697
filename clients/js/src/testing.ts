/** Fake clients and tickets for testing your program. */

import { type Body, callBody, isAbortOf, optionsAndBody } from "./bodies.js";
import { ACQUIRE_NAMES, ADOPT_NAMES, TRY_NAMES } from "./client.js";
import { monotonicMs } from "./clock.js";
import {
  checkExclusive,
  checkFlag,
  leaseMs as checkLease,
  formatReference,
  namedSet,
  parseReference,
  shownKey,
  visible,
  type WireKey,
  waitMs,
  wireKey,
  wireLimit,
} from "./core/arguments.js";
import {
  ClosedError,
  HeldError,
  LostError,
  type LostReason,
  NotHeldError,
  WaitTimeoutError,
} from "./errors.js";
import type { Key } from "./events.js";
import type { Inspection } from "./inspection.js";
import type {
  AcquireOptions,
  ClientLike,
  Inspector,
  SignalOptions,
  TicketLike,
  TryOptions,
} from "./interfaces.js";
import { checkNames, VERSION } from "./options.js";
import { NO_CLONE, SIGNAL_ONLY, signalOf, summaryOf } from "./ticket.js";
import {
  CLIENT_LEASE_MS_DEFAULT,
  HOLDER_LIMIT_SHARED,
  INSPECT_HOLDERS_MAX,
} from "./wire/constants_gen.js";
import { holderOf } from "./wire/holders.js";

/** As large as a real token, so that a 32-bit column or a `number` fails in tests too. */
const FIRST_TOKEN = 1_800_000_000_000_000_001n;

/** Refuses the options that the real client refuses. */
function checkOptions(call: string, options: AcquireOptions, known: ReadonlySet<string>): void {
  checkNames(`options of ${call}`, options, known);
  signalOf(options)?.throwIfAborted();
  if (options.leaseMs !== undefined) checkLease(options.leaseMs);
  if (options.waitTimeoutMs !== undefined) waitMs(options.waitTimeoutMs);
  checkFlag("autoExtend", options.autoExtend);
}

/** Tickets that are waiting to be adopted. Their keys stay locked. */
const handedOver = new WeakSet<FakeTicket>();

/**
 * A fake ticket that needs no client or server. See `Ticket` for details of each member.
 *
 * It is held until you release it, hand it over or call `lose`. Its lease never runs out.
 */
export class FakeTicket implements TicketLike {
  protected readonly noClone = NO_CLONE;
  readonly #loss = new AbortController();
  readonly #reference: string;
  #isHeld = true;
  readonly key: Key;
  readonly keys: readonly Key[];
  readonly leaseMs: number = CLIENT_LEASE_MS_DEFAULT;
  readonly signal: AbortSignal = this.#loss.signal;

  /** Throws InvalidArgumentError if no keys are given or any key is invalid. */
  constructor(
    readonly token: bigint,
    ...keys: Key[]
  ) {
    const named = namedSet(keys, "");
    this.keys = named.map(({ shown }) => shown);
    this.key = this.keys[0];
    this.#reference = formatReference(token, named[0].wire);
  }

  /** Simulates losing the ticket. This has no effect if the ticket is no longer held. */
  lose(reason: LostReason = "operator"): void {
    if (!this.#isHeld) return;
    this.#isHeld = false;
    this.#loss.abort(new LostError(`the ticket was lost: ${reason}`, reason));
  }

  get remainingMs(): number {
    return this.#isHeld ? this.leaseMs : 0;
  }

  get expiresAtMs(): number {
    return monotonicMs() + this.remainingMs;
  }

  get isLost(): boolean {
    return this.signal.aborted;
  }

  get lostReason(): LostReason | undefined {
    return (this.signal.reason as LostError | undefined)?.reason;
  }

  async release(options: SignalOptions = {}): Promise<void> {
    checkNames("options of release", options, SIGNAL_ONLY);
    const signal = signalOf(options);
    this.#isHeld = false;
    signal?.throwIfAborted();
    this.signal.throwIfAborted();
  }

  async extend(leaseMs?: number, options: SignalOptions = {}): Promise<void> {
    checkOptions("extend", options, SIGNAL_ONLY);
    if (leaseMs !== undefined) checkLease(leaseMs);
    this.#checkHeld();
  }

  handOver(): string {
    this.#checkHeld();
    this.#isHeld = false;
    handedOver.add(this);
    return this.#reference;
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.release();
  }

  toJSON(): ReturnType<typeof summaryOf> {
    return summaryOf(this);
  }

  #checkHeld(): void {
    this.signal.throwIfAborted();
    if (!this.#isHeld) throw new NotHeldError("the ticket was released or handed over");
  }
}

function ticketFor(token: bigint, keys: readonly Key[], { leaseMs }: TryOptions): FakeTicket {
  const ticket = new FakeTicket(token, ...keys);
  return leaseMs === undefined ? ticket : Object.assign(ticket, { leaseMs: checkLease(leaseMs) });
}

/** A ticket of the fake client with its limit. Adoption replaces the ticket. */
interface Grant {
  ticket: FakeTicket;
  readonly limit: number;
}

/**
 * A fake client that needs no server. See `Client` for details of each member.
 *
 * Its locks are not shared with other clients, and it never waits for a key. An acquire that would
 * have to wait rejects immediately, with HeldError if `waitTimeoutMs` is 0 and WaitTimeoutError
 * otherwise. Tokens start at 1,800,000,000,000,000,001, and every holder is named "fake". A ticket
 * reports the lease of its call, which never runs out.
 */
export class FakeClient implements ClientLike, Inspector {
  /** The grants of each key in token order. `#holders` leaves out those that have ended. */
  readonly #grants = new Map<WireKey, Grant[]>();
  #nextToken = FIRST_TOKEN;
  #isClosed = false;

  /** Simulates an operator releasing the key. Every ticket that holds the key is lost. */
  lose(key: Key): void {
    for (const { ticket } of this.#holders(wireKey(key))) {
      if (!handedOver.delete(ticket)) ticket.lose();
    }
  }

  async withTicket<T>(
    key: Key | readonly Key[],
    ...rest: [body: Body<FakeTicket, T>] | [options: AcquireOptions, body: Body<FakeTicket, T>]
  ): Promise<T> {
    const [options, body] = optionsAndBody<FakeTicket, T>(rest);
    const ticket = await (Array.isArray(key)
      ? this.acquireSet(key, options)
      : this.acquire(key as Key, options));
    try {
      const result = await callBody(body, ticket);
      await ticket.release();
      return result;
    } catch (error) {
      if (!ticket.isLost) await ticket.release();
      throw isAbortOf(ticket.signal, error) ? ticket.signal.reason : error;
    }
  }

  async acquire(key: Key, options: AcquireOptions = {}): Promise<FakeTicket> {
    this.#checkCall("acquire", options, ACQUIRE_NAMES);
    return this.#grant([key], options);
  }

  async acquireSet(keys: Iterable<Key>, options: AcquireOptions = {}): Promise<FakeTicket> {
    this.#checkCall("acquireSet", options, ACQUIRE_NAMES);
    checkExclusive(options);
    return this.#grant(keys, options);
  }

  async tryAcquire(key: Key, options: TryOptions = {}): Promise<FakeTicket | null> {
    this.#checkCall("tryAcquire", options, TRY_NAMES);
    return this.#hasRoom(wireKey(key), wireLimit(options)) ? this.acquire(key, options) : null;
  }

  async adopt(reference: string, options: TryOptions = {}): Promise<FakeTicket> {
    this.#checkCall("adopt", options, ADOPT_NAMES);
    const { token, key } = parseReference(reference);
    const grant = this.#holders(key).find(({ ticket }) => ticket.token === token);
    if (grant === undefined || !handedOver.delete(grant.ticket)) {
      throw new NotHeldError(`no ticket is waiting to be adopted as ${visible(reference)}`);
    }
    grant.ticket = ticketFor(token, [shownKey(key)], options);
    return grant.ticket;
  }

  async inspect(key: Key, options: SignalOptions = {}): Promise<Inspection> {
    this.#checkCall("inspect", options, SIGNAL_ONLY);
    const all = this.#holders(wireKey(key));
    const label = `fake;javascript/${VERSION}`;
    const holders = all
      .slice(0, INSPECT_HOLDERS_MAX)
      .map(({ ticket, limit }) => holderOf(ticket.token, limit, ticket.leaseMs, label));
    return { holders, holderCount: all.length, waiterCount: 0, pausedForMs: 0 };
  }

  async ping(options: SignalOptions = {}): Promise<void> {
    this.#checkCall("ping", options, SIGNAL_ONLY);
  }

  async close(): Promise<void> {
    this.#isClosed = true;
    for (const { ticket } of [...this.#grants.values()].flat()) ticket.lose("closed");
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close();
  }

  #grant(keys: Iterable<Key>, options: AcquireOptions): FakeTicket {
    const named = namedSet(keys, "");
    const sorted = named.map(({ shown }) => shown);
    const limit = wireLimit(options);
    if (!named.every(({ wire }) => this.#hasRoom(wire, limit))) {
      const Failure = options.waitTimeoutMs === 0 ? HeldError : WaitTimeoutError;
      const error = new Failure(`${sorted.join(", ")} is held`);
      error.endedByServer = true;
      throw error;
    }
    const grant = { ticket: ticketFor(this.#nextToken++, sorted, options), limit };
    for (const { wire } of named) this.#grants.set(wire, [...this.#holders(wire), grant]);
    return grant.ticket;
  }

  #holders(key: WireKey): Grant[] {
    const grants = this.#grants.get(key) ?? [];
    return grants.filter(({ ticket }) => ticket.remainingMs > 0 || handedOver.has(ticket));
  }

  /** Whether one more holder would exceed neither its own limit nor any holder's. */
  #hasRoom(key: WireKey, ownLimit: number): boolean {
    const holders = this.#holders(key);
    const smallest = holders.reduce((least, { limit }) => Math.min(least, limit), ownLimit);
    return smallest === HOLDER_LIMIT_SHARED || holders.length < smallest;
  }

  #checkCall(call: string, options: AcquireOptions, known: ReadonlySet<string>): void {
    checkOptions(call, options, known);
    if (this.#isClosed) throw new ClosedError("the client is closed");
  }
}
