using System;
using System.Collections.Generic;

namespace Ticketing
{
    /// <summary>The state of a key, as returned by <see cref="ITicketingClient.InspectAsync"/>.</summary>
    public sealed class Inspection
    {
        internal Inspection(IReadOnlyList<Holder> holders, long holderCount, long waiterCount, uint pausedMs)
        {
            Holders = holders;
            HolderCount = holderCount;
            WaiterCount = waiterCount;
            PausedFor = TimeSpan.FromMilliseconds(pausedMs);
        }

        /// <summary>The oldest holders, at most 16, in the order of their tokens.</summary>
        public IReadOnlyList<Holder> Holders { get; }

        /// <summary>The number of holders, including those that <see cref="Holders"/> leaves out.</summary>
        public long HolderCount { get; }

        /// <summary>The number of requests that wait for the key.</summary>
        public long WaiterCount { get; }

        /// <summary>How long the server will still grant nothing after a restart or restore. Usually
        /// zero.</summary>
        public TimeSpan PausedFor { get; }
    }

    /// <summary>One holder of a key.</summary>
    public sealed class Holder
    {
        internal Holder(ulong token, int limit, uint remainingMs, string label)
        {
            Token = token;
            Limit = limit == ConstantsGen.HolderLimitShared ? (int?)null : limit;
            Remaining = TimeSpan.FromMilliseconds(remainingMs);
            Label = label;
        }

        /// <summary>The fencing token of the holder's ticket.</summary>
#if NET
        [System.Text.Json.Serialization.JsonNumberHandling(System.Text.Json.Serialization.JsonNumberHandling.WriteAsString)]
#endif
        public ulong Token { get; }

        /// <summary>How many holders the ticket tolerates: 1 if it is exclusive, or null for a reader.</summary>
        public int? Limit { get; }

        /// <summary>Whether the holder is a reader.</summary>
        public bool Shared => Limit == null;

        /// <summary>The time that was left on the lease when the server replied.</summary>
        public TimeSpan Remaining { get; }

        /// <summary>The label of the holder's client, usually <c>name;language/version</c>. Empty while that
        /// client is disconnected.</summary>
        public string Label { get; }

        /// <summary>The <see cref="ClientOptions.Name"/> of the holder's client: the label up to its last
        /// semicolon.</summary>
        public string Name => Label.Contains(';') ? Label.Substring(0, Label.LastIndexOf(';')) : Label;
    }
}
