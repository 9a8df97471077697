/** The client's monotonic clock. If possible, it keeps running while the machine is suspended. */

import { uptime } from "node:os";
// Fake timers replace the global `performance`, but leases run on the server's real time.
import { performance } from "node:perf_hooks";

const CHECK_EACH_MS = 250;
const NOTICEABLE_MS = 1000;

/**
 * Combines two clocks. One is precise, but may stop while the machine is suspended. The other keeps
 * running, but is coarse or expensive to read.
 */
export class SleepAwareClock {
  #sleptMs = 0;
  #checkedMs: number;
  readonly #aheadMs: number;

  constructor(
    private readonly fineMs: () => number,
    private readonly coarseMs: () => number,
  ) {
    this.#checkedMs = fineMs();
    this.#aheadMs = coarseMs() - this.#checkedMs;
  }

  /** Milliseconds since an arbitrary point in the past. The value never decreases. */
  nowMs(): number {
    const fineMs = this.fineMs();
    if (fineMs - this.#checkedMs >= CHECK_EACH_MS) {
      this.#checkedMs = fineMs;
      const sleptMs = this.coarseMs() - fineMs - this.#aheadMs;
      // Ignore small differences between the clocks, which may be caused by the coarse clock's
      // resolution or by a clock adjustment.
      if (sleptMs > this.#sleptMs + NOTICEABLE_MS) this.#sleptMs = sleptMs;
    }
    return fineMs + this.#sleptMs;
  }
}

const clock = new SleepAwareClock(
  () => performance.now(),
  () => uptime() * 1000,
);

/**
 * The current time in milliseconds, on the clock used for leases and `Ticket.expiresAtMs`.
 *
 * This clock includes any time that the machine spends suspended. After the machine resumes, the
 * clock catches up within a quarter of a second.
 */
export function monotonicMs(): number {
  return clock.nowMs();
}
