using System;

namespace Ticketing
{
    /// <summary>Options for acquiring a key. Unset properties use the client's defaults.</summary>
    public class AcquireOptions
    {
        /// <summary>How soon the key is free after the program dies or is cut off. Rounded up to a whole
        /// millisecond. Default: 30 seconds.</summary>
        /// <remarks>The lease limits how long you hold the key only if <see cref="AutoExtend"/> is false.</remarks>
        public TimeSpan? Lease { get; set; }

        /// <summary>How long to wait for the key, rounded up to a whole millisecond. If zero, the call does
        /// not wait.</summary>
        /// <remarks>By default, or with <see cref="System.Threading.Timeout.InfiniteTimeSpan"/>, the call waits
        /// indefinitely.</remarks>
        public TimeSpan? WaitTimeout { get; set; }

        /// <summary>Whether to wait indefinitely, even if the client has a default timeout.</summary>
        public bool WaitForever { get; set; }

        /// <summary>Whether the client renews the lease for as long as the program has the ticket. Default:
        /// true.</summary>
        /// <remarks>If false, the ticket is lost when its lease ends, unless you call <see
        /// cref="Ticket.ExtendAsync"/>.</remarks>
        public bool? AutoExtend { get; set; }

        /// <summary>How many holders the key may have, including this one: 1 to 65,534. Default: 1.</summary>
        /// <remarks>If holders disagree, the smallest limit applies. Sets and <see cref="ClientOptions.Defaults"/>
        /// can't have a limit.</remarks>
        public int? Limit { get; set; }

        /// <summary>Whether to acquire the key as a reader, which tolerates any number of other holders. A plain
        /// acquire is the writer.</summary>
        /// <remarks>Can't be combined with <see cref="Limit"/>, a set or <see cref="ClientOptions.Defaults"/>.</remarks>
        public bool Shared { get; set; }

        internal bool HasSharing => Limit != null || Shared;

        internal AcquireOptions Copy() => (AcquireOptions)MemberwiseClone();
    }
}
