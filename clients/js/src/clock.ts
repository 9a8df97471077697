/** The client's monotonic clock. If possible, it keeps running while the machine is suspended. */

import { uptime } from "node:os";
// Fake timers replace the global `performance`, but leases run on the server's real time.
import { performance } from "node:perf_hooks";

const CHECK_EACH_MS = 250;
const NOTICEABLE_MS = 1000;
/** If reading both clocks takes longer than this, the process has stalled between them. */
const READING_MS_MAX = 100;
const READINGS_MAX = 3;

/**
 * Combines two clocks. One is precise, but may stop while the machine is suspended. The other keeps
 * running, but is coarse or expensive to read.
 */
export class SleepAwareClock {
  #sleptMs = 0;
  /** The precise clock's reading at the latest comparison. */
  #checkedMs = 0;
  readonly #aheadMs: number;

  constructor(
    private readonly fineMs: () => number,
    private readonly coarseMs: () => number,
  ) {
    this.#aheadMs = this.#compare();
  }

  /** Milliseconds since an arbitrary point in the past. The value never decreases. */
  nowMs(): number {
    const fineMs = this.fineMs();
    if (fineMs - this.#checkedMs < CHECK_EACH_MS) return fineMs + this.#sleptMs;
    const sleptMs = this.#compare() - this.#aheadMs;
    // Ignore small differences between the clocks, which may be caused by the coarse clock's
    // resolution or by a clock adjustment.
    if (sleptMs > this.#sleptMs + NOTICEABLE_MS) this.#sleptMs = sleptMs;
    return this.#checkedMs + this.#sleptMs;
  }

  /** Returns how far the coarse clock is ahead. A stall would look like sleep, so it reads again. */
  #compare(): number {
    for (let readings = 1; ; readings += 1) {
      const beforeMs = this.fineMs();
      const coarseMs = this.coarseMs();
      this.#checkedMs = this.fineMs();
      const hasStalled = this.#checkedMs - beforeMs > READING_MS_MAX;
      if (!hasStalled || readings === READINGS_MAX) return coarseMs - this.#checkedMs;
    }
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
