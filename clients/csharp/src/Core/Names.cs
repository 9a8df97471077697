using System;
using System.Collections.Generic;
using System.Linq;
using static Ticketing.ConstantsGen;

namespace Ticketing.Core
{
    /// <summary>Remembers the addresses of host names, so that a failover doesn't need the name server.</summary>
    /// <remarks>It runs at most one look-up for each name. Its alarm starts the look-ups in the background.</remarks>
    internal sealed class Names : Alarm
    {
        private readonly ClientCore core;
        private readonly string[] listed;
        private readonly Dictionary<string, Name> known = new Dictionary<string, Name>();
        private bool wasSlow;

        /// <summary>Whether the next refresh includes the names that have an answer.</summary>
        private bool refreshesAll;

        internal Names(ClientCore core)
        {
            this.core = core;
            listed = core.Settings.Endpoints.Where(one => one.LiteralAddress == null).Select(one => one.Host).ToArray();
        }

        /// <summary>Whether kept addresses may be used. Only a cluster's fingerprint can vouch for them.</summary>
        internal bool IsTrusted { get; set; }

        /// <summary>Whether a round has failed since the client last lost its connection.</summary>
        internal bool HasRoundFailed { get; set; }

        /// <summary>How long an attempt waits for a look-up.</summary>
        internal int LimitMs => IsTrusted ? ClientResolveFreshMs : ClientResolveTimeoutMs;

        // Look-ups.

        /// <summary>Starts a look-up unless one is running, and returns until when to wait for it.</summary>
        internal long LookUp(string host, long nowNs)
        {
            var name = Of(host);
            if (name.BeganNs == Deadlines.Never)
            {
                core.Emit(new Resolve(host)); // If this runs out of memory, no look-up may count as running.
                (name.BeganNs, name.IsFresh) = (nowNs, false);
            }
            return Math.Max(nowNs, (IsTrusted ? name.BeganNs : nowNs) + LimitMs * Time.NsPerMs);
        }

        /// <summary>Records that an attempt has stopped waiting for its look-up.</summary>
        internal void Skip(Endpoint endpoint) => Of(endpoint.Host).Skipped = endpoint;

        /// <summary>Records the end of a look-up, however late. A failed one has no addresses.</summary>
        /// <returns>The endpoint of the attempt that skipped the look-up, if there is one and the look-up has a new
        /// address.</returns>
        internal Endpoint? Ended(string host, IReadOnlyList<string> addresses, long nowNs)
        {
            var name = Of(host);
            var (skipped, previous) = (name.Skipped, name.Answer);
            wasSlow |= nowNs - name.BeganNs > ClientRefreshFirstMs * Time.NsPerMs;
            (name.BeganNs, name.Skipped, name.HasEnded) = (Deadlines.Never, null, true);
            name.IsFresh = addresses.Count > 0;
            if (name.IsFresh)
                name.Answer = addresses;
            return skipped != null && addresses.Except(previous).Any() ? skipped : null;
        }

        /// <summary>Returns whether a skipped look-up may still answer in time, so that no round has failed.</summary>
        /// <remarks>Only each name's first look-up counts, or a slow name server would hide an outage for ever.</remarks>
        internal bool AwaitsAnswer(long nowNs) => known.Values.Any(name =>
            name.Skipped != null && !name.HasEnded && nowNs - name.BeganNs < ClientResolveTimeoutMs * Time.NsPerMs);

        // Kept addresses.

        /// <summary>Returns a name's last answer, which is empty if it has had none.</summary>
        internal IReadOnlyList<string> Answer(string host) => Of(host).Answer;

        /// <summary>Returns whether a place has an address that its name's latest look-up didn't give.</summary>
        internal bool IsKept(Place place)
        {
            if (place.Address == null)
                return false;
            var name = Of(place.Endpoint.Host);
            return !(name.IsFresh && name.Answer.Contains(place.Address));
        }

        // The connection, and look-ups in the background.

        /// <summary>Records that a server has accepted the client.</summary>
        internal void Served(Welcome welcome, long nowNs)
        {
            IsTrusted = welcome.Role == RoleLeader;
            foreach (var name in known.Values)
                name.Skipped = null;
            if (!IsTrusted)
                core.Deadlines.Clear(this);
            else if (listed.Length > 0 && !IsSet)
                ScheduleRefresh(ofAll: wasSlow, nowNs);
        }

        /// <summary>Records that the connection to that server has ended.</summary>
        internal void Lost()
        {
            HasRoundFailed = false;
            foreach (var name in known.Values)
                name.HasEnded = false;
        }

        /// <summary>Looks up the URL's names in the background. This is what the timer does.</summary>
        internal void Refresh(long nowNs)
        {
            foreach (var host in listed)
            {
                if (refreshesAll || Answer(host).Count == 0)
                    LookUp(host, nowNs);
            }
            ScheduleRefresh(ofAll: true, nowNs);
        }

        private void ScheduleRefresh(bool ofAll, long nowNs)
        {
            refreshesAll = ofAll;
            core.Deadlines.Set(this, nowNs + (ofAll ? ClientRefreshMs : ClientRefreshFirstMs) * Time.NsPerMs);
        }

        private Name Of(string host) => known.TryGetValue(host, out var name) ? name : known[host] = new Name();

        /// <summary>What the client knows about one host name.</summary>
        private sealed class Name
        {
            /// <summary>The addresses from the last look-up that succeeded.</summary>
            internal IReadOnlyList<string> Answer { get; set; } = Array.Empty<string>();

            /// <summary>Whether <see cref="Answer"/> is from the latest look-up, and no other is running.</summary>
            internal bool IsFresh { get; set; }

            /// <summary>When the running look-up began.</summary>
            internal long BeganNs { get; set; } = Deadlines.Never;

            /// <summary>The endpoint whose attempt stopped waiting for the running look-up.</summary>
            internal Endpoint? Skipped { get; set; }

            /// <summary>Whether a look-up has ended since the client last lost its connection.</summary>
            internal bool HasEnded { get; set; }
        }
    }
}
