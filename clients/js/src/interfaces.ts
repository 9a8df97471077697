/** Interfaces that programs can depend on instead of the classes, so that tests can use fakes. */

import type { WaitTimeout } from "./core/arguments.js";
import type { LostReason } from "./errors.js";
import type { Key } from "./events.js";
import type { Inspection } from "./inspection.js";

/** The options common to all calls. */
export interface SignalOptions {
  /** A signal for cancelling the call. If it aborts, the call rejects with the signal's reason. */
  readonly signal?: AbortSignal | undefined;
}

/** The options for tryAcquire and adopt. */
export interface TryOptions extends SignalOptions {
  /**
   * The lease in milliseconds: how soon the key is free after the program dies or is cut off.
   * Defaults to the client's setting if there is one, and otherwise to 30,000.
   */
  readonly leaseMs?: number | undefined;
  /**
   * Whether to renew the lease for as long as the program has the ticket. Defaults to the client's
   * setting, or to true. With false, the lease is fixed, and only `extend` prolongs it.
   */
  readonly autoExtend?: boolean | undefined;
  /**
   * Makes the key a semaphore: the ticket tolerates this many holders (1 to 65,534), including
   * itself. If a key's holders have different limits, the smallest applies. Not for sets or `adopt`.
   */
  readonly limit?: number | undefined;
  /**
   * Acquires the key as a reader, which tolerates any number of holders but never overtakes a
   * waiting writer. A plain acquire is the writer. Not for sets or `adopt`, or with `limit`.
   */
  readonly shared?: boolean | undefined;
}

/** The options for acquire, acquireSet and withTicket. */
export interface AcquireOptions extends TryOptions {
  /**
   * How long to wait for the key, in milliseconds. Use 0 to fail immediately if the key is held, or
   * `"forever"` to wait indefinitely. Defaults to the client's setting. If neither is set, the call
   * waits indefinitely.
   */
  readonly waitTimeoutMs?: WaitTimeout | undefined;
}

/** The ticket interface. See `Ticket` for details of each member. */
export interface TicketLike extends AsyncDisposable {
  readonly key: Key;
  readonly keys: readonly Key[];
  readonly token: bigint;
  readonly leaseMs: number;
  readonly expiresAtMs: number;
  readonly remainingMs: number;
  readonly isLost: boolean;
  readonly lostReason: LostReason | undefined;
  readonly signal: AbortSignal;
  release(options?: SignalOptions): Promise<void>;
  extend(leaseMs?: number, options?: SignalOptions): Promise<void>;
  handOver(): string;
}

/** The client interface. See `Client` for details of each member. */
export interface ClientLike extends AsyncDisposable {
  withTicket<T>(
    key: Key | readonly Key[],
    body: (ticket: TicketLike) => T | PromiseLike<T>,
  ): Promise<T>;
  withTicket<T>(
    key: Key | readonly Key[],
    options: AcquireOptions,
    body: (ticket: TicketLike) => T | PromiseLike<T>,
  ): Promise<T>;
  acquire(key: Key, options?: AcquireOptions): Promise<TicketLike>;
  acquireSet(keys: Iterable<Key>, options?: AcquireOptions): Promise<TicketLike>;
  tryAcquire(key: Key, options?: TryOptions): Promise<TicketLike | null>;
  adopt(reference: string, options?: TryOptions): Promise<TicketLike>;
  ping(options?: SignalOptions): Promise<void>;
  close(): Promise<void>;
}

/** The part of a client that reports who holds a key. See `Client` for details. */
export interface Inspector {
  inspect(key: Key, options?: SignalOptions): Promise<Inspection>;
}
