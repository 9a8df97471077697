using System;
using System.Buffers.Binary;
using System.Collections.Generic;
using System.Linq;
using System.Security.Cryptography;
using System.Text;
using Ticketing.Wire;
using static Ticketing.ConstantsGen;

namespace Ticketing.Core
{
    /// <summary>Computes the delay between rounds of connection attempts. The delay starts at 50 ms and
    /// doubles up to 1 s, with 50 % jitter.</summary>
    /// <remarks>The jitter is derived from the seed, so it is reproducible.</remarks>
    internal sealed class Backoff
    {
        private static readonly byte[] Context = Encoding.ASCII.GetBytes("back-off");

        private readonly byte[] seed;
        private ulong drawn;
        private int step;

        internal Backoff(byte[] seed) => this.seed = seed;

        /// <summary>Makes the next round of connection attempts start immediately.</summary>
        internal void Reset() => step = 0;

        /// <summary>Makes the next round of connection attempts start after the minimum delay.</summary>
        internal void Shorten() => step = 1;

        internal long NextNs()
        {
            if (step++ == 0)
                return 0;
            var baseMs = Math.Min(ClientBackoffMsMin << Math.Min(step - 2, 16), ClientBackoffMsMax);
            var number = new byte[8];
            BinaryPrimitives.WriteUInt64BigEndian(number, ++drawn);
            using var hash = SHA256.Create();
            var sum = hash.ComputeHash(Bytes.Join(seed, Context, number));
            var part = BinaryPrimitives.ReadUInt32BigEndian(sum) / 4294967296.0; // 0 to 1
            return (long)(baseMs * Time.NsPerMs * (1 + ClientBackoffJitterPercent / 100.0 * (2 * part - 1)));
        }
    }

    /// <summary>An endpoint, or one of the addresses that its host name resolves to.</summary>
    internal readonly struct Place : IEquatable<Place>
    {
        internal Place(Endpoint endpoint, string? address = null)
        {
            Endpoint = endpoint;
            Address = address;
        }

        internal Endpoint Endpoint { get; }
        internal string? Address { get; }

        public bool Equals(Place other) => Equals(Endpoint, other.Endpoint) && Address == other.Address;

        public override bool Equals(object? obj) => obj is Place other && Equals(other);

        public override int GetHashCode() => HashCode.Combine(Endpoint, Address);
    }

    /// <summary>Chooses the next place to try. The last known leader comes first, followed by the configured
    /// endpoints. If a connection was just lost, its endpoint and its address are tried last.</summary>
    internal sealed class Rounds
    {
        private readonly IReadOnlyList<Endpoint> endpoints;
        private readonly List<(Place Place, Failure Failure)> failures = new List<(Place, Failure)>();
        private readonly HashSet<Place> tried = new HashSet<Place>();

        /// <summary>The places that have timed out since the last ordinary round began.</summary>
        private readonly HashSet<Place> silent = new HashSet<Place>();

        private readonly LinkedList<Place> queue = new LinkedList<Place>();
        private Endpoint? leader;
        private Endpoint? namedBy;
        private bool hasRetried;
        private int extraRounds;

        internal Rounds(IReadOnlyList<Endpoint> endpoints) => this.endpoints = endpoints;

        internal Place Current { get; private set; } = new Place(new Endpoint("nowhere", 0));

        /// <summary>Whether there are several endpoints, or the current one has further addresses. If so, the
        /// client uses a shorter connect timeout.</summary>
        internal bool HasOthers => endpoints.Count > 1 ||
            queue.Any(place => place.Address != null && place.Endpoint.Equals(Current.Endpoint) && !tried.Contains(place));

        /// <summary>The place whose connection was most recently lost.</summary>
        internal Place Lost { get; set; }

        /// <summary>Whether any server, leader or not, has completed the handshake since the last ordinary round
        /// began.</summary>
        internal bool IsWelcomed { get; set; }

        /// <summary>Whether a follower has answered in this round.</summary>
        internal bool HasMetFollower { get; set; }

        /// <summary>Begins an ordinary round.</summary>
        internal void Begin()
        {
            extraRounds = 0;
            IsWelcomed = false;
            silent.Clear();
            Fill();
        }

        /// <summary>Begins an extra round, and returns true, if a follower has earned one. Behind a load
        /// balancer, the same endpoint may lead to the leader next time.</summary>
        internal bool BeginExtra()
        {
            if (!HasMetFollower || extraRounds == ClientExtraRoundsMax || WouldSkipListedLeader())
                return false;
            extraRounds++;
            Fill();
            return true;
        }

