/**
 * Handles extending, handing over and adopting tickets. Also stops renewing tickets that the
 * program no longer references.
 */

import { NotHeldError, ReplyTimeoutError, type TicketingError } from "../errors.js";
import {
  CLIENT_EXTEND_DIVISOR,
  CLIENT_EXTEND_RETRY_MS,
  LEASE_MS_MIN,
  OP_EXTEND,
} from "../wire/constants_gen.js";
import { extendFrame } from "../wire/frames.js";
import { formatReference } from "./arguments.js";
import { type Deadlines, NEVER } from "./deadlines.js";
import type { Effects, Waiter } from "./effects.js";
import { overdueMs } from "./expiry_cause.js";
import { type Purpose, Request, type RequestTable } from "./requests.js";
import type { CoreSettings } from "./settings.js";
import { type HeldTicket, lostError, marginMs, nameOf, type TicketTable } from "./tickets.js";

/**
 * Handles both explicit lease extensions and automatic renewals. Each ticket has at most one extend
 * request in flight.
 */
export class Extending {
  constructor(
    private readonly settings: CoreSettings,
    private readonly requests: RequestTable,
    private readonly tickets: TicketTable,
    private readonly deadlines: Deadlines,
    private readonly effects: Effects,
  ) {}

  /** Called when a ticket needs renewing or has expired. */
  onDeadline(ticket: HeldTicket, nowMs: number): void {
    if (this.tickets.markLostIfExpired(ticket, nowMs)) return;
    if (nowMs >= ticket.extendMs && ticket.extending === undefined) {
      this.sendAutoExtend(ticket, nowMs);
    }
    this.tickets.scheduleDeadline(ticket);
  }

  /**
   * Extends a lease at the caller's request. If another extend request is in flight, this one is
   * queued behind it.
   */
  extend(ticket: HeldTicket, leaseMs: number, waiter: Waiter, nowMs: number): Request {
    const request = new Request(OP_EXTEND, waiter, nowMs);
    request.ticket = ticket;
    request.leaseMs = leaseMs;
    request.timeoutAtMs = nowMs + this.settings.replyTimeoutMs;
    const error = this.#notUsable(ticket, nowMs);
    if (error !== undefined) this.requests.settle(request, undefined, error);
    else if (ticket.extending === undefined) this.#issueExtend(ticket, request, nowMs);
    else {
      request.deferredAtStallMs = this.deadlines.stalledMs;
      ticket.deferred.push(request);
    }
    return request;
  }

