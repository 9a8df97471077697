/**
 * Holds back a release until the client has read what arrived while it wasn't reading.
 *
 * A release that is written to a connection that has already ended counts as sent. Its resend would
 * then take `not_held` for success (REQ-RESEND-RELEASED), and hide the loss of the ticket.
 */

import { setImmediate } from "./timers.js";

// Node doesn't say when it last polled a socket, so any longer gap between reads may be a stall.
const GAP_MS = 10;
// Node polls between two turns, but not always before the first.
const TURNS_FOR_POLL = 2;
// Pings and renewals wait behind the release, so a busy program must not keep the gate shut.
const MOST_TURNS = 4;

export class ReleaseGate {
  #readMs = 0;
  /** Whether a read has followed a gap. The end of the connection may be behind its data. */
  #hasGap = false;
  #turnsLeft = 0;

  constructor(private readonly onOpen: () => void) {}

  /** Whether the output must wait. */
  get isShut(): boolean {
    return this.#turnsLeft > 0;
  }

  onRead(nowMs: number): void {
    if (this.isShut) this.#turnsLeft = TURNS_FOR_POLL;
    else this.#hasGap ||= nowMs - this.#readMs > GAP_MS;
    this.#readMs = nowMs;
  }

  /** Shuts the gate until a poll has found no data, unless the client has been reading all along. */
  onRelease(nowMs: number): void {
    if (!this.#hasGap && nowMs - this.#readMs <= GAP_MS) return;
    if (!this.isShut) setImmediate(this.#onTurn, 1);
    this.#turnsLeft = TURNS_FOR_POLL;
    this.#hasGap = false;
    this.#readMs = nowMs;
  }

  readonly #onTurn = (turn: number): void => {
    this.#turnsLeft = turn < MOST_TURNS ? this.#turnsLeft - 1 : 0;
    if (this.isShut) setImmediate(this.#onTurn, turn + 1);
    else this.onOpen();
  };
}
