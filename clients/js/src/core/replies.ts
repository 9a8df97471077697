/** Applies each server reply to the request or ticket that it refers to. */

import {
  AuthError,
  HeldError,
  InvalidArgumentError,
  type LostReason,
  NotHeldError,
  OverloadedError,
  ProtocolError,
  type TicketingError,
  WaitTimeoutError,
} from "../errors.js";
import type { Inspection } from "../inspection.js";
import {
  DROP_LEASE_OVER,
  DROP_OPERATOR,
  DROP_OTHER_CLIENT,
  ERROR_BAD_FRAME,
  ERROR_FORBIDDEN,
  ERROR_LEASE_TOO_LONG,
  ERROR_NOT_SERVING,
  ERROR_UPGRADE_PENDING,
  ERRORS,
  OP_CANCEL,
  OP_EXTEND,
  OP_HELLO,
  OP_INSPECT,
  OP_PING,
  OP_RELEASE,
  REPLY_CANCELLED,
  REPLY_DROPPED,
  REPLY_ERROR,
  REPLY_EXTENDED,
  REPLY_GRANTED,
  REPLY_HOLDERS,
  REPLY_NOT_HELD,
  REPLY_OVERLOADED,
  REPLY_PING,
  REPLY_RELEASED,
  REPLY_TIMED_OUT,
  WAIT_MS_TRY,
} from "../wire/constants_gen.js";
import type { Reply } from "../wire/frames.js";
import { Malformed } from "../wire/frames.js";
import { parseHolders } from "../wire/holders.js";
import { sanitised } from "./arguments.js";
import type { Effects } from "./effects.js";
import { isAcquire, type Request, type RequestTable } from "./requests.js";
import { nameOf, type TicketTable } from "./tickets.js";

const DROP_REASONS: ReadonlyMap<number, LostReason> = new Map([
  [DROP_LEASE_OVER, "lease_over"],
  [DROP_OPERATOR, "operator"],
  [DROP_OTHER_CLIENT, "other_client"],
]);

/** Returns the reason that a dropped frame gives. Throws Malformed if the code is unknown. */
export function dropReason(code: number): LostReason {
  const reason = DROP_REASONS.get(code);
  if (reason === undefined) throw new Malformed("body", `reason ${code} is unknown`);
  return reason;
}

const isRelease = (op: number) => op === OP_RELEASE;
const isExtend = (op: number) => op === OP_EXTEND;
const isReleaseOrExtend = (op: number) => op === OP_RELEASE || op === OP_EXTEND;
const isCancel = (op: number) => op === OP_CANCEL;
const isPing = (op: number) => op === OP_PING;
const isInspect = (op: number) => op === OP_INSPECT;
const isAny = (op: number) => op !== OP_HELLO;

/** Matches replies to requests. Throws Malformed for an unexpected reply. */
export class ReplyHandlers {
  constructor(
    private readonly requests: RequestTable,
    private readonly tickets: TicketTable,
    private readonly effects: Effects,
  ) {}

  /** Handles one reply. Returns true if the client must switch to another connection. */
  read(reply: Reply, nowMs: number): boolean {
    switch (reply.op) {
      case REPLY_GRANTED:
        this.#granted(reply, nowMs);
        return false;
      case REPLY_RELEASED:
        this.#released(reply, nowMs);
        return false;
      case REPLY_TIMED_OUT:
        this.#timedOut(reply, nowMs);
        return false;
      case REPLY_OVERLOADED:
        this.#overloaded(reply);
        return false;
      case REPLY_NOT_HELD:
        this.#notHeld(reply, nowMs);
        return false;
      case REPLY_EXTENDED:
        this.#extended(reply, nowMs);
        return false;
      case REPLY_CANCELLED:
        this.#cancelled(reply, nowMs);
        return false;
      case REPLY_DROPPED:
        this.#dropped(reply, nowMs);
        return false;
      case REPLY_PING:
        this.requests.settle(this.requests.takePending(reply.requestId, isPing), undefined);
        return false;
      case REPLY_HOLDERS:
        this.#holders(reply);
        return false;
      case REPLY_ERROR:
        return this.#error(reply, nowMs);
      default:
        throw new Malformed(
          "state",
          `unexpected frame ${String.fromCharCode(reply.op)} after the handshake`,
        );
    }
  }

