/**
 * Manages the client's connection: endpoint selection, the handshake, leader discovery and the idle
 * timeout.
 *
 * The link knows nothing about requests and never calls the core. Instead, its methods return
 * replies and events for the core to handle.
 */

import { ConnectionFailedError, TicketingError } from "../errors.js";
import {
  CLIENT_BACKOFF_RESET_MS,
  CLIENT_CONNECT_TIMEOUT_MS,
  CLIENT_CONNECT_TIMEOUT_SEVERAL_MS,
  CLIENT_EXTRA_ROUND_DELAY_MS,
  CLIENT_HANDSHAKE_TIMEOUT_MS,
  CLIENT_NO_LEADER_WAIT_MS,
  CLIENT_RESOLVE_TIMEOUT_MS,
  ERROR_NOT_SERVING,
  ERRORS,
  REPLY_ERROR,
  REPLY_LEADER,
  REPLY_PING,
  REPLY_WELCOME,
  ROLE_FOLLOWER,
  ROLE_UNKNOWN,
  SILENCE_KEEPALIVES,
} from "../wire/constants_gen.js";
import { Malformed, pingFrame, type Reply, ReplyReader } from "../wire/frames.js";
import { type Deadlines, NEVER } from "./deadlines.js";
import type { Effects } from "./effects.js";
import { Handshake, leaderEndpoint, refusal, said } from "./handshake.js";
import { Outbox } from "./outbox.js";
import { type Attempt, Backoff, Rounds } from "./rounds.js";
import type { CoreSettings } from "./settings.js";
import type { Endpoint } from "./urls.js";

const KEEPALIVE_ECHO = 0;

/** The connection state. Requests are sent only in the `ready` state. */
export type LinkState =
  /**
   * The link is not trying to connect, because it has not been started or authentication failed.
   */
  | "idle"
  /** Waiting for the back-off delay to pass before trying the endpoints again. */
  | "back-off"
  /** The driver is looking up the addresses of a host name. */
  | "resolving"
  /** The driver is opening a connection, or the server's greeting has not been fully received. */
  | "connecting"
  /** The client has sent its hello frame and is waiting for the server's welcome frame. */
  | "hello sent"
  /**
   * The client is connected to a node that doesn't know who the leader is. The client waits briefly
   * in case the node finds out.
   */
  | "leaderless"
  /** The handshake is complete and the server accepts requests. */
  | "ready"
  | "closed";

/** A reply or connection event for the core to handle, or undefined if there is none. */
export type News =
  /** The server's reply to a request, or its notification that a ticket was lost. */
  | Reply
  /** The connection is ready for requests. */
  | { kind: "ready" }
  /** An established connection was lost. The core calls `again` to reconnect. */
  | { kind: "down"; reason: string }
  /** All endpoints have failed. The core calls `again` to retry or `rest` to pause. */
  | { kind: "round failed"; error: TicketingError }
  /** The server reported a connection-level error after the handshake. */
  | { kind: "refused"; code: number; text: string }
  | undefined;

/** Manages the client's single connection, reconnecting as needed. */
export class Link {
  dueMs = NEVER;
  readonly outbox = new Outbox();
  state: LinkState = "idle";
  serial = 0;
  /**
   * The error from the last failed round of connection attempts. Cleared when a connection becomes
   * ready.
   */
  failure: TicketingError | undefined;
  readonly #rounds: Rounds;
  readonly #backoff: Backoff;
  readonly #handshake: Handshake;
  #attempt: Attempt;
  #connectMs = 0;
  #isExtraRoundNext = false;
  #reader = new ReplyReader();
  #keepaliveMs = 0;
  #readyMs = 0;
  #receivedMs = 0;
  #sentMs = 0;
  #pingUnanswered = false;
  #answered = false;
  /** Whether the next successful connection will be the first since `start` was called. */
  #firstConnection = false;

  constructor(
    private readonly settings: CoreSettings,
    private readonly deadlines: Deadlines,
    private readonly effects: Effects,
  ) {
    this.#rounds = new Rounds(settings.endpoints);
    this.#attempt = { endpoint: settings.endpoints[0] };
    this.#backoff = new Backoff(settings.seed);
    this.#handshake = new Handshake(settings);
  }

  /** Whether requests may be sent. */
  get ready(): boolean {
    return this.state === "ready";
  }

  /** The endpoint of the current or last connection attempt. */
  get endpoint(): Endpoint {
    return this.#attempt.endpoint;
  }

