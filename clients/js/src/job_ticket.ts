/** Limits a scheduled job's time without giving its key away. */

import { inspect } from "node:util";
import { monotonicMs } from "./clock.js";
import { visible } from "./core/arguments.js";
import type { LostReason } from "./errors.js";
import type { Key } from "./events.js";
import type { SignalOptions, TicketLike } from "./interfaces.js";
import { NO_CLONE, summaryOf } from "./ticket.js";

/** A longer timer would fire at once. */
const TIMER_MS_MAX = 2 ** 31 - 1;

/**
 * A job's view of a renewed ticket. The job's time is up when a fixed lease would end, and `extend`
 * postpones that. The signal then aborts, but the key stays held.
 */
export class JobTicket implements TicketLike {
  protected readonly noClone = NO_CLONE;
  readonly #ticket: TicketLike;
  readonly #onOverdue: (reason: Error) => void;
  readonly #stop = new AbortController();
  #deadlineMs = Number.NEGATIVE_INFINITY;
  #timer: NodeJS.Timeout | undefined;
  #isTimed = true;

  /** Starts the job's time. `onOverdue` is called if it is up before the job ends. */
  constructor(ticket: TicketLike, onOverdue: (reason: Error) => void) {
    this.#ticket = ticket;
    this.#onOverdue = onOverdue;
    const { signal } = ticket;
    const onLoss = () => {
      this.stopTiming();
      this.#stop.abort(signal.reason);
    };
    if (signal.aborted) onLoss();
    else signal.addEventListener("abort", onLoss);
    this.#allow(ticket.remainingMs);
  }

  /** Records that the job can't become overdue any more. */
  stopTiming(): void {
    this.#isTimed = false;
    clearTimeout(this.#timer);
  }

  get key(): Key {
    return this.#ticket.key;
  }

  get keys(): readonly Key[] {
    return this.#ticket.keys;
  }

  get token(): bigint {
    return this.#ticket.token;
  }

  get leaseMs(): number {
    return this.#ticket.leaseMs;
  }

  get expiresAtMs(): number {
    return Math.min(this.#ticket.expiresAtMs, this.#deadlineMs);
  }

  get remainingMs(): number {
    if (this.signal.aborted) return 0;
    return Math.max(0, Math.min(this.#ticket.remainingMs, this.#deadlineMs - monotonicMs()));
  }

  get isLost(): boolean {
    return this.#ticket.isLost;
  }

  get lostReason(): LostReason | undefined {
    return this.#ticket.lostReason;
  }

  get signal(): AbortSignal {
    return this.#stop.signal;
  }

  async release(options?: SignalOptions): Promise<void> {
    this.stopTiming();
    await this.#ticket.release(options);
  }

  async extend(leaseMs: number = this.leaseMs, options?: SignalOptions): Promise<void> {
    this.signal.throwIfAborted();
    await this.#ticket.extend(leaseMs, options);
    this.signal.throwIfAborted();
    this.#allow(leaseMs);
  }

  handOver(): string {
    this.stopTiming();
    return this.#ticket.handOver();
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.stopTiming();
    await this.#ticket[Symbol.asyncDispose]();
  }

  toJSON(): ReturnType<typeof summaryOf> {
    return summaryOf(this);
  }

  toString(): string {
    return `${this.#ticket}`;
  }

  [inspect.custom](): TicketLike {
    return this.#ticket;
  }

  /** Gives the job at least this long from now. */
  #allow(ms: number): void {
    const deadlineMs = monotonicMs() + ms;
    if (deadlineMs <= this.#deadlineMs) return;
    this.#deadlineMs = deadlineMs;
    if (this.#isTimed) this.#setTimer(ms);
  }

  #setTimer(ms: number): void {
    clearTimeout(this.#timer);
    const stepMs = Math.min(ms, TIMER_MS_MAX);
    const onTime = () => (ms > stepMs ? this.#setTimer(ms - stepMs) : this.#abortOverdue());
    this.#timer = setTimeout(onTime, stepMs);
    // A held ticket doesn't keep the process alive. Deno's timers and some fake ones are numbers.
    this.#timer.unref?.();
  }

  #abortOverdue(): void {
    this.stopTiming();
    const reason = new DOMException(
      `the job ${visible(String(this.key))} has outlasted its leaseMs`,
      "TimeoutError",
    );
    this.#stop.abort(reason);
    this.#onOverdue(reason);
  }
}