  #granted(reply: Reply, nowMs: number): void {
    if (reply.token === 0n || this.tickets.held.has(reply.token)) {
      throw new Malformed("body", `token ${reply.token} is not valid for a new ticket`);
    }
    const request = this.requests.takePending(reply.requestId, isAcquire);
    this.requests.link.service.granted(reply.token, request.sendCount);
    // If the request was abandoned, a cancel request is already on its way and will release the
    // ticket.
    if (request.settled) return;
    if (request.isCancelled) this.#endWait(request, nowMs, { byServer: false });
    else this.tickets.granted(request, reply.token, reply.value, nowMs);
  }

  #timedOut(reply: Reply, nowMs: number): void {
    const request = this.requests.takePending(reply.requestId, isAcquire);
    if (request.settled) return;
    const keys = nameOf(request);
    if (request.waitMs === WAIT_MS_TRY) {
      const text = `${keys} is not available: it has a holder, a waiter is ahead, or grants are paused`;
      this.requests.settle(request, undefined, new HeldError(text));
      return;
    }
    this.#endWait(request, nowMs, { byServer: true });
  }

  #endWait(request: Request, nowMs: number, { byServer }: { byServer: boolean }): void {
    const waitedMs = nowMs - request.calledMs;
    this.effects.notify({ kind: "timed_out", keys: request.shownKeys, waitedMs });
    const text = `the wait for ${nameOf(request)} ended after ${request.waitMs} ms`;
    const error = new WaitTimeoutError(byServer ? text : `${text}: no server answered in time`);
    error.endedByServer = byServer;
    this.requests.settle(request, undefined, error);
  }

  #overloaded(reply: Reply): void {
    const request = this.requests.takePending(reply.requestId, isAcquire);
    const text = `the server has no room for ${nameOf(request)} now`;
    this.requests.settle(request, undefined, new OverloadedError(text));
  }

  #released(reply: Reply, nowMs: number): void {
    const request = this.requests.takePending(reply.requestId, isRelease);
    if (request.ticket) this.tickets.onReleaseReply(request.ticket, request, true, nowMs);
  }

  #notHeld(reply: Reply, nowMs: number): void {
    const request = this.requests.takePending(reply.requestId, isReleaseOrExtend);
    if (request.purpose === "adopt") {
      const text = `no ticket with token ${request.token} holds ${nameOf(request)}`;
      this.requests.settle(request, undefined, new NotHeldError(text));
    } else if (request.ticket && request.op === OP_RELEASE) {
      this.tickets.onReleaseReply(request.ticket, request, false, nowMs);
    } else if (request.ticket) {
      this.tickets.extending.onNotHeld(request.ticket, request, nowMs);
    }
  }

  #extended(reply: Reply, nowMs: number): void {
    const request = this.requests.takePending(reply.requestId, isExtend);
    if (request.purpose === "adopt") {
      if (!request.settled) this.tickets.extending.adopted(request, reply.value, nowMs);
    } else if (request.ticket) {
      this.tickets.extending.onExtended(request.ticket, request, reply.value, nowMs);
    }
  }

  #cancelled(reply: Reply, nowMs: number): void {
    const request = this.requests.takePending(reply.requestId, isCancel);
    const acquire = this.requests.pending.get(request.acquireId);
    if (acquire === undefined) return;
    this.requests.remove(acquire);
    if (!acquire.settled) this.#endWait(acquire, nowMs, { byServer: true });
  }

  #dropped(reply: Reply, nowMs: number): void {
    this.tickets.dropped(reply.token, dropReason(reply.value), nowMs);
  }

  #holders(reply: Reply): void {
    const inspection: Inspection = {
      holders: parseHolders(reply.tail),
      holderCount: reply.holders,
      waiterCount: reply.waiters,
      pausedForMs: reply.value,
    };
    this.requests.settle(this.requests.takePending(reply.requestId, isInspect), inspection);
  }

  #error(reply: Reply, nowMs: number): boolean {
    const { requestId, value: code } = reply;
    if (code === ERROR_NOT_SERVING) {
      this.requests.match(requestId, isAny); // It had no effect and is resent.
      return true;
    }
    const message = `${ERRORS.get(code)?.name}: ${sanitised(reply.tail)}`;
    const error = errorAboutRequest(code, message);
    if (error === undefined) {
      throw new Malformed("body", `${ERRORS.get(code)?.name} about request ${requestId}`);
    }
    const request = this.requests.takePending(requestId, isAny);
    const { ticket } = request;
    if (request.op === OP_RELEASE && ticket) {
      if (!request.settled) this.tickets.completeRelease(ticket, request, error, nowMs);
    } else if (request.op === OP_EXTEND && ticket) {
      if (code === ERROR_FORBIDDEN && request.purpose !== "caller" && !ticket.isRefusalLogged) {
        ticket.isRefusalLogged = true;
        this.effects.log("warn", `could not renew the ticket for ${nameOf(ticket)}: ${message}`);
      }
      this.tickets.extending.onFailed(ticket, request, error, nowMs);
    } else {
      this.requests.settle(request, undefined, error);
    }
    return code === ERROR_BAD_FRAME;
  }
}

function errorAboutRequest(code: number, message: string): TicketingError | undefined {
  switch (code) {
    case ERROR_BAD_FRAME:
      return new ProtocolError(message);
    case ERROR_LEASE_TOO_LONG:
    case ERROR_UPGRADE_PENDING:
      return new InvalidArgumentError(message);
    case ERROR_FORBIDDEN:
      return new AuthError(message);
    default:
      return undefined;
  }
}