  /** The protocol version of the connection, if it is ready. */
  get version(): number {
    return this.#handshake.version;
  }

  // Commands from the core.

  /** Starts connecting, unless the link is already connected or trying to connect. */
  start(nowMs: number): void {
    if (this.state !== "idle") return;
    this.#backoff.reset();
    this.#firstConnection = true;
    this.state = "back-off";
    this.again(nowMs);
  }

  /** Tries the endpoints again after the back-off delay, unless the link has been closed. */
  again(nowMs: number): void {
    if (this.state !== "back-off") return;
    this.#isExtraRoundNext = false;
    const delayMs = this.#backoff.nextDelayMs();
    if (delayMs > 0) {
      this.deadlines.set(this, nowMs + delayMs);
    } else {
      this.#rounds.begin();
      this.#tryNext(nowMs); // A new round always has an endpoint, so there is no news.
    }
  }

  /** Resets the back-off, and starts a round at once unless one is under way. */
  hurry(nowMs: number): void {
    this.#backoff.reset();
    this.start(nowMs);
    this.again(nowMs);
  }

  /**
   * Pauses connection attempts until the program makes another call or `untilMs` is reached,
   * whichever comes first.
   */
  rest(untilMs: number): void {
    if (this.state !== "back-off") return;
    this.state = "idle";
    this.deadlines.set(this, untilMs);
  }

  /**
   * Records that the server has answered a request. Since the connection is known to work, the
   * client will reconnect sooner if it drops.
   */
  answered(): void {
    this.#answered = true;
  }

  /** Drops this connection as if it had been lost, then reconnects. */
  reconnect(reason: string, nowMs: number): News {
    return this.#drop(new ConnectionFailedError(reason), nowMs);
  }

  /** Switches to another endpoint because this server is not serving requests. */
  notServing(reason: string, nowMs: number): News {
    this.#rounds.doesNotLead(this.endpoint);
    return this.reconnect(reason, nowMs);
  }

  /**
   * Drops the connection if the error was caused by data from the server. Rethrows any other error.
   */
  failed(error: unknown, nowMs: number): News {
    if (error instanceof TicketingError) return this.#drop(error, nowMs);
    if (!(error instanceof Malformed)) throw error;
    const text = `the server broke the protocol: ${error.message}`;
    return this.#drop(new ConnectionFailedError(text, { cause: error }), nowMs);
  }

  /** Closes the link permanently. */
  close(): void {
    if (this.#connectionExists()) this.effects.push({ kind: "disconnect", serial: this.serial });
    this.state = "closed";
    this.outbox.items.length = 0;
    this.deadlines.set(this, NEVER);
  }

  // Notifications from the driver.

  /** Called when the driver starts to look up a host name, which has its own time limit. */
  resolving(serial: number, nowMs: number): void {
    if (serial !== this.serial || this.state !== "connecting") return;
    this.state = "resolving";
    this.deadlines.set(this, nowMs + CLIENT_RESOLVE_TIMEOUT_MS);
  }

  /** Tries the addresses of the host name, one after the other. */
  resolved(serial: number, addresses: readonly string[], nowMs: number): News {
    if (serial !== this.serial || this.state !== "resolving") return;
    this.deadlines.set(this, NEVER);
    this.#rounds.resolved(this.endpoint, addresses);
    return this.#tryNext(nowMs);
  }

  /**
   * Called when the transport has connected. The connect timeout keeps running until the server's
   * greeting arrives.
   */
  connected(serial: number, nowMs: number): void {
    if (serial === this.serial && this.state === "connecting") {
      this.#receivedMs = this.#sentMs = nowMs;
    }
  }

  /** Called when the transport fails or closes. */
  disconnected(serial: number, reason: string, nowMs: number, cause?: unknown): News {
    if (serial === this.serial && this.#connectionExists()) {
      return this.#drop(new ConnectionFailedError(reason, { cause }), nowMs, false);
    }
  }

  /**
   * Buffers received bytes for `next` to parse, ignoring bytes from earlier connections. If this
   * method throws, pass the error to `failed`.
   */
  receive(serial: number, data: Buffer, nowMs: number): void {
    if (serial !== this.serial || !this.#connectionExists()) return;
    this.#receivedMs = nowMs;
    if (this.state === "connecting") this.#readGreeting(data, nowMs);
    else this.#reader.feed(data);
  }

  /**
   * Reads frames until there is a result for the core or no complete frame is left. If this method
   * throws, pass the error to `failed`.
   */
  next(nowMs: number): News {
    while (this.#connectionExists()) {
      const reply = this.#reader.next();
      if (reply === undefined || (this.ready && !isAboutConnection(reply.op))) return reply;
      const news = this.#connectionReply(reply, nowMs);
      if (news !== undefined) return news;
    }
    return undefined;
  }

  /** Records that bytes were written to the transport. */
  wrote(nowMs: number): void {
    this.#sentMs = nowMs;
  }

  /** Called when the connection's timer fires. */
  due(nowMs: number): News {
    switch (this.state) {
      case "idle":
        this.start(nowMs);
        break;
      case "back-off":
        this.#rounds.begin(this.#isExtraRoundNext);
        return this.#tryNext(nowMs);
      case "resolving":
        return this.#timeOut(
          `the name was not resolved within ${CLIENT_RESOLVE_TIMEOUT_MS} ms`,
          nowMs,
        );
      case "connecting": {
        const text =
          `no greeting within ${this.#connectMs} ms (check the port, and whether it` +
          " speaks TLS: use ticketings:// if it does)";
        return this.#timeOut(text, nowMs);
      }
      case "hello sent":
        return this.#timeOut(`no welcome within ${CLIENT_HANDSHAKE_TIMEOUT_MS} ms`, nowMs);
      case "leaderless":
        return this.#timeOut("the node has no known leader", nowMs);
      case "ready":
        return this.#watchSilence(nowMs);
    }
  }

  // Connection attempts.

  #connectionExists(): boolean {
    return this.state !== "idle" && this.state !== "back-off" && this.state !== "closed";
  }

