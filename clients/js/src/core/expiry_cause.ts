/** Explains why a ticket's lease ran out. The result appears only in messages. */

import type { HeldTicket } from "./tickets.js";

/** A timer may be this late in a healthy program. */
const JITTER_MS = 100;
/** Two blocked steps of half a lease lose a ticket, and make its deadlines a sixth of it late. */
const LATE_DIVISOR = 6;

/** The cause for a ticket that expired before its caller got it. */
export const LATE_GRANT = "its lease had ended when the client read the grant";

/** Returns how long the ticket's deadline has been waiting, or 0 if that is mere jitter. */
export function overdueMs(ticket: HeldTicket, nowMs: number): number {
  const { expiresMs, extendMs, extending } = ticket;
  const waitedMs = nowMs - (extending === undefined ? Math.min(expiresMs, extendMs) : expiresMs);
  return waitedMs > JITTER_MS ? waitedMs : 0;
}

/** Says why the lease ran out. Call this while the ticket's state is still "held". */
export function expiryCause(ticket: HeldTicket, nowMs: number): string {
  if (!ticket.autoExtend && ticket.extending === undefined) {
    return ticket.isForgotten
      ? "automatic renewal had stopped, because the program kept no reference to the ticket"
      : "its lease ended, and automatic renewal (autoExtend) is off";
  }
  const lateMs = ticket.lateMs + overdueMs(ticket, nowMs);
  if (ticket.autoExtend && lateMs * LATE_DIVISOR >= ticket.leaseMs && !ticket.wasOffline) {
    const lateS = (Math.floor(lateMs / 100) / 10).toFixed(1);
    return `the client ran at least ${lateS} s late, because the program was blocked or paused`;
  }
  return "no renewal was confirmed in time";
}