        /// <summary>Whether a follower named another endpoint of the URL, which has timed out.</summary>
        private bool WouldSkipListedLeader() =>
            leader != null && !leader.Equals(namedBy) && endpoints.Contains(leader) &&
            silent.Any(place => place.Endpoint.Equals(leader));

        private void Fill()
        {
            failures.RemoveAll(one => !silent.Contains(one.Place));
            tried.Clear();
            tried.UnionWith(silent);
            queue.Clear();
            HasMetFollower = hasRetried = false;
            if (leader != null)
                queue.AddLast(new Place(leader));
            foreach (var endpoint in endpoints.OrderBy(endpoint => endpoint.Equals(Lost.Endpoint))) // False comes first.
                queue.AddLast(new Place(endpoint));
        }

        /// <summary>Moves to the next place. Returns false if this round has tried them all.</summary>
        internal bool MoveNext()
        {
            while (queue.First != null)
            {
                var next = queue.First.Value;
                queue.RemoveFirst();
                if (tried.Add(next))
                {
                    Current = next;
                    return true;
                }
            }
            return false;
        }

        /// <summary>Makes the addresses of an endpoint's host name the next places to try.</summary>
        internal void Resolved(Endpoint endpoint, IEnumerable<string> addresses)
        {
            // The lost connection may have had another endpoint, if a node had named its address.
            var lostAddress = Lost.Address ?? Lost.Endpoint?.LiteralAddress;
            foreach (var address in addresses.OrderBy(address => address == lostAddress).Reverse())
                queue.AddFirst(new Place(endpoint, address));
        }

        /// <summary>Records why the attempt at the current place failed, replacing an earlier failure there.</summary>
        internal void Failed(Failure failure)
        {
            failures.RemoveAll(one => one.Place.Equals(Current));
            failures.Add((Current, failure));
        }

        /// <summary>Makes the attempt that has just failed once more.</summary>
        internal void Repeat()
        {
            tried.Remove(Current);
            queue.AddFirst(Current);
        }

        internal void TimedOut() => silent.Add(Current);

        /// <summary>Records which node a server reported as the leader, so that the client tries that node
        /// next. The leader is null if the server does not know of one.</summary>
        internal void LeaderNamed(Endpoint? named, Endpoint by)
        {
            leader = named;
            namedBy = by;
            if (named != null)
                queue.AddFirst(new Place(named));
        }

        /// <summary>Allows the client to retry an endpoint after it receives new information about the
        /// leader.</summary>
        /// <remarks>Only one retry is allowed per pass through the endpoint list. Otherwise, two nodes could
        /// redirect the client to each other forever.</remarks>
        internal void TryAgain(Endpoint? endpoint)
        {
            if (endpoint == null || hasRetried)
                return;
            hasRetried = true;
            tried.RemoveWhere(place => place.Endpoint.Equals(endpoint));
        }

        /// <summary>Stops treating a node as the leader after it has refused to serve requests.</summary>
        internal void DoesNotLead(Endpoint endpoint)
        {
            if (endpoint.Equals(leader))
                leader = null;
        }

        /// <summary>Returns the error to report when all endpoints have failed. It lists each endpoint and
        /// why it failed.</summary>
        internal Failure Result()
        {
            var text = string.Join("; ", failures.Select(Describe).Distinct().DefaultIfEmpty("no endpoint was left to try"));
            var causes = failures.Where(one => one.Failure.Cause != null).Select(one => one.Failure.Cause!).ToArray();
            var cause = causes.Length > 1 ? new AggregateException(causes) : causes.FirstOrDefault();
            if (!IsWelcomed && failures.Any(one => one.Failure.Kind == ErrorKind.Auth))
                return new Failure(ErrorKind.Auth, $"no server accepted this client: {text}", cause);
            return new Failure(ErrorKind.Connection, $"no server could be reached: {text}", cause);
        }

        private string Describe((Place Place, Failure Failure) one)
        {
            var endpoint = one.Place.Endpoint;
            var differs = failures.Any(other => other.Place.Endpoint.Equals(endpoint) && other.Failure.Text != one.Failure.Text);
            var at = differs && one.Place.Address != null ? $" at {one.Place.Address}" : "";
            var text = $"{endpoint}{at}: {one.Failure.Text}";
            if (!endpoint.Equals(leader) || endpoints.Contains(endpoint))
                return text;
            return $"{text} ({namedBy} named it as the leader; if it can't be reached, check the " +
                   "--advertise setting of that server)";
        }
    }
}
