/**
 * The client's error hierarchy. Each error has a `kind` that is the same in all Ticketing clients.
 *
 * Every error that the client throws deliberately is a `TicketingError`. A cancelled call rejects
 * with its AbortSignal's reason. Identify errors by class, `code` or `kind`, never by their
 * message. The underlying error, if any, is available as `cause`.
 */

/** The reason a ticket was lost before its holder released it. */
export type LostReason =
  /** The server reported that the lease expired. */
  | "lease_over"
  /** An operator released the ticket. */
  | "operator"
  /** Another client released the ticket using its token. */
  | "other_client"
  /** The server replied that it no longer has a record of the ticket. */
  | "not_held"
  /**
   * The lease expired according to the client's own clock (see `expiresAtMs`). The server had not
   * yet reported the ticket as lost.
   */
  | "expired"
  /** A newer client connected with the same client id and replaced this one. */
  | "taken_over"
  /** The client was closed while the ticket was still held. */
  | "closed";

/** A short name for the kind of error. All Ticketing clients use the same names. */
export type ErrorKind =
  | "timeout"
  | "held"
  | "auth"
  | "invalid_argument"
  | "overloaded"
  | "not_held"
  | "lost"
  | "closed"
  | "protocol"
  | "connection";

/** The base class for all of this client's errors. */
export abstract class TicketingError extends Error {
  /** A short name for the kind of error. All Ticketing clients use the same names. */
  abstract readonly kind: ErrorKind;

  /** `options.cause` is the underlying error, if any. */
  constructor(text: string, options?: { cause?: unknown }) {
    super(text, options?.cause === undefined ? undefined : options);
  }

  /** The kind as a Node-style error code, such as `TICKETING_LOST` for `lost`. */
  get code(): `TICKETING_${Uppercase<ErrorKind>}` {
    return `TICKETING_${this.kind.toUpperCase() as Uppercase<ErrorKind>}`;
  }

  override get name(): string {
    return this.constructor.name;
  }
}

/** The wait timed out before the key was granted. Nothing was acquired. */
export class WaitTimeoutError extends TicketingError {
  readonly kind: ErrorKind = "timeout";
  /**
   * True if a server ended the wait, because the key was held or grants were paused. False if no
   * server answered in time, so nothing is known about the key.
   */
  endedByServer = false;
}

/** The key is not available, and the caller chose not to wait (`waitTimeoutMs: 0`). */
export class HeldError extends WaitTimeoutError {
  override readonly kind = "held";
  override endedByServer = true;
}

/**
 * The client's secret does not match the server's, or the secret does not permit this operation.
 */
export class AuthError extends TicketingError {
  readonly kind = "auth";
}

/** The client rejected an argument, or the server rejected a lease as too long. */
export class InvalidArgumentError extends TicketingError {
  readonly kind = "invalid_argument";
}

/** The server has reached one of its limits and did not queue the request. Try again later. */
export class OverloadedError extends TicketingError {
  readonly kind = "overloaded";
}

/**
 * This client does not hold the ticket, because the ticket was released, was handed over or was
 * never acquired.
 */
export class NotHeldError extends TicketingError {
  readonly kind = "not_held";
}

/** A ticket was lost before its holder released it. Another client may now hold the key. */
export class LostError extends TicketingError {
  readonly kind = "lost";

  /** `reason` indicates how the client learned of the loss. */
  constructor(
    text: string,
    readonly reason: LostReason = "expired",
    options?: { cause?: unknown },
  ) {
    super(text, options);
  }
}

/**
 * A client or ticket method failed because the client was already closed, or was closed during the
 * call.
 */
export class ClosedError extends TicketingError {
  readonly kind = "closed";
}

/** The server reported a protocol violation. This indicates a bug in the client or the server. */
export class ProtocolError extends TicketingError {
  readonly kind = "protocol";
}

/** No server could be reached. The message lists each endpoint and why it failed. */
export class ConnectionFailedError extends TicketingError {
  readonly kind = "connection";
}

/** A `tryAcquire`, `extend`, `adopt` or `ping` call received no reply within `replyTimeoutMs`. */
export class ReplyTimeoutError extends ConnectionFailedError {}

// A minifier renames classes, but programs and logs rely on the `name` of an error.
for (const [value, type] of Object.entries({
  TicketingError,
  WaitTimeoutError,
  HeldError,
  AuthError,
  InvalidArgumentError,
  OverloadedError,
  NotHeldError,
  LostError,
  ClosedError,
  ProtocolError,
  ConnectionFailedError,
  ReplyTimeoutError,
})) {
  Object.defineProperty(type, "name", { value });
}
