/** Creates tickets, and handles their loss and release. See `extending.ts` for renewals. */

import { LostError, type LostReason, NotHeldError, type TicketingError } from "../errors.js";
import type { Key } from "../events.js";
import {
  CLIENT_EXPIRY_MARGIN_PER_MILLE,
  CLIENT_EXTEND_DIVISOR,
  CLIENT_LONG_WAIT_DIVISOR,
  CLIENT_RELEASE_BOUND_MS_MIN,
  OP_RELEASE,
} from "../wire/constants_gen.js";
import { releaseFrame } from "../wire/frames.js";
import { shown, shownKey, type WireKey } from "./arguments.js";
import { type Deadlines, NEVER } from "./deadlines.js";
import type { Effects, Waiter } from "./effects.js";
import { expiryCause, LATE_GRANT } from "./expiry_cause.js";
import { Extending } from "./extending.js";
import { Request, type RequestTable } from "./requests.js";
import type { CoreSettings } from "./settings.js";

/** The lifecycle state of a ticket. */
export type TicketState =
  /**
   * A ticket is "confirming" until it is delivered. After a long wait, the client first renews it,
   * to learn when it expires.
   */
  "confirming" | "held" | "releasing" | "released" | "lost" | "handed over";

/** The core's record of a granted lock. The public `Ticket` wraps it. */
export class HeldTicket {
  readonly keys: readonly WireKey[];
  readonly shownKeys: readonly Key[];
  readonly leaseMs: number;
  autoExtend: boolean;
  readonly acquireId: number;
  /** The acquire request whose caller is still waiting for this ticket. */
  acquire: Request | undefined;
  expiresMs = 0;
  state: TicketState = "confirming";
  dueMs = NEVER;
  /** The time of the next automatic extend request. */
  extendMs = NEVER;
  /** The extend request in flight, if any. */
  extending: Request | undefined;
  /** Explicit `extend` calls that are queued behind the in-flight extend request. */
  deferred: Request[] = [];
  lostReason: LostReason | undefined;
  /** The connection error, if the ticket expired because no server was reachable. */
  lossCause: TicketingError | undefined;
  /** Why the lease ran out, for messages. */
  expiryCause: string | undefined;
  /** How late the renewals were sent since the last confirmed one, in all. */
  lateMs = 0;
  /** Whether a round of connection attempts has failed since the last confirmed renewal. */
  wasOffline = false;
  /** Whether renewal was turned off because the program no longer references the ticket. */
  isForgotten = false;
  /**
   * True if no more requests will be sent for this ticket, either because the client has closed or
   * because the server reported that the ticket no longer exists.
   */
  isGoneOnServer = false;
  releaseRequest: Request | undefined;
  releaseWaiters: Waiter[] = [];
  releaseError: TicketingError | undefined;
  /** Callbacks that the driver runs when the ticket is no longer held. */
  listeners: (() => void)[] = [];
  /**
   * A strong reference that prevents the public `Ticket` from being garbage-collected. The program
   * may still need the lock even if it no longer refers to the ticket.
   */
  pinned: object | undefined;
  /** The number of times the client has extended the ticket automatically. */
  renewals = 0;
  /** True once a forbidden renewal has been logged, so that retries stay quiet. */
  isRefusalLogged = false;

  constructor(
    readonly token: bigint,
    request: Request,
    public grantedMs: number,
  ) {
    this.keys = request.keys;
    this.shownKeys = request.shownKeys;
    this.leaseMs = request.leaseMs;
    this.autoExtend = request.autoExtend;
    this.acquireId = request.id;
    this.acquire = request;
  }
}

/** Returns the safety margin for clock drift, which is 0.2 % of the given duration. */
export function marginMs(sumMs: number): number {
  return (sumMs * CLIENT_EXPIRY_MARGIN_PER_MILLE) / 1000;
}

/** The error that a caller sees for a lost ticket. Pass the time if the core may not know yet. */
export function lostError(ticket: HeldTicket, nowMs?: number): LostError {
  const reason = ticket.lostReason ?? "expired";
  const text = `the ticket for ${nameOf(ticket)} with token ${ticket.token} is lost (${reason})`;
  const isUnnoticed = nowMs !== undefined && ticket.state === "held";
  const why = isUnnoticed ? expiryCause(ticket, nowMs) : ticket.expiryCause;
  return new LostError(why ? `${text}: ${why}` : text, reason, { cause: ticket.lossCause });
}