  #notUsable(ticket: HeldTicket, nowMs: number): TicketingError | undefined {
    if (this.tickets.markLostIfExpired(ticket, nowMs)) return lostError(ticket);
    if (ticket.state === "held") return undefined;
    return new NotHeldError(`the ticket for ${nameOf(ticket)} is ${ticket.state}`);
  }

  /**
   * Sends an automatic extend request to confirm a grant, renew the lease or query the remaining
   * time.
   */
  sendAutoExtend(ticket: HeldTicket, nowMs: number): void {
    if (ticket.state === "held") ticket.lateMs += overdueMs(ticket, nowMs);
    ticket.extendMs = NEVER;
    if (ticket.state === "confirming") {
      this.#sendExtend(ticket, ticket.leaseMs, "confirm", nowMs);
    } else {
      // If automatic renewal is off, request the minimum duration. This checks that the ticket is
      // still held without lengthening its lease.
      const leaseMs = ticket.autoExtend ? ticket.leaseMs : LEASE_MS_MIN;
      this.#sendExtend(ticket, leaseMs, "renewal", nowMs);
      ticket.renewals += 1;
      // Look for unreachable tickets after 2, 4, 8, … renewals. This detects them reasonably
      // quickly, and adds little overhead for tickets that are held for a long time.
      const isCheckDue = ticket.renewals > 1 && (ticket.renewals & (ticket.renewals - 1)) === 0;
      if (isCheckDue && ticket.autoExtend && ticket.pinned === undefined) {
        this.effects.push({ kind: "find_forgotten" });
      }
    }
  }

  #sendExtend(ticket: HeldTicket, leaseMs: number, purpose: Purpose, nowMs: number): void {
    const request = new Request(OP_EXTEND, undefined, nowMs);
    request.ticket = ticket;
    request.leaseMs = leaseMs;
    request.purpose = purpose;
    request.timeoutAtMs = nowMs + this.settings.replyTimeoutMs;
    this.#issueExtend(ticket, request, nowMs);
  }

  #issueExtend(ticket: HeldTicket, request: Request, nowMs: number): void {
    request.id = this.requests.takeId();
    request.frame = extendFrame(request.id, ticket.token, request.leaseMs, ticket.keys[0]);
    ticket.extending = request;
    this.deadlines.setTimeout(request, request.timeoutAtMs);
    this.requests.issue(request, nowMs);
  }

  /** Handles an X (extended) reply, which confirms that the lease is still running. */
  onExtended(ticket: HeldTicket, request: Request, leaseMs: number, nowMs: number): void {
    if (ticket.extending === request) ticket.extending = undefined;
    if (request.settled) {
      this.#sendNextDeferred(ticket, nowMs);
      return;
    }
    if (ticket.state === "confirming" && ticket.acquire !== undefined) {
      this.#updateExpiry(ticket, request.queuedMs, leaseMs);
      this.requests.settle(request, undefined);
      this.tickets.deliver(ticket, ticket.acquire, nowMs);
      return;
    }
    if (this.tickets.markLostIfExpired(ticket, nowMs)) {
      this.requests.settle(request, undefined, lostError(ticket));
      return;
    }
    if (ticket.state === "held") {
      this.#updateExpiry(ticket, request.queuedMs, leaseMs);
      const remainingMs = Math.max(0, ticket.expiresMs - nowMs);
      const { shownKeys: keys, token } = ticket;
      this.effects.notify({ kind: "extended", keys, token, remainingMs });
    }
    this.requests.settle(request, undefined);
    this.#sendNextDeferred(ticket, nowMs);
  }

  /**
   * Handles an N (not held) reply to an extend request. This reply means that the ticket no longer
   * exists.
   */
  onNotHeld(ticket: HeldTicket, request: Request, nowMs: number): void {
    if (ticket.extending === request) ticket.extending = undefined;
    if (request.settled) {
      this.#sendNextDeferred(ticket, nowMs);
      return;
    }
    if (ticket.state === "held" || ticket.state === "confirming") {
      ticket.isGoneOnServer = true;
      this.tickets.markLost(ticket, "not_held");
    }
    // Check the ticket's state again, because `markLost` may have changed it.
    const error = this.tickets.markLostIfExpired(ticket, nowMs)
      ? lostError(ticket)
      : new NotHeldError(`the ticket for ${nameOf(ticket)} was released`);
    this.requests.settle(request, undefined, error);
  }

  /**
   * Called when an extend request has failed but the ticket may still be held. Schedules a retry if
   * necessary.
   */
  onFailed(ticket: HeldTicket, request: Request, error: TicketingError, nowMs: number): void {
    this.requests.settle(request, undefined, error);
    if (ticket.extending === request) {
      ticket.extending = undefined;
      const isNeeded = ticket.autoExtend || request.purpose !== "caller";
      if (isNeeded && (ticket.state === "held" || ticket.state === "confirming")) {
        ticket.extendMs = nowMs + CLIENT_EXTEND_RETRY_MS;
      }
    }
    this.#sendNextDeferred(ticket, nowMs);
  }

  /**
   * Sends the ticket's next queued extend request, now that the previous one has completed, and
   * updates the ticket's deadline.
   */
  #sendNextDeferred(ticket: HeldTicket, nowMs: number): void {
    while (ticket.extending === undefined) {
      const request = ticket.deferred.shift();
      if (request === undefined) break;
      if (request.settled) continue;
      request.postponed(this.deadlines.stalledMs - request.deferredAtStallMs);
      let error = this.#notUsable(ticket, nowMs);
      if (error === undefined && nowMs >= request.timeoutAtMs) {
        error = new ReplyTimeoutError("an earlier extend was not answered in time");
      }
      if (error !== undefined) this.requests.settle(request, undefined, error);
      else this.#issueExtend(ticket, request, nowMs);
    }
    this.tickets.scheduleDeadline(ticket);
  }

  /**
   * After a reconnect, queues an extend request for each held ticket, in token order. Skips tickets
   * that already have an extend request in flight.
   */
  revalidateTickets(nowMs: number): void {
    const tickets = [...this.tickets.held.values()].sort((one, other) =>
      one.token < other.token ? -1 : 1,
    );
    for (const ticket of tickets) {
      if (!this.tickets.markLostIfExpired(ticket, nowMs) && ticket.extending === undefined) {
        this.sendAutoExtend(ticket, nowMs);
        this.tickets.scheduleDeadline(ticket);
      }
    }
  }

  /** Stops renewing a ticket that the program no longer references, and lets its lease expire. */
  forget(ticket: HeldTicket, nowMs: number): void {
    if (ticket.state !== "held") return;
    ticket.isForgotten ||= ticket.autoExtend;
    ticket.autoExtend = false;
    ticket.extendMs = NEVER;
    this.tickets.scheduleDeadline(ticket);
    const leftS = Math.max(0, (ticket.expiresMs - nowMs) / 1000).toFixed(0);
    const text =
      `the ticket for ${nameOf(ticket)} was dropped without release: its lease ends in ${leftS} s.` +
      " Keep the ticket for as long as you need the lock, or use withTicket";
    this.effects.log("warn", text);
  }

  /** Handles an X (extended) reply to an adopt request. */
  adopted(request: Request, leaseMs: number, nowMs: number): void {
    if (this.tickets.held.has(request.token)) {
      const text = `this client already holds token ${request.token}`;
      this.requests.settle(request, undefined, new NotHeldError(text));
      return;
    }
    const ticket = this.tickets.add(request.token, request, nowMs);
    this.#updateExpiry(ticket, request.queuedMs, leaseMs);
    this.tickets.deliver(ticket, request, nowMs);
  }

  #updateExpiry(ticket: HeldTicket, queuedMs: number, leftMs: number): void {
    ticket.expiresMs = Math.max(ticket.expiresMs, queuedMs + leftMs - marginMs(leftMs));
    ticket.extendMs = ticket.autoExtend ? queuedMs + ticket.leaseMs / CLIENT_EXTEND_DIVISOR : NEVER;
    ticket.lateMs = 0;
    ticket.wasOffline = false;
  }

  /**
   * Stops managing a ticket, and returns a reference that lets another client adopt it. Throws if
   * the ticket is not held.
   */
  handOver(ticket: HeldTicket, nowMs: number): string {
    const error = this.#notUsable(ticket, nowMs);
    if (error !== undefined) throw error;
    this.tickets.remove(ticket, "handed over");
    this.tickets.failExtends(
      ticket,
      new NotHeldError(`the ticket for ${nameOf(ticket)} is handed over`),
    );
    return formatReference(ticket.token, ticket.keys[0]);
  }
}
