package io.github.ticketingproject.core;

import static io.github.ticketingproject.core.Core.NS_PER_MS;

/** Explains why a ticket's lease ran out. Only messages depend on the answer. */
final class ExpiryCause {
    static final String LATE_GRANT = "its lease had ended when the client read the grant";

    /** A healthy program can be this late, so such delays don't count. */
    private static final long JITTER_NS = 100 * NS_PER_MS;

    private ExpiryCause() {}

    /** Returns the cause for a ticket that is still marked as held. */
    static String of(HeldTicket ticket, long nowNs) {
        if (!ticket.autoExtend && ticket.extending == null) {
            return ticket.wasRenewedUntilUnreachable
                    ? "automatic renewal had stopped, because the program kept no reference to the ticket"
                    : "its lease ended, and automatic renewal (autoExtend) is off";
        }
        // Two pauses of half a lease lose a ticket, and make its deadlines a sixth of it late.
        long lateNs = ticket.lateNs + overdueNs(ticket, nowNs);
        if (ticket.autoExtend && !ticket.wasOffline && lateNs * 6 >= ticket.leaseMs * NS_PER_MS) {
            long tenths = lateNs / (100 * NS_PER_MS);
            String late = tenths / 10 + "." + tenths % 10 + " s late";
            return "the client ran at least "
                    + late
                    + ", because the program was blocked or paused";
        }
        return "no renewal was confirmed in time";
    }

    /** Returns how long the ticket's deadline has been waiting, or 0 if that is mere jitter. */
    static long overdueNs(HeldTicket ticket, long nowNs) {
        long dueNs = ticket.expiresNs;
        if (ticket.extending == null) {
            dueNs = Math.min(dueNs, ticket.extendNs);
        }
        return nowNs - dueNs > JITTER_NS ? nowNs - dueNs : 0;
    }
}
