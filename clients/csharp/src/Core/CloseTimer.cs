using System;

namespace Ticketing.Core
{
    /// <summary>Counts the time of a close in short ticks, because only a late timer shows a stall.</summary>
    internal sealed class CloseTimer
    {
        private const long TimeoutNs = ConstantsGen.ClientCloseTimeoutMs * Time.NsPerMs;
        private const long TotalNs = 5 * TimeoutNs;
        private const long TickNs = 50 * Time.NsPerMs;

        private long calledNs;
        private long dueNs;
        private long endNs;

        /// <summary>The first doesn't count, because it may have begun before the call.</summary>
        internal int FailedRounds { get; set; }

        internal void Start(long nowNs)
        {
            calledNs = dueNs = nowNs;
            endNs = nowNs + TimeoutNs;
        }

        /// <summary>Returns when to tick again, or null if the time is up.</summary>
        internal long? Tick(long nowNs)
        {
            var lateNs = nowNs - dueNs;
            var limitNs = calledNs + TotalNs;
            if (dueNs < calledNs + TimeoutNs)
                endNs += lateNs; // Even past the limit, or one long stall would leave keys held.
            else if (FailedRounds < 2 && endNs < limitNs)
                endNs = Math.Min(endNs + lateNs, limitNs);
            dueNs = Math.Min(nowNs + TickNs, endNs);
            return nowNs < endNs ? dueNs : (long?)null;
        }
    }
}
