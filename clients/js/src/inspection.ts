/** The result of `inspect`. */

/** A key's holders and waiters at the moment when the server answered. */
export interface Inspection {
  /** The oldest 16 holders at most, in token order. */
  readonly holders: readonly Holder[];
  /** The number of all holders. */
  readonly holderCount: number;
  /** The number of requests that wait for the key. */
  readonly waiterCount: number;
  /** How long the server will still grant nothing after a restart or restore. */
  readonly pausedForMs: number;
}

/** One ticket in an `Inspection`. `JSON.stringify` writes its token as a string. */
export interface Holder {
  /** The ticket's fencing token. */
  readonly token: bigint;
  /** How many holders the ticket tolerates: 1 if it is exclusive, and undefined if `shared`. */
  readonly limit: number | undefined;
  /** Whether the ticket is a reader's. */
  readonly shared: boolean;
  /** The time left on the lease. */
  readonly remainingMs: number;
  /** The label of the holder's client. It is empty while that client is disconnected. */
  readonly label: string;
  /** The label without its language and version, as set with the `name` option. */
  readonly name: string;
}
