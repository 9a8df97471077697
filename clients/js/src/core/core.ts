/**
 * The client's core. Its inputs are calls, received bytes and the current time. Its outputs are
 * actions for the driver (effects), bytes to send and the next deadline.
 *
 * The driver passes the monotonic time in milliseconds to each method below. After each call, it
 * performs the `effects` in order, writes the frames from `takeOutput`, and sets its timer to
 * `nextDeadlineMs`.
 */

import { AuthError, ClosedError, ProtocolError, type TicketingError } from "../errors.js";
import { CLIENT_AUTH_RETRY_MS, ERROR_BAD_FRAME, ERROR_TAKEN_OVER } from "../wire/constants_gen.js";
import { Reply } from "../wire/frames.js";
import * as args from "./arguments.js";
import { Calls, type Terms } from "./calls.js";
import { Deadlines, NEVER } from "./deadlines.js";
import { type Effect, Effects, type Waiter } from "./effects.js";
import { Ending } from "./ending.js";
import { said } from "./handshake.js";
import { Link } from "./link.js";
import type { LinkState, News } from "./news.js";
import { Opening } from "./opening.js";
import { ReplyReading } from "./replies.js";
import { isAcquire, Request, RequestTable } from "./requests.js";
import { Scout } from "./scout.js";
import type { CoreSettings } from "./settings.js";
import { HeldTicket, TicketDesk } from "./tickets.js";

/**
 * The client's state machine. It does no I/O and never reads the clock or generates random numbers.
 */
export class ClientCore {
  /** The actions for the driver to perform. The driver drains this list after each call. */
  readonly effects: Effect[];
  readonly #effects: Effects;
  readonly #deadlines = new Deadlines();
  readonly #requests: RequestTable;
  readonly #tickets: TicketDesk;
  readonly #replies: ReplyReading;
  readonly #link: Link;
  readonly #calls: Calls;
  readonly #ending: Ending;
  readonly #opening: Opening;

  constructor(readonly settings: CoreSettings) {
    const effects = new Effects(settings.observed);
    const deadlines = this.#deadlines;
    const link: Link = new Link(settings, deadlines, effects, () => requests.unanswered.size > 0);
    const requests = new RequestTable(link, effects, deadlines);
    const tickets = new TicketDesk(settings, requests, deadlines, effects);
    this.effects = effects.list;
    this.#effects = effects;
    this.#requests = requests;
    this.#tickets = tickets;
    this.#link = link;
    this.#opening = new Opening(link, effects);
    this.#replies = new ReplyReading(requests, tickets, effects);
    this.#ending = new Ending(settings, requests, tickets, link, deadlines, effects);
    this.#calls = new Calls(settings, requests, deadlines, () => this.#checkOpen());
  }

  // Transport and timer events.

  /** Called by the driver when it starts to look up the host name of a connection. */
  resolving(serial: number, nowMs: number): void {
    this.#link.resolving(serial, nowMs);
  }

  /** Handles the addresses that the driver found for the host name. */
  resolved(serial: number, addresses: readonly string[], nowMs: number): void {
    this.#heed(this.#link.resolved(serial, addresses, nowMs), nowMs);
  }

  /** Sets the secret for new connections. */
  useSecret(secret: Uint8Array): void {
    this.#link.secret = secret;
  }

  /** Reports that a connection has failed or closed. `reason` is a human-readable message. */
  disconnected(serial: number, reason: string, nowMs: number, cause?: unknown): void {
    this.#heed(this.#link.disconnected(serial, args.sanitised(reason), nowMs, cause), nowMs);
  }

  /** Processes bytes received on a connection. */
  receive(serial: number, data: Buffer, nowMs: number): void {
    const link = this.#link;
    try {
      this.#heed(link.receive(serial, data, nowMs), nowMs);
      for (let news = link.next(nowMs); news; news = link.next(nowMs)) this.#heed(news, nowMs);
    } catch (error) {
      this.#heed(link.failed(error, nowMs), nowMs);
    }
    this.#ending.finishCloseIfAnswered(nowMs);
  }

  /** Whether any frames are queued for `takeOutput`. */
  get hasOutput(): boolean {
    return this.#link.outbox.items.length > 0;
  }

  /** The serial number of the connection that the output must be written to. */
  get serial(): number {
    return this.#link.serial;
  }

