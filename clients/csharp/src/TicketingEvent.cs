using System;
using System.Collections.Generic;

namespace Ticketing
{
    /// <summary>Identifies the type of a <see cref="TicketingEvent"/>.</summary>
    public enum EventKind
    {
        /// <summary>An acquire request was granted.</summary>
        Granted,

        /// <summary>An acquire request timed out.</summary>
        TimedOut,

        /// <summary>A ticket was released.</summary>
        Released,

        /// <summary>A lease was extended.</summary>
        Extended,

        /// <summary>A ticket was lost.</summary>
        Lost,

        /// <summary>The client is connected to an authenticated server that is ready for requests.</summary>
        Connected,

        /// <summary>The connection ended. The client reconnects unless it has been closed.</summary>
        Disconnected,
    }

    /// <summary>A client event, passed to <see cref="ClientOptions.OnEvent"/>.</summary>
    public sealed class TicketingEvent
    {
        internal TicketingEvent(EventKind kind, IReadOnlyList<LockKey>? keys = null, ulong token = 0, long durationNs = 0)
        {
            Kind = kind;
            Keys = keys ?? Array.Empty<LockKey>();
            Token = token;
            Duration = TimeSpan.FromTicks(durationNs / 100);
        }

        /// <summary>The event type.</summary>
        public EventKind Kind { get; }

        /// <summary>The affected keys, without the client's prefix. Empty for connection events.</summary>
        public IReadOnlyList<LockKey> Keys { get; }

        /// <summary>The fencing token, if the event relates to a ticket.</summary>
#if NET
        [System.Text.Json.Serialization.JsonNumberHandling(System.Text.Json.Serialization.JsonNumberHandling.WriteAsString)]
#endif
        public ulong Token { get; }

        /// <summary>The duration associated with the event. For a "granted" or "timed out" event, this is how
        /// long the call waited. For a "released" event, it is how long the ticket was held. For an
        /// "extended" event, it is the time left on the lease.</summary>
        public TimeSpan Duration { get; }

        /// <summary>Why the ticket was lost.</summary>
        public LostReason? LostReason { get; internal set; }

        /// <summary>For a "connected" or "disconnected" event, the server's address.</summary>
        public string? Address { get; internal set; }

        /// <summary>For a "disconnected" event, the reason the connection was closed.</summary>
        public string? Reason { get; internal set; }

        /// <summary>Returns the kind, and the keys and token or the address. <c>ILogger</c> shows an event this way.</summary>
        public override string ToString() =>
            $"{Kind} {Address ?? Core.Arguments.Quoted(Keys)}{(Token == 0 ? "" : $" with token {Token}")}";
    }
}
