/** Keeps request and ticket deadlines in one heap, so that the driver needs only one timer. */

/** A deadline that is never reached. */
export const NEVER = Number.POSITIVE_INFINITY;

/** The driver sleeps right up to a deadline that is closer, so a stall may hide this much. */
const LAST_SLEEP_MS = 125;

// The maximum time that the driver sleeps. A longer timer could fire too late, because Node's
// timers pause while the machine is suspended. Node also limits timer delays to 2^31 - 1 ms.
const LONGEST_SLEEP_MS = 1000;

/**
 * Returns how long the driver sleeps if the next deadline is `leftMs` away.
 *
 * A stall shows only from the time at which the timer should fire. Waking halfway to a timeout
 * therefore leaves the server at least half of its remaining time after any stall.
 */
export function sleepMsBefore(leftMs: number): number {
  return Math.round(leftMs) < LAST_SLEEP_MS ? leftMs : Math.min(leftMs / 2, LONGEST_SLEEP_MS);
}

/** An object with a deadline, which may be `NEVER`. */
export interface Timed {
  dueMs: number;
  /** Called when a stall has moved the object's timeout by `ms`. */
  postponed?(ms: number): void;
}

interface Entry {
  readonly dueMs: number;
  /** For a timeout, the total of all stalls when it was set. `NEVER` for any other deadline. */
  readonly stalledMs: number;
  readonly order: number;
  readonly timed: Timed;
}

/**
 * A heap of deadlines with lazy deletion. When an object's `dueMs` changes, its old entry stays in
 * the heap but is ignored.
 */
export class Deadlines {
  /** The total time in which the client couldn't run. */
  stalledMs = 0;
  #heap: Entry[] = [];
  #pushed = 0;
  #live = 0;

  /** Sets the deadline of `timed`, replacing any previous one. `NEVER` clears it. */
  set(timed: Timed, dueMs: number): void {
    this.#push(timed, dueMs, NEVER);
  }

  /** Like `set`, for a deadline that waits for the server. Every later stall postpones it. */
  setTimeout(timed: Timed, dueMs: number): void {
    this.#push(timed, dueMs, this.stalledMs);
  }

  #push(timed: Timed, dueMs: number, stalledMs: number): void {
    if (timed.dueMs !== NEVER) this.#live -= 1;
    timed.dueMs = dueMs;
    if (dueMs === NEVER) return;
    this.#live += 1;
    this.#pushed += 1;
    this.#heap.push({ dueMs, stalledMs, order: this.#pushed, timed });
    this.#siftUp(this.#heap.length - 1);
    if (this.#heap.length > 4 * this.#live + 256) this.#dropStaleEntries();
  }

  /** The earliest deadline, or `NEVER`. */
  next(): number {
    const heap = this.#heap;
    while (heap.length > 0 && heap[0].timed.dueMs !== heap[0].dueMs) this.#pop();
    return heap.length > 0 ? heap[0].dueMs : NEVER;
  }

  /**
   * Removes and returns the object with the earliest deadline, provided that the deadline is at or
   * before `nowMs`.
   */
  popDue(nowMs: number): Timed | undefined {
    while (this.next() <= nowMs && this.#heap.length > 0) {
      const { timed, dueMs, stalledMs } = this.#pop();
      this.set(timed, NEVER);
      if (stalledMs >= this.stalledMs) return timed;
      const lostMs = this.stalledMs - stalledMs;
      // A timeout that is over even so waits a little longer, so that the socket is read. That wait
      // is not postponed again, or it would never end in a program that is always busy.
      const readMs = nowMs + Math.min(Math.ceil(lostMs), LAST_SLEEP_MS);
      if (dueMs + lostMs > readMs) this.setTimeout(timed, dueMs + lostMs);
      else this.set(timed, readMs);
      timed.postponed?.(lostMs);
    }
    return undefined;
  }

  /**
   * Removes stale entries. Otherwise they would pile up, because each could stay in the heap for
   * the full length of a lease.
   */
  #dropStaleEntries(): void {
    const newest = new Map<Timed, Entry>();
    for (const entry of this.#heap) {
      if (entry.timed.dueMs === entry.dueMs) newest.set(entry.timed, entry);
    }
    this.#heap = [...newest.values()].sort((one, other) => (isEarlier(one, other) ? -1 : 1));
  }

  #pop(): Entry {
    const heap = this.#heap;
    const top = heap[0];
    const last = heap.pop() as Entry;
    if (heap.length > 0) {
      heap[0] = last;
      this.#siftDown();
    }
    return top;
  }

  #siftUp(from: number): void {
    const heap = this.#heap;
    const entry = heap[from];
    let at = from;
    while (at > 0) {
      const parent = (at - 1) >> 1;
      if (!isEarlier(entry, heap[parent])) break;
      heap[at] = heap[parent];
      at = parent;
    }
    heap[at] = entry;
  }

  #siftDown(): void {
    const heap = this.#heap;
    const entry = heap[0];
    let at = 0;
    for (;;) {
      let child = 2 * at + 1;
      if (child >= heap.length) break;
      if (child + 1 < heap.length && isEarlier(heap[child + 1], heap[child])) child += 1;
      if (!isEarlier(heap[child], entry)) break;
      heap[at] = heap[child];
      at = child;
    }
    heap[at] = entry;
  }
}

function isEarlier(one: Entry, other: Entry): boolean {
  return one.dueMs < other.dueMs || (one.dueMs === other.dueMs && one.order < other.order);
}