  /**
   * Removes and returns the queued frames, to be written in one batch. The core then treats them as
   * sent.
   */
  takeOutput(nowMs: number): Buffer[] {
    const frames = this.#link.outbox.take(this.serial);
    if (frames.length > 0) this.#link.wrote(frames, nowMs);
    return frames;
  }

  /** The time by which `onTime` must be called, or `NEVER` if there is no deadline. */
  nextDeadlineMs(): number {
    return this.#deadlines.next();
  }

  /** Reports time in which the client couldn't run. Timeouts leave it out, but leases count it. */
  stalled(ms: number): void {
    this.#deadlines.stalledMs += ms;
  }

  /** Handles all deadlines that have expired by `nowMs`, earliest first. */
  onTime(nowMs: number): void {
    for (;;) {
      const timed = this.#deadlines.popDue(nowMs);
      if (timed === undefined) return;
      if (timed instanceof Request) this.#ending.requestDue(timed, nowMs);
      else if (timed instanceof HeldTicket) this.#tickets.extending.due(timed, nowMs);
      else if (timed === this.#link) this.#heed(this.#link.due(nowMs), nowMs);
      else if (timed instanceof Scout) timed.tryNext(nowMs);
      else this.#ending.tickClose(nowMs);
    }
  }

  // Opening and closing.

  /** The connection state. */
  get linkState(): LinkState {
    return this.#link.state;
  }

  /** Whether the client is closing or closed, and therefore rejects new calls. */
  get isClosed(): boolean {
    return this.#ending.closedBecause !== undefined;
  }

  /** Starts connecting. `waiter` is settled when a server is ready or the client stops trying. */
  open(waiter: Waiter, nowMs: number): void {
    this.#opening.begin(waiter, nowMs + this.settings.connectForMs, nowMs);
  }

  /**
   * Cancels pending requests, releases held tickets and shuts down. If a shutdown is already in
   * progress, the call waits for it to finish.
   */
  close(waiter: Waiter | undefined, nowMs: number): void {
    this.#opening.giveUp(new ClosedError("the client is closed"));
    this.#ending.close(waiter, nowMs);
  }

  /** The id of the latest release or cancel request, or 0 if all of them are answered. */
  get lastUndoingId(): number {
    return this.#requests.lastUndoingId;
  }

  /** Reconnects without a back-off, if the client is disconnected. */
  hurry(nowMs: number): void {
    this.#link.hurry(nowMs);
  }

  /** Ends the client after an unexpected error, so that no call hangs and no ticket seems held. */
  crash(because: string, nowMs: number): void {
    this.#opening.settle(new ClosedError(because));
    this.#ending.finishClose(nowMs, because);
  }

  // Client operations. These methods throw immediately if an argument is invalid.

  /** Acquires one or more keys. On success, `waiter` receives a HeldTicket. */
  acquire(keys: readonly args.NamedKey[], terms: Terms, waiter: Waiter, nowMs: number): Request {
    const request = this.#calls.acquire(keys, terms, waiter, nowMs);
    this.#ending.refuseIfTooNew(request, nowMs);
    return request;
  }

  /**
   * Takes over a ticket, given the reference from `handOver`. On success, `waiter` receives a
   * HeldTicket.
   */
  adopt(reference: string, terms: Terms, waiter: Waiter, nowMs: number): Request {
    return this.#calls.adopt(reference, terms, waiter, nowMs);
  }

  /** Asks who holds a key. On success, `waiter` receives an Inspection. */
  inspect(key: args.WireKey, waiter: Waiter, nowMs: number): Request {
    const request = this.#calls.inspect(key, waiter, nowMs);
    this.#ending.refuseIfTooNew(request, nowMs);
    return request;
  }

  /** Checks that the server responds. */
  ping(waiter: Waiter, nowMs: number): Request {
    return this.#calls.ping(waiter, nowMs);
  }

  /** Abandons an acquire, adopt, inspect, ping or extend request whose call was cancelled. */
  abandon(request: Request, nowMs: number): void {
    this.#ending.abandon(request, nowMs);
  }

  /** Extends a ticket's lease. */
  extend(ticket: HeldTicket, leaseMs: number | undefined, waiter: Waiter, nowMs: number): Request {
    const wholeMs = leaseMs === undefined ? ticket.leaseMs : args.leaseMs(leaseMs);
    return this.#tickets.extending.extend(ticket, wholeMs, waiter, nowMs);
  }

  /** Releases a ticket. `waiter` is undefined if no caller needs the result. */
  release(ticket: HeldTicket, waiter: Waiter | undefined, nowMs: number): void {
    this.#tickets.release(ticket, waiter, nowMs);
  }

  /**
   * Stops managing a ticket, and returns a reference that lets another client adopt it. Throws if
   * the ticket is not held.
   */
  handOver(ticket: HeldTicket, nowMs: number): string {
    return this.#tickets.extending.handOver(ticket, nowMs);
  }

  /** Stops renewing a ticket that the program no longer references. */
  forget(ticket: HeldTicket, nowMs: number): void {
    this.#tickets.extending.forget(ticket, nowMs);
  }

  #checkOpen(): void {
    const { closedBecause } = this.#ending;
    if (closedBecause !== undefined) throw new ClosedError(closedBecause);
  }

