/** Assigns request ids, tracks unanswered requests and settles each request at most once. */

import type { TicketingError } from "../errors.js";
import type { Key } from "../events.js";
import {
  CLIENT_AUTH_RETRY_FOR_MS_MIN,
  OP_ACQUIRE,
  OP_ACQUIRE_LIMITED,
  OP_ACQUIRE_SET,
  OP_CANCEL,
  OP_RELEASE,
} from "../wire/constants_gen.js";
import { Malformed } from "../wire/frames.js";
import type { WireKey } from "./arguments.js";
import { type Deadlines, NEVER } from "./deadlines.js";
import type { Effects, Waiter } from "./effects.js";
import type { Link } from "./link.js";
import type { HeldTicket } from "./tickets.js";
import { LongWaits } from "./waits.js";

/** Whether an opcode is an acquire request, for either a single key or a set of keys. */
export function isAcquire(op: number): boolean {
  return op === OP_ACQUIRE || op === OP_ACQUIRE_SET || op === OP_ACQUIRE_LIMITED;
}

/**
 * Whether an opcode is a release or a cancel request. These are resent after a reconnect even if no
 * caller is waiting for them.
 */
export function isCleanup(op: number): boolean {
  return op === OP_RELEASE || op === OP_CANCEL;
}

/** The purpose of an extend request, which determines how its reply is handled. */
export type Purpose =
  /** The program called `extend`. */
  | "caller"
  /**
   * The client sent the request automatically, either because a third of the lease had elapsed or
   * to check that the ticket was still held after a reconnect.
   */
  | "renewal"
  /**
   * The ticket was granted after a long wait, so the client is checking how much of the lease
   * remains before returning the ticket to the caller.
   */
  | "confirm"
  /** Takes ownership of a ticket handed over by another client. */
  | "adopt";

const NO_FRAME = Buffer.alloc(0);

/** A request to the server. Its id and encoded bytes stay the same when it is resent. */
export class Request {
  id = 0;
  frame: Buffer = NO_FRAME;
  /**
   * When the request was last queued for sending. The clock is read just before the request is
   * queued.
   */
  queuedMs = 0;
  /**
   * The number of times the request has been written to a socket. A release's first copy doesn't
   * count if the connection had lapsed.
   */
  sendCount = 0;
  /**
   * The connection on which the request was last sent. A reply is valid only on that connection.
   */
  sentSerial = 0;
  settled = false;
  /** The time at which the client gives up on the request. */
  timeoutAtMs = NEVER;
  /** The time at which to log a warning about a long wait. */
  warnMs = NEVER;
  hasWaitedLong = false;
  /** Whether the wait is over, and only remains for the server to report the timeout. */
  isInOverrun = false;
  /** Whether the call waits for the reply to a cancel, which would also release a grant. */
  isCancelled = false;
  /** For an extend request that waits behind another, the total of all stalls when it was made. */
  deferredAtStallMs = 0;
  dueMs = NEVER;
  keys: readonly WireKey[] = [];
  shownKeys: readonly Key[] = [];
  waitMs = 0;
  /**
   * For a release or cancel request, how long the keys could stay locked if the request never
   * reaches the server.
   */
  leaseMs = 0;
  autoExtend = false;
  ticket: HeldTicket | undefined;
  purpose: Purpose = "caller";
  /** For an adopt request, the ticket's token. */
  token = 0n;
  /** For a cancel request, the id of the acquire request to cancel. */
  acquireId = 0;

  constructor(
    public op: number,
    public waiter: Waiter | undefined,
    readonly calledMs: number,
  ) {}

  /** Moves the request's time limits past a stall. */
  postponed(ms: number): void {
    this.timeoutAtMs += ms;
    this.warnMs += ms;
  }
}

/** The table of unanswered requests, in id order. */
export class RequestTable {
  readonly longWaits = new LongWaits();
  #nextId = 1;
  /**
   * The unanswered requests, keyed by id. Each is added as soon as it gets an id, so iteration is
   * in id order.
   */
  readonly #pending = new Map<number, Request>();
  #pendingCleanups = 0;
  #lastCleanupId = 0;