  #timeOut(reason: string, nowMs: number): News {
    this.#rounds.timedOut(this.#attempt);
    return this.reconnect(reason, nowMs);
  }

  /** Whether the next round of connection attempts is scheduled to start after `deadlineMs`. */
  nextRoundIsLate(deadlineMs: number): boolean {
    return this.dueMs !== NEVER && this.dueMs > deadlineMs;
  }

  #tryNext(nowMs: number): News {
    const attempt = this.#rounds.next();
    if (attempt === undefined) {
      this.state = "back-off";
      this.#isExtraRoundNext = this.#rounds.earnedExtraRound;
      if (!this.#isExtraRoundNext) return { kind: "round failed", error: this.#rounds.outcome() };
      this.deadlines.set(this, nowMs + CLIENT_EXTRA_ROUND_DELAY_MS);
      return;
    }
    this.serial += 1;
    this.#attempt = attempt;
    this.state = "connecting";
    this.outbox.items.length = 0;
    this.#reader = new ReplyReader();
    this.#handshake.begin();
    this.#answered = false;
    this.#pingUnanswered = false;
    this.#connectMs = this.#rounds.hasAlternatives(attempt)
      ? CLIENT_CONNECT_TIMEOUT_SEVERAL_MS
      : CLIENT_CONNECT_TIMEOUT_MS;
    this.deadlines.set(this, nowMs + this.#connectMs);
    this.effects.push({ kind: "connect", serial: this.serial, ...attempt });
  }

  /**
   * Closes the current connection. If the connection was ready for requests, the core is told that
   * it was lost. Otherwise, the link tries the next endpoint.
   */
  #drop(error: TicketingError, nowMs: number, tellDriver = true): News {
    const wasReady = this.ready;
    if (tellDriver) this.effects.push({ kind: "disconnect", serial: this.serial });
    this.deadlines.set(this, NEVER);
    if (!wasReady) {
      this.#rounds.failed(this.#attempt, error);
      return this.#tryNext(nowMs);
    }
    this.state = "back-off";
    this.outbox.items.length = 0;
    this.#rounds.lost(this.#attempt);
    if (nowMs - this.#readyMs >= CLIENT_BACKOFF_RESET_MS) this.#backoff.reset();
    else if (this.#answered) this.#backoff.shorten();
    return { kind: "down", reason: error.message };
  }

  // Handshake.

  #readGreeting(data: Buffer, nowMs: number): void {
    const greeted = this.#handshake.greeted(data);
    if (greeted === undefined) return;
    this.outbox.items.push(greeted.hello);
    this.state = "hello sent";
    this.deadlines.set(this, nowMs + CLIENT_HANDSHAKE_TIMEOUT_MS);
    this.#reader.feed(greeted.rest);
  }

  #connectionReply(reply: Reply, nowMs: number): News {
    const { state } = this;
    if (reply.op === REPLY_ERROR) return this.#error(reply, nowMs);
    if (state === "hello sent" && reply.op === REPLY_WELCOME) return this.#welcome(reply, nowMs);
    if ((state === "ready" || state === "leaderless") && reply.op === REPLY_LEADER) {
      return this.#leaderMoved(reply, nowMs);
    }
    if (state !== "ready" || reply.op !== REPLY_PING) {
      throw new Malformed(
        "state",
        `unexpected frame ${String.fromCharCode(reply.op)} while ${state}`,
      );
    }
    if (reply.requestId !== KEEPALIVE_ECHO) return reply;
    if (!this.#pingUnanswered) throw new Malformed("state", "a reply to a ping that was not sent");
    this.#pingUnanswered = false;
    this.#setSilenceDeadline(); // The next ping may be due before the old deadline.
  }

  #welcome(welcome: Reply, nowMs: number): News {
    this.#handshake.checkWelcome(welcome);
    const { value: role, keepaliveS, tail: leader } = welcome;
    const named = leaderEndpoint(leader);
    this.#rounds.welcomed(role === ROLE_FOLLOWER);
    this.#keepaliveMs = keepaliveS * 1000;
    return this.#takeRole(role, named, nowMs);
  }

  #takeRole(role: number, named: Endpoint | undefined, nowMs: number): News {
    const { endpoint } = this;
    if (role === ROLE_FOLLOWER) {
      if (named === undefined) throw new Malformed("body", "a follower did not name a leader");
      this.#rounds.leaderNamed(named, endpoint);
      return this.#drop(new ConnectionFailedError(`a follower whose leader is ${named}`), nowMs);
    }
    if (role === ROLE_UNKNOWN) {
      this.state = "leaderless";
      this.deadlines.set(this, nowMs + CLIENT_NO_LEADER_WAIT_MS);
      return;
    }
    if (named !== undefined) this.#rounds.leaderNamed(named, endpoint);
    this.state = "ready";
    this.failure = undefined;
    if (this.#firstConnection) {
      this.#firstConnection = false;
      this.#backoff.reset();
    }
    this.#readyMs = this.#receivedMs = nowMs;
    this.#setSilenceDeadline();
    return { kind: "ready" };
  }

  #error(reply: Reply, nowMs: number): News {
    const { value: code } = reply;
    const text = said(reply);
    if (!this.ready) return this.#drop(refusal(code, text, this.settings), nowMs);
    if (reply.requestId !== 0) return reply;
    if (code === ERROR_NOT_SERVING) return this.notServing(text, nowMs);
    const row = ERRORS.get(code);
    if (!row?.closes) throw new Malformed("body", `${row?.name} without a request`);
    return { kind: "refused", code, text };
  }

  #leaderMoved(reply: Reply, nowMs: number): News {
    const named = leaderEndpoint(reply.tail);
    this.#rounds.leaderNamed(named, this.endpoint, true);
    const where = named === undefined ? "elsewhere" : `to ${named}`;
    return this.#drop(new ConnectionFailedError(`the server redirects clients ${where}`), nowMs);
  }

  // Keep-alives and the idle timeout.

  #setSilenceDeadline(): void {
    const deadMs = this.#receivedMs + SILENCE_KEEPALIVES * this.#keepaliveMs;
    const pingMs = Math.min(this.#receivedMs, this.#sentMs) + this.#keepaliveMs;
    this.deadlines.set(this, this.#pingUnanswered ? deadMs : Math.min(deadMs, pingMs));
  }

  #watchSilence(nowMs: number): News {
    // Use the same expression that was used to set the timer. With a different expression,
    // floating-point rounding could make it appear that the deadline has not been reached yet.
    if (nowMs >= this.#receivedMs + SILENCE_KEEPALIVES * this.#keepaliveMs) {
      const silentMs = nowMs - this.#receivedMs;
      const text = `nothing received for ${(silentMs / 1000).toFixed(1)} s`;
      return this.#drop(new ConnectionFailedError(text), nowMs);
    }
    const quietSinceMs = Math.min(this.#receivedMs, this.#sentMs);
    if (!this.#pingUnanswered && nowMs >= quietSinceMs + this.#keepaliveMs) {
      this.#pingUnanswered = true;
      this.#sentMs = nowMs;
      this.outbox.items.push(pingFrame(KEEPALIVE_ECHO));
    }
    this.#setSilenceDeadline();
  }
}

function isAboutConnection(op: number): boolean {
  return op === REPLY_WELCOME || op === REPLY_LEADER || op === REPLY_ERROR || op === REPLY_PING;
}