  // Handlers for replies and connection events.

  #heed(news: News, nowMs: number): void {
    if (news === undefined) return;
    if (news instanceof Reply) this.#reply(news, nowMs);
    else if (news.kind === "ready") this.#ready(nowMs);
    else if (news.kind === "down") this.#down(news.reason, nowMs);
    else if (news.kind === "refused") this.#refused(news.code, news.text, nowMs);
    else this.#roundFailed(news.error, nowMs);
  }

  /** Resends unanswered requests, then checks with the server that held tickets are still valid. */
  #ready(nowMs: number): void {
    const address = `${this.#link.endpoint}`;
    this.#effects.log("debug", `connected to ${address}`);
    this.#effects.notify({ kind: "connected", address });
    this.#opening.settle();
    this.#requests.queueAgain(nowMs);
    for (const request of [...this.#requests.unanswered.values()]) {
      this.#ending.refuseIfTooNew(request, nowMs);
    }
    this.#tickets.extending.queueAfterReconnect(nowMs);
  }

  /**
   * Handles a lost connection. Abandoned requests are discarded, and acquire requests that are past
   * their deadline fail with a timeout.
   */
  #down(reason: string, nowMs: number): void {
    const address = `${this.#link.endpoint}`;
    this.#effects.log("info", `disconnected from ${address}: ${reason}`);
    this.#effects.notify({ kind: "disconnected", address, reason });
    this.#requests.forgetGivenUp();
    this.#ending.finishCloseIfAnswered(nowMs);
    const waiting = [...this.#requests.unanswered.values()].filter(({ op }) => isAcquire(op));
    for (const { acquire } of this.#tickets.held.values()) {
      if (acquire !== undefined) waiting.push(acquire);
    }
    for (const request of waiting) {
      if (!request.settled) this.#ending.endWaitIfOver(request, nowMs);
    }
    this.#link.again(nowMs);
  }

  /**
   * Decides whether to retry after all endpoints have failed. After an auth error, the client
   * retries only if release or cancel requests are pending.
   */
  #roundFailed(error: TicketingError, nowMs: number): void {
    const link = this.#link;
    const isRefused = error instanceof AuthError;
    if (!isRefused) link.again(nowMs);
    if (this.#ending.isClosing) {
      this.#ending.closeTimer.failedRounds += 1;
      if (isRefused) this.#ending.finishClose(nowMs);
    } else if (!this.#opening.isUnderWay) {
      // Warn only once per outage.
      this.#effects.log(link.failure === undefined ? "warn" : "debug", error.message);
      if (isRefused) {
        link.rest(this.#ending.refused(error, nowMs) ? nowMs + CLIENT_AUTH_RETRY_MS : NEVER);
      }
    } else if (this.#opening.isOverAfter(error)) {
      this.#opening.settle(error);
      this.#ending.end(`the client could not be opened: ${error.message}`, nowMs);
    }
    link.failure = error;
  }

  /** Handles the server's reply to a request, or its notification that a ticket was lost. */
  #reply(reply: Reply, nowMs: number): void {
    if (this.#replies.read(reply, nowMs)) {
      this.#heed(this.#link.notServing(said(reply), nowMs), nowMs);
    }
  }

  /** Handles an error frame that the server sends before it closes the connection. */
  #refused(code: number, text: string, nowMs: number): void {
    if (code === ERROR_TAKEN_OVER) {
      this.#effects.log("warn", text);
      this.#ending.end(`a newer client took over: ${text}`, nowMs, "taken_over");
      return;
    }
    if (code === ERROR_BAD_FRAME) this.#ending.settleUnanswered(new ProtocolError(text), nowMs);
    this.#heed(this.#link.reconnect(text, nowMs), nowMs);
  }
}
