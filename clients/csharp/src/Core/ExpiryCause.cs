using System;

namespace Ticketing.Core
{
    /// <summary>Explains why a ticket's lease ran out. Only messages depend on the answer.</summary>
    internal static class ExpiryCause
    {
        internal const string LateGrant = "its lease had ended when the client read the grant";

        /// <summary>A healthy program can be this late, so such delays don't count.</summary>
        private const long JitterNs = 100 * Time.NsPerMs;

        /// <summary>Returns the cause for a ticket that is still marked as held.</summary>
        internal static string Of(HeldTicket ticket, long nowNs)
        {
            if (!ticket.AutoExtend && ticket.Extending == null)
            {
                return ticket.WasRenewedUntilUnreachable
                    ? "automatic renewal had stopped, because the program kept no reference to the ticket"
                    : "its lease ended, and automatic renewal (AutoExtend) is off";
            }
            // Two pauses of half a lease lose a ticket, and make its deadlines a sixth of it late.
            var lateNs = ticket.LateNs + OverdueNs(ticket, nowNs);
            if (ticket.AutoExtend && !ticket.WasOffline && lateNs * 6 >= ticket.LeaseMs * Time.NsPerMs)
            {
                var tenths = lateNs / (Time.NsPerS / 10);
                return $"the client ran at least {tenths / 10}.{tenths % 10} s late, because the program was blocked or paused";
            }
            return "no renewal was confirmed in time";
        }

        /// <summary>Returns how long the ticket's deadline has been waiting, or 0 if that is mere jitter.</summary>
        internal static long OverdueNs(HeldTicket ticket, long nowNs)
        {
            var dueNs = ticket.Extending == null ? Math.Min(ticket.ExpiresNs, ticket.ExtendNs) : ticket.ExpiresNs;
            return nowNs - dueNs > JitterNs ? nowNs - dueNs : 0;
        }
    }
}
