using System;

namespace Ticketing
{
    /// <summary>The kind of failure that a <see cref="TicketingException"/> reports. The kinds are the same
    /// in all Ticketing clients.</summary>
    public enum ErrorKind
    {
        /// <summary>The wait timed out before the key was granted. Nothing was acquired.</summary>
        Timeout,

        /// <summary>The key is not available, and the caller chose not to wait. This counts as a
        /// timeout.</summary>
        Held,

        /// <summary>The client's secret does not match the server's, or may not use the key.</summary>
        Auth,

        /// <summary>The client or the server rejected an argument, or the call needs a cluster's upgrade to be
        /// complete.</summary>
        InvalidArgument,

        /// <summary>The server has reached a limit. Try again later.</summary>
        Overloaded,

        /// <summary>The ticket was already released or handed over, or the ticket being adopted does not
        /// exist.</summary>
        NotHeld,

        /// <summary>The ticket was lost before its holder released it. Someone else may now hold the
        /// key.</summary>
        Lost,

        /// <summary>The client is closed.</summary>
        Closed,

        /// <summary>The server reported a protocol violation, which indicates a bug in the client or the
        /// server.</summary>
        Protocol,

        /// <summary>No server could be reached, or none answered in time.</summary>
        Connection,
    }

    /// <summary>The reason the client considers a ticket lost.</summary>
    public enum LostReason
    {
        /// <summary>The server reported that the lease had expired.</summary>
        LeaseOver,

        /// <summary>An operator released the ticket.</summary>
        Operator,

        /// <summary>Another client used the ticket's token to release it.</summary>
        OtherClient,

        /// <summary>The server reported that it no longer has the ticket.</summary>
        NotHeld,

        /// <summary>The lease expired according to the client's own clock, before the server reported the
        /// expiry.</summary>
        Expired,

        /// <summary>This client was replaced by a newer client with the same id.</summary>
        TakenOver,

        /// <summary>The client was closed while the ticket was still held.</summary>
        Closed,
    }

    /// <summary>The exception thrown when a call fails for any reason other than cancellation.</summary>
    /// <remarks>
    /// Catch it with a filter: <c>catch (TicketingException e) when (e.Kind == ErrorKind.Lost)</c>. The
    /// cause, such as a <see cref="System.Net.Sockets.SocketException"/>, is the inner exception.
    /// </remarks>
    public sealed class TicketingException : Exception
    {
        /// <summary>Creates an exception. This is useful for simulating failures in your own tests.</summary>
        public TicketingException(ErrorKind kind, string message, Exception? innerException = null)
            : this(kind, message, null, innerException)
        {
        }

        internal TicketingException(ErrorKind kind, string message, LostReason? reason, Exception? innerException,
                                    bool endedByServer = false)
            : base(message, innerException)
        {
            Kind = kind;
            LostReason = reason;
            EndedByServer = endedByServer || kind == ErrorKind.Held;
        }

        /// <summary>The kind of failure.</summary>
        public ErrorKind Kind { get; }

        /// <summary>Why the ticket was lost, if <see cref="Kind"/> is <see cref="ErrorKind.Lost"/>.</summary>
        public LostReason? LostReason { get; }

        /// <summary>Whether the key could not be acquired in time. True for <see cref="ErrorKind.Timeout"/>
        /// and <see cref="ErrorKind.Held"/>.</summary>
        public bool IsTimeout => Kind == ErrorKind.Timeout || Kind == ErrorKind.Held;

        /// <summary>Whether a server ended the wait, because the key was held or grants were paused.</summary>
        /// <remarks>It is always true for <see cref="ErrorKind.Held"/>. For <see cref="ErrorKind.Timeout"/>, false
        /// means that no server answered in time, so nothing is known about the key. It is false for all other
        /// kinds.</remarks>
        public bool EndedByServer { get; }
    }
}
