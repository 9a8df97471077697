using System;
using System.Linq;
using static Ticketing.ConstantsGen;

namespace Ticketing.Core
{
    /// <summary>Remembers which cluster or single server last served the client. The client stays with it, because two
    /// services don't exclude each other's holders.</summary>
    internal sealed class Service
    {
        private readonly ClientCore core;
        private byte[]? fingerprint;
        private bool mayMove;

        /// <summary>Since when the nodes of this service have known no leader.</summary>
        private long leaderlessNs = Deadlines.Never;

        private ulong highestToken;

        /// <summary>The highest token of all earlier connections.</summary>
        private ulong earlierToken;

        /// <summary>Whom this round has met.</summary>
        private (bool Other, bool Own, bool OwnLeader) met;

        internal Service(ClientCore core)
        {
            this.core = core;
            ExpectsCluster = core.Settings.Endpoints.Distinct().Count() > 1;
        }

        /// <summary>Whether the URL has several endpoints, which only a cluster can have.</summary>
        internal bool ExpectsCluster { get; }

        /// <summary>Whether this round relied on kept addresses, and so may have missed its own service.</summary>
        internal bool HasGuessed { get; set; }

        /// <summary>Records a welcome, and returns whether the client may use or follow its node.</summary>
        internal bool Admits(Welcome welcome, long nowNs)
        {
            if (IsOther(welcome))
            {
                met.Other = true;
                return mayMove;
            }
            met.Own = true;
            if (welcome.Role == RoleUnknown)
                leaderlessNs = Math.Min(leaderlessNs, nowNs);
            else
                HasLeader(welcome);
            return true;
        }

        /// <summary>Records that the node that sent this welcome leads, or has named a leader.</summary>
        internal void HasLeader(Welcome welcome)
        {
            if (!IsOther(welcome))
                (met.OwnLeader, mayMove, leaderlessNs) = (true, false, Deadlines.Never);
        }

        /// <summary>Records a failed round. Returns whether the client has just been allowed to move.</summary>
        internal bool OnRoundFailed(long nowNs)
        {
            var hasWaited = leaderlessNs <= nowNs - ClientMoveWaitMs * Time.NsPerMs;
            var couldMove = mayMove;
            mayMove = met.Other && !met.OwnLeader && (hasWaited || !met.Own) && !HasGuessed;
            (met, HasGuessed) = (default, false);
            return mayMove && !couldMove;
        }

        /// <summary>Records that a node serves the client, and warns if it may not be the one intended.</summary>
        internal void Served(Endpoint endpoint, Welcome welcome)
        {
            if (IsOther(welcome))
            {
                core.Warn($"{endpoint} belongs to another service than the one that served this client before; unless that " +
                          "one was restored, recovered or grown, a key can now have two holders, so check the URL");
            }
            (fingerprint, mayMove, leaderlessNs, earlierToken) = (welcome.Fingerprint, false, Deadlines.Never, highestToken);
            (met, HasGuessed) = (default, false);
        }

        /// <summary>Checks a new token. A resent request may get the token of an earlier grant.</summary>
        internal void Granted(ulong token, int sendCount)
        {
            if (token > highestToken)
            {
                highestToken = token;
            }
            else if (token < earlierToken && sendCount == 1)
            {
                core.Warn($"token {token} is lower than token {earlierToken} from an earlier connection, so fencing will " +
                          "reject it; check whether the URL leads to two services, or the server has lost its data");
                (highestToken, earlierToken) = (token, 0);
            }
        }

        private bool IsOther(Welcome welcome) => fingerprint != null && !fingerprint.SequenceEqual(welcome.Fingerprint);
    }
}