  constructor(
    readonly link: Link,
    private readonly effects: Effects,
    private readonly deadlines: Deadlines,
  ) {}

  get pending(): ReadonlyMap<number, Request> {
    return this.#pending;
  }

  /** The id of the latest release or cancel request, or 0 if all of them are answered. */
  get lastCleanupId(): number {
    return this.#pendingCleanups > 0 ? this.#lastCleanupId : 0;
  }

  /** Removes an unanswered request from the table. */
  remove(request: Request): void {
    if (this.#pending.delete(request.id) && isCleanup(request.op)) this.#pendingCleanups -= 1;
  }

  /** Allocates the next request id. Numbering continues across connections. */
  takeId(): number {
    return this.#nextId++;
  }

  /** Queues a request, to be sent as soon as the connection is ready. */
  issue(request: Request, nowMs: number): void {
    this.#pending.set(request.id, request);
    if (isCleanup(request.op)) {
      this.#pendingCleanups += 1;
      this.#lastCleanupId = request.id;
    }
    if (this.link.ready) {
      request.queuedMs = nowMs;
      this.link.outbox.items.push(request);
    } else {
      this.link.start(nowMs);
    }
  }

  /** Requeues the remaining unanswered requests in id order after a reconnect. */
  resendPending(nowMs: number): void {
    for (const request of this.pending.values()) {
      request.queuedMs = nowMs;
      this.link.outbox.items.push(request);
    }
  }

  /** Discards abandoned requests after a disconnect, because their replies can no longer arrive. */
  dropAbandoned(): void {
    for (const request of this.pending.values()) {
      if (request.settled && !isCleanup(request.op)) this.remove(request);
    }
  }

  /**
   * Discards release and cancel requests whose retry period is over. Returns whether any release or
   * cancel requests remain.
   */
  pruneCleanups(nowMs: number): boolean {
    for (const request of this.pending.values()) {
      // After a stall, a release may not have timed out yet. It stays, so that a close can end it.
      if (request.op === OP_RELEASE && !request.settled) continue;
      const endMs = request.calledMs + Math.max(request.leaseMs, CLIENT_AUTH_RETRY_FOR_MS_MIN);
      if (isCleanup(request.op) && endMs <= nowMs) this.remove(request);
    }
    return this.#pendingCleanups > 0;
  }

  /** Returns the request that a reply belongs to. Throws Malformed if there is none. */
  match(requestId: number, fits: (op: number) => boolean): Request {
    const request = this.pending.get(requestId);
    if (request === undefined || request.sentSerial !== this.link.serial || !fits(request.op)) {
      throw new Malformed("state", `unexpected reply to request ${requestId}`);
    }
    return request;
  }

  /** Removes and returns the request that a reply belongs to. Throws Malformed if there is none. */
  takePending(requestId: number, fits: (op: number) => boolean): Request {
    const request = this.match(requestId, fits);
    this.remove(request);
    this.link.onReply();
    if (request.dueMs !== NEVER) this.deadlines.set(request, NEVER);
    return request;
  }

  /** Delivers the result to the caller. Does nothing if the request is already settled. */
  settle(request: Request, value: unknown, error?: TicketingError): void {
    if (request.settled) return;
    request.settled = true;
    if (request.hasWaitedLong) this.longWaits.end(request.keys[0]);
    if (request.dueMs !== NEVER) this.deadlines.set(request, NEVER);
    const { waiter } = request;
    request.waiter = undefined;
    this.effects.settle(waiter, error, value);
  }

  /** Discards an abandoned request, unless its reply can still arrive on this connection. */
  withdraw(request: Request): void {
    const { link } = this;
    if (request.sendCount === 0 || request.sentSerial !== link.serial || !link.ready) {
      this.remove(request);
    }
  }
}
