using System;
using System.Collections.Generic;

namespace Ticketing.Core
{
    // The part of the link that waits for look-ups, and decides when to try kept addresses.
    internal sealed partial class Link
    {
        /// <summary>Tries the addresses of the host name, one after the other.</summary>
        internal LinkEvent? Resolved(string host, IReadOnlyList<string> addresses, long nowNs)
        {
            var skipped = EndLookUp(host, addresses, nowNs);
            if (!Awaits(host))
                return skipped == null ? null : UseLateAnswer(skipped, addresses, nowNs);
            rounds.Resolved(Endpoint, addresses);
            return TryNext(nowNs);
        }

        /// <summary>Handles a failed look-up.</summary>
        /// <remarks>The name may be gone with its node, whose old address would be silent. So the other nodes get a
        /// round before the client tries that address.</remarks>
        internal LinkEvent? NotResolved(string host, Failure failure, long nowNs)
        {
            EndLookUp(host, Array.Empty<string>(), nowNs);
            if (!Awaits(host))
                return null;
            if (core.Names.IsTrusted && core.Names.HasRoundFailed)
                QueueKeptAddresses();
            return OnConnectionLost(failure, nowNs);
        }

        private bool Awaits(string host) => state == LinkState.Resolving && Endpoint.Host == host;

        private Endpoint? EndLookUp(string host, IReadOnlyList<string> addresses, long nowNs)
        {
            var skipped = core.Names.Ended(host, addresses, nowNs);
            if (scout?.Awaited == host)
                scout.TryNext(nowNs);
            return skipped;
        }

        /// <summary>Ends an attempt whose look-up takes too long. The look-up goes on.</summary>
        private LinkEvent? StopAwaiting(long nowNs)
        {
            var reason = $"the name \"{Endpoint.Host}\" did not resolve within {core.Names.LimitMs} ms";
            if (!core.Names.IsTrusted)
                return TimedOut(reason, nowNs);
            core.Names.Skip(Endpoint);
            QueueKeptAddresses();
            return DropConnection(reason, nowNs);
        }

        private void QueueKeptAddresses()
        {
            Service.HasGuessed = true;
            rounds.Resolved(Endpoint, core.Names.Answer(Endpoint.Host));
        }

        /// <summary>Tries a name's new addresses next, although the attempt that asked for them is over.</summary>
        private LinkEvent? UseLateAnswer(Endpoint endpoint, IReadOnlyList<string> addresses, long nowNs)
        {
            if (state == LinkState.BackingOff || state == LinkState.Pausing)
            {
                rounds.Begin();
                rounds.Resolved(endpoint, addresses);
                return TryNext(nowNs);
            }
            rounds.Resolved(endpoint, addresses);
            return state == LinkState.Connecting && core.Names.IsKept(rounds.Current)
                ? DropConnection("a look-up has found newer addresses", nowNs) : null;
        }
    }
}