/** Formats the keys of a ticket or an acquire request for use in a message. */
export function nameOf(subject: HeldTicket | Request): string {
  // A message shows only the first ten elements of an array, which many keys have in common.
  const asText = (key: Key) =>
    typeof key === "string" ? key : shownKey(Buffer.from(key).toString("latin1"));
  return subject.shownKeys.map(asText).map(shown).join(", ");
}

/** Tracks a client's tickets by token. */
export class TicketTable {
  /** Held tickets, including those whose leases are still being confirmed with the server. */
  readonly held = new Map<bigint, HeldTicket>();
  /** For each key, the tokens that held it at `#byKeyMs`, longest holder last. */
  #byKey = new Map<WireKey, bigint[]>();
  #byKeyMs = Number.NEGATIVE_INFINITY;
  readonly extending: Extending;
  /** Tickets that `close` has marked as lost, and whose work may still be running. */
  readonly unreleased = new Set<HeldTicket>();
  /**
   * Tickets that have expired according to the client's clock. They are tracked because the server
   * may still send a "dropped" frame for them.
   */
  readonly #expired = new Map<bigint, WeakRef<HeldTicket>>();
  readonly #forgetExpired = new FinalizationRegistry((token: bigint) => {
    this.#expired.delete(token);
  });

  constructor(
    private readonly settings: CoreSettings,
    private readonly requests: RequestTable,
    private readonly deadlines: Deadlines,
    private readonly effects: Effects,
  ) {
    this.extending = new Extending(settings, requests, this, deadlines, effects);
  }

  /**
   * Whether one ticket has held one of the keys all the time since `sinceMs`. Any later index can
   * answer that, so grants and releases don't pay for keeping one up to date.
   */
  heldSince(keys: readonly WireKey[], sinceMs: number, nowMs: number): boolean {
    if (this.#byKeyMs <= sinceMs) this.#indexByKey(nowMs);
    return keys.some((key) => {
      for (const tokens = this.#byKey.get(key) ?? []; tokens.length > 0; tokens.pop()) {
        const ticket = this.held.get(tokens[tokens.length - 1]);
        if (ticket !== undefined) return ticket.grantedMs <= sinceMs;
      }
      return false;
    });
  }

  #indexByKey(nowMs: number): void {
    this.#byKey = new Map();
    this.#byKeyMs = nowMs;
    const newestFirst = [...this.held.values()].sort((a, b) => b.grantedMs - a.grantedMs);
    for (const { keys, token } of newestFirst) {
      for (const key of keys) {
        const tokens = this.#byKey.get(key);
        if (tokens === undefined) this.#byKey.set(key, [token]);
        else tokens.push(token);
      }
    }
  }

  // Creating tickets.

  /** Handles an A (granted) reply to an acquire whose caller is still waiting. */
  granted(request: Request, token: bigint, waitedMs: number, nowMs: number): void {
    const ticket = this.add(token, request, nowMs);
    const sumMs = waitedMs + ticket.leaseMs;
    const margin = marginMs(sumMs);
    if (margin * CLIENT_LONG_WAIT_DIVISOR > ticket.leaseMs) {
      this.extending.sendAutoExtend(ticket, nowMs);
      this.deadlines.setTimeout(request, request.timeoutAtMs); // The caller is still waiting.
      return;
    }
    // A server with a fast clock overstates the wait, but the lease can't begin in the future.
    const latestMs = nowMs + ticket.leaseMs - marginMs(ticket.leaseMs);
    ticket.expiresMs = Math.min(request.queuedMs + sumMs - margin, latestMs);
    if (ticket.autoExtend) {
      const beginMs = Math.min(request.queuedMs + waitedMs, nowMs);
      ticket.extendMs = beginMs + ticket.leaseMs / CLIENT_EXTEND_DIVISOR;
    }
    this.deliver(ticket, request, nowMs);
  }

  /** Creates and registers a ticket, without delivering it to the caller yet. */
  add(token: bigint, request: Request, nowMs: number): HeldTicket {
    const ticket = new HeldTicket(token, request, nowMs);
    request.ticket = ticket;
    this.held.set(token, ticket);
    return ticket;
  }

  /** Delivers the ticket to the waiting caller, unless it has already expired. */
  deliver(ticket: HeldTicket, request: Request, nowMs: number): void {
    if (nowMs >= ticket.expiresMs) {
      ticket.lostReason = "expired";
      ticket.expiryCause = LATE_GRANT;
      this.remove(ticket, "lost");
      this.requests.settle(request, undefined, lostError(ticket));
      return;
    }
    ticket.state = "held";
    ticket.grantedMs = nowMs;
    ticket.acquire = undefined;
    this.scheduleDeadline(ticket);
    this.requests.settle(request, ticket);
    const waitedMs = nowMs - request.calledMs;
    const { shownKeys: keys, token } = ticket;
    this.effects.notify({ kind: "granted", keys, token, waitedMs });
  }

  // Deadline handling.

  /** Sets the ticket's deadline to its next renewal or its expiry, whichever comes first. */
  scheduleDeadline(ticket: HeldTicket): void {
    let dueMs = ticket.state === "held" ? ticket.expiresMs : NEVER;
    if (ticket.extendMs < dueMs && ticket.extending === undefined) dueMs = ticket.extendMs;
    if (dueMs !== ticket.dueMs) this.deadlines.set(ticket, dueMs);
  }

  /** Marks the ticket as lost if it has expired. Returns whether the ticket is lost. */
  markLostIfExpired(ticket: HeldTicket, nowMs: number): boolean {
    if (ticket.state === "held" && nowMs >= ticket.expiresMs) {
      this.#expired.set(ticket.token, new WeakRef(ticket));
      this.#forgetExpired.register(ticket, ticket.token);
      ticket.expiryCause = expiryCause(ticket, nowMs);
      this.markLost(ticket, "expired");
    }
    return ticket.state === "lost";
  }

  // Lost tickets.

  /** Handles a D frame, which reports that the server dropped a ticket. Ignores unknown tokens. */
  dropped(token: bigint, reason: LostReason, nowMs: number): void {
    const ticket = this.held.get(token);
    if (ticket !== undefined) {
      ticket.isGoneOnServer = true;
      if (reason === "lease_over" && ticket.state === "held") {
        ticket.expiryCause = expiryCause(ticket, nowMs);
      }
      this.markLost(ticket, reason);
      return;
    }
    const expired = this.#expired.get(token)?.deref();
    if (expired !== undefined) expired.isGoneOnServer = true;
    this.#expired.delete(token);
  }

  /** Marks the ticket as lost, and notifies each of its pending calls and listeners once. */
  markLost(ticket: HeldTicket, reason: LostReason): void {
    ticket.lostReason = reason;
    if (reason === "expired") ticket.lossCause = this.requests.link.failure;
    this.remove(ticket, "lost");
    const error = lostError(ticket);
    if (ticket.acquire !== undefined) {
      this.requests.settle(ticket.acquire, undefined, error);
      ticket.acquire = undefined;
      this.failExtends(ticket, error);
      return;
    }
    // Don't warn if the ticket was lost because the program closed the client.
    if (reason !== "closed") this.effects.log("warn", error.message);
    const { shownKeys: keys, token } = ticket;
    this.effects.notify({ kind: "lost", keys, token, reason });
    this.failExtends(ticket, error);
  }

  /** Fails the pending `extend` calls for a ticket that is no longer held. */
  failExtends(ticket: HeldTicket, error: TicketingError): void {
    if (ticket.extending !== undefined) {
      this.requests.settle(ticket.extending, undefined, error);
      this.requests.withdraw(ticket.extending);
      ticket.extending = undefined;
    }
    for (const request of ticket.deferred) this.requests.settle(request, undefined, error);
    ticket.deferred = [];
  }

  /** Marks the ticket as no longer held. */
  remove(ticket: HeldTicket, state: TicketState): void {
    ticket.state = state;
    ticket.pinned = undefined;
    this.held.delete(ticket.token);
    ticket.extendMs = NEVER;
    if (ticket.dueMs !== NEVER) this.deadlines.set(ticket, NEVER);
    if (ticket.listeners.length > 0) this.effects.push({ kind: "ticket_ended", ticket });
  }

  // Releasing tickets.

  /** Releases the ticket. Repeated calls get the same result as the first. */
  release(ticket: HeldTicket, waiter: Waiter | undefined, nowMs: number): void {
    const isLost = this.markLostIfExpired(ticket, nowMs);
    let error: TicketingError | undefined;
    if (ticket.releaseRequest !== undefined) {
      if (!ticket.releaseRequest.settled) {
        if (waiter !== undefined) ticket.releaseWaiters.push(waiter);
        this.requests.link.start(nowMs); // After an auth error, the link may be idle.
        return;
      }
      error = ticket.releaseError;
    } else if (isLost && ticket.isGoneOnServer) {
      error = lostError(ticket);
    } else if (isLost || ticket.state === "held" || ticket.state === "confirming") {
      if (waiter !== undefined) ticket.releaseWaiters.push(waiter);
      this.#sendRelease(ticket, nowMs);
      return;
    }
    this.effects.settle(waiter, error);
  }

  #sendRelease(ticket: HeldTicket, nowMs: number): void {
    if (ticket.state === "lost") {
      this.#expired.delete(ticket.token);
      this.unreleased.delete(ticket);
      ticket.releaseError = lostError(ticket);
    } else {
      this.remove(ticket, "releasing");
      if (ticket.deferred.length > 0) {
        const pending = ticket.extending;
        ticket.extending = undefined;
        this.failExtends(ticket, new NotHeldError(`${nameOf(ticket)} was released`));
        ticket.extending = pending;
      }
    }
    const request = new Request(OP_RELEASE, undefined, nowMs);
    request.ticket = ticket;
    request.id = this.requests.takeId();
    request.frame = releaseFrame(request.id, ticket.token, ticket.keys[0]);
    request.leaseMs = Math.max(ticket.leaseMs, ticket.expiresMs - nowMs);
    const timeoutAtMs = Math.max(ticket.expiresMs, nowMs + CLIENT_RELEASE_BOUND_MS_MIN);
    request.timeoutAtMs = Math.min(timeoutAtMs, nowMs + this.settings.replyTimeoutMs);
    ticket.releaseRequest = request;
    this.deadlines.setTimeout(request, request.timeoutAtMs);
    this.requests.issue(request, nowMs);
  }

  /**
   * Handles an R (released) or N (not held) reply to a release request. If a resent request gets an
   * N reply, the client assumes that an earlier attempt already released the ticket.
   */
  onReleaseReply(ticket: HeldTicket, request: Request, released: boolean, nowMs: number): void {
    if (request.settled) return;
    if (released || request.sendCount > 1) {
      this.completeRelease(ticket, request, undefined, nowMs);
    } else {
      ticket.lostReason ??= "not_held";
      this.completeRelease(ticket, request, lostError(ticket), nowMs);
    }
  }

  /** Settles all calls waiting for this release. A ticket that was already lost stays lost. */
  completeRelease(
    ticket: HeldTicket,
    request: Request,
    error: TicketingError | undefined,
    nowMs: number,
  ): void {
    this.requests.settle(request, undefined);
    ticket.releaseError ??= error;
    if (ticket.state === "releasing") {
      ticket.state = "released";
      if (ticket.releaseError === undefined) {
        const heldMs = nowMs - ticket.grantedMs;
        const { shownKeys: keys, token } = ticket;
        this.effects.notify({ kind: "released", keys, token, heldMs });
      }
    }
    this.notifyReleaseWaiters(ticket, ticket.releaseError);
  }

  /** Settles the calls waiting for a release. The request itself may still be pending. */
  notifyReleaseWaiters(ticket: HeldTicket, error: TicketingError | undefined): void {
    for (const waiter of ticket.releaseWaiters.splice(0)) this.effects.settle(waiter, error);
  }

  // Shutdown.

  /**
   * Marks all tickets as lost because the client is shutting down. If `releasedLater` is true, the
   * client can still send release requests for them afterwards.
   */
  markAllLost(reason: LostReason, { releasedLater = false } = {}): void {
    if (!releasedLater) {
      for (const expired of this.#expired.values()) {
        const ticket = expired.deref();
        if (ticket !== undefined) ticket.isGoneOnServer = true;
      }
      for (const ticket of this.unreleased) ticket.isGoneOnServer = true;
      this.unreleased.clear();
    }
    for (const ticket of [...this.held.values()]) {
      ticket.isGoneOnServer = !releasedLater;
      this.markLost(ticket, reason);
    }
  }
}
