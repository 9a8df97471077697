/** Decides what to do about a connection on which the server or the client is silent. */

import {
  CLIENT_EARLY_PING_DIVISOR,
  CLIENT_SCOUT_DIVISOR,
  SILENCE_KEEPALIVES,
} from "../wire/constants_gen.js";
import { NEVER } from "./deadlines.js";

const PUNCTUAL_MS = 10;

/** What the link must do now: nothing, send a keep-alive, ask who leads, or give up. */
export type SilenceAction = "wait" | "ping" | "scout" | "dead";

/** Watches one connection, from its welcome onwards. */
export class Silence {
  receivedMs: number;
  /** When the unanswered keep-alive ping was queued, or `NEVER` if there is none. */
  pingedMs = NEVER;
  isScouting = false;
  /** Whether the last poll was on time. Bun may fire a late timer before it reads its sockets. */
  wasPunctual = false;
  readonly #earlyMs: number;
  #sentMs: number;
  /** When the client last wrote anything. Unlike `#sentMs`, it leaves out a ping that is queued. */
  #writtenMs: number;
  /** After a lapse, only bytes that arrive from this time on prove that the connection is open. */
  #doubtedUntilMs = -NEVER;
  /** When a leader was sent the first request after it last spoke. A ping clears it. */
  #askedMs = NEVER;
  #dueMs: number;
  #graceUntilMs = 0;
  /** The total of all stalls at the last poll. */
  #stalledMs = 0;
  /** The beginning of the silence for which a late timer has already been allowed for. */
  #graceGivenForMs = NEVER;
  /** The time of the welcome, if the client was served before. Scouts then wait for a first reply. */
  reconnectedMs = NEVER;

  constructor(
    private readonly keepaliveMs: number,
    private readonly isLeader: boolean,
    nowMs: number,
  ) {
    this.#earlyMs = keepaliveMs / CLIENT_EARLY_PING_DIVISOR;
    this.receivedMs = this.#sentMs = this.#writtenMs = this.#dueMs = nowMs;
  }

  /**
   * Whether the client was silent for so long that the server has closed the connection
   * (REQ-SILENCE-CLOSE). The driver can't tell in time, because it can't poll a socket on demand.
   */
  hasLapsed(nowMs: number): boolean {
    return this.#isOverdue(nowMs) || this.receivedMs < this.#doubtedUntilMs;
  }

  /** Records a write of any frames. */
  onWrite(nowMs: number): void {
    // The bytes that are read just after a stall may have arrived before the server closed.
    if (this.#isOverdue(nowMs)) this.#doubtedUntilMs = nowMs + this.keepaliveMs;
    this.#writtenMs = nowMs;
  }

  /** Records a write of requests. Returns whether the next deadline may have become earlier. */
  onRequestsWritten(nowMs: number): boolean {
    this.#sentMs = nowMs;
    if (!this.isLeader) return false;
    const isFirst = this.#askedMs === NEVER;
    if (isFirst || this.#askedMs <= this.receivedMs) this.#askedMs = nowMs;
    return isFirst;
  }

  /** Returns when to call `poll`. Received bytes only postpone it, so they need no timer. */
  nextDueMs(): number {
    const firstMs = Math.min(this.#deadMs(), this.#pingMs(), this.#earlyPingMs(), this.#scoutMs());
    this.#dueMs = Math.max(firstMs, this.#graceUntilMs);
    return this.#dueMs;
  }

  /**
   * Returns what is due. `awaitsReply` says whether any request is unanswered, and `stalledMs` is
   * the total time in which the client couldn't run.
   */
  poll(nowMs: number, awaitsReply: boolean, stalledMs: number): SilenceAction {
    const lateMs = Math.max(nowMs - this.#dueMs, stalledMs - this.#stalledMs);
    this.#stalledMs = stalledMs;
    this.wasPunctual = lateMs <= PUNCTUAL_MS;
    const isDead = this.#deadMs() <= nowMs;
    if (isDead || this.#scoutMs() <= nowMs) {
      if (this.#allowForStall(lateMs, nowMs)) return "wait";
      this.isScouting = true;
      return isDead ? "dead" : "scout";
    }
    const isEarly = this.#earlyPingMs() <= nowMs;
    const pings = this.#pingMs() <= nowMs || (isEarly && awaitsReply);
    if (pings || isEarly) this.#askedMs = NEVER;
    if (pings) this.pingedMs = this.#sentMs = nowMs;
    return pings ? "ping" : "wait";
  }

  /** Allows for a timer so late that the client was stopped, with bytes perhaps unread. */
  #allowForStall(lateMs: number, nowMs: number): boolean {
    if (lateMs <= this.#earlyMs || this.#graceGivenForMs === this.receivedMs) return false;
    this.#graceGivenForMs = this.receivedMs;
    this.#graceUntilMs = nowMs + this.#earlyMs;
    return true;
  }

  /** With a shorter limit, a release that the server did execute could be reported as a loss. */
  #isOverdue(nowMs: number): boolean {
    return nowMs - this.#writtenMs >= SILENCE_KEEPALIVES * this.keepaliveMs;
  }

  #deadMs(): number {
    return this.receivedMs + SILENCE_KEEPALIVES * this.keepaliveMs;
  }

  #pingMs(): number {
    if (this.pingedMs !== NEVER) return NEVER;
    return Math.min(this.receivedMs, this.#sentMs) + this.keepaliveMs;
  }

  #earlyPingMs(): number {
    if (this.pingedMs !== NEVER) return NEVER;
    return Math.max(this.#askedMs, this.receivedMs) + this.#earlyMs;
  }

  #scoutMs(): number {
    if (this.isScouting || !this.isLeader || this.receivedMs === this.reconnectedMs) return NEVER;
    return Math.max(this.pingedMs, this.receivedMs) + this.keepaliveMs / CLIENT_SCOUT_DIVISOR;
  }
}
