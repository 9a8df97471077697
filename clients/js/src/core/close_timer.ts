/** Decides how long `close` waits for a server. */

import { CLIENT_CLOSE_TIMEOUT_MS } from "../wire/constants_gen.js";

const TOTAL_MS = 5 * CLIENT_CLOSE_TIMEOUT_MS;
export const TICK_MS = 50;
const LONG_STALL_MS = 500;
/** A program that always blocks needs this many turns to reconnect and send its releases. */
const LONG_STALLS_MAX = 4;

/** Counts the time of `close` in short ticks, because only a late timer shows a stall. */
export class CloseTimer {
  /** The first doesn't count, because it may have begun before the call. */
  failedRounds = 0;
  #longStalls = 0;
  #dueMs: number;
  #endMs: number;

  constructor(private readonly calledMs: number) {
    this.#dueMs = calledMs;
    this.#endMs = calledMs + CLIENT_CLOSE_TIMEOUT_MS;
  }

  /** Returns when to tick again, or undefined if the time is up. */
  tick(nowMs: number): number | undefined {
    if (this.#dueMs >= this.#endMs) return undefined;
    const lateMs = nowMs - this.#dueMs;
    const limitMs = this.calledMs + TOTAL_MS;
    const isAllowedFor = lateMs > LONG_STALL_MS && this.#longStalls < LONG_STALLS_MAX;
    if (isAllowedFor) this.#longStalls += 1;
    if (isAllowedFor || this.#dueMs < this.calledMs + CLIENT_CLOSE_TIMEOUT_MS) {
      this.#endMs += lateMs; // Even past the limit, or long stalls would leave keys held.
    } else if (this.failedRounds < 2 && this.#endMs < limitMs) {
      this.#endMs = Math.min(this.#endMs + lateMs, limitMs);
    }
    if (nowMs >= this.#endMs) return undefined;
    this.#dueMs = Math.min(nowMs + TICK_MS, this.#endMs);
    return this.#dueMs;
  }
}
