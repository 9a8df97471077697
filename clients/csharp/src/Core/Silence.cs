using System;
using static Ticketing.ConstantsGen;
using static Ticketing.Core.Deadlines;

namespace Ticketing.Core
{
    /// <summary>What the link must do about a connection on which nothing arrives.</summary>
    internal enum SilenceAction
    {
        Wait,
        Ping,
        Scout,
        Dead,
    }

    /// <summary>Watches one connection, from its welcome onwards. A time that does not apply is <see
    /// cref="Never"/>.</summary>
    internal sealed class Silence
    {
        private readonly long keepaliveNs;
        private readonly long earlyNs;
        private readonly bool isLeader;
        private long sentNs;

        /// <summary>When a leader was sent the first request after it last spoke. A ping clears it.</summary>
        private long askedNs = Never;

        private long dueNs;
        private long graceUntilNs;

        /// <summary>The beginning of the silence in which a late timer was last allowed for.</summary>
        private long graceSilenceStartNs = Never;

        internal Silence(long keepaliveNs, bool isLeader, long nowNs)
        {
            this.keepaliveNs = keepaliveNs;
            this.isLeader = isLeader;
            earlyNs = keepaliveNs / ClientEarlyPingDivisor;
            ReceivedNs = sentNs = nowNs;
        }

        internal long ReceivedNs { get; set; }

        /// <summary>When the unanswered keep-alive ping was queued.</summary>
        internal long PingedNs { get; set; } = Never;

        internal bool IsScouting { get; set; }

        private long DeadNs => ReceivedNs + SilenceKeepalives * keepaliveNs;

        private long PingNs => PingedNs != Never ? Never : Math.Min(ReceivedNs, sentNs) + keepaliveNs;

        private long EarlyPingNs => PingedNs != Never || askedNs == Never ? Never : Math.Max(askedNs, ReceivedNs) + earlyNs;

        /// <summary>The time of the welcome, if the client was served before. Scouts then wait for a first reply.</summary>
        internal long ReconnectedNs { get; set; } = Never;

        private long ScoutNs => PingedNs == Never || IsScouting || !isLeader || ReceivedNs == ReconnectedNs
            ? Never : Math.Max(PingedNs, ReceivedNs) + keepaliveNs / ClientScoutDivisor;

        /// <summary>Records a write. Returns whether the next deadline may have become earlier.</summary>
        internal bool OnWrite(long nowNs)
        {
            sentNs = nowNs;
            var isFirst = isLeader && askedNs == Never;
            if (isFirst || askedNs <= ReceivedNs)
                askedNs = nowNs;
            return isFirst;
        }

        /// <summary>Returns when to call <see cref="Poll"/>. Received bytes only postpone that, so they need no
        /// timer.</summary>
        internal long NextDueNs() =>
            dueNs = Math.Max(Math.Min(Math.Min(DeadNs, PingNs), Math.Min(EarlyPingNs, ScoutNs)), graceUntilNs);

        /// <summary>Returns what is due, given whether any request is unanswered.</summary>
        internal SilenceAction Poll(long nowNs, bool awaitsReply)
        {
            var isDead = DeadNs <= nowNs;
            if (isDead || ScoutNs <= nowNs)
            {
                if (AllowForStall(nowNs))
                    return SilenceAction.Wait;
                IsScouting = true;
                return isDead ? SilenceAction.Dead : SilenceAction.Scout;
            }
            var isEarly = EarlyPingNs <= nowNs;
            if (PingNs <= nowNs || (isEarly && awaitsReply))
            {
                PingedNs = sentNs = nowNs;
                askedNs = Never;
                return SilenceAction.Ping;
            }
            if (isEarly)
                askedNs = Never;
            return SilenceAction.Wait;
        }

        /// <summary>Allows for a timer so late that the client was stopped, with bytes perhaps unread.</summary>
        private bool AllowForStall(long nowNs) => isLeader && nowNs - dueNs > earlyNs && GrantGraceOnce(nowNs);

        /// <summary>Leaves time to read before any server is declared dead after a stall.</summary>
        internal void Stalled(long nowNs)
        {
            if (DeadNs <= nowNs)
                GrantGraceOnce(nowNs);
        }

        private bool GrantGraceOnce(long nowNs)
        {
            if (graceSilenceStartNs == ReceivedNs)
                return false;
            graceSilenceStartNs = ReceivedNs;
            graceUntilNs = nowNs + earlyNs;
            return true;
        }
    }
}
