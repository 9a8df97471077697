using System;
using System.Diagnostics;
using System.Threading;

namespace Ticketing.Core
{
    /// <summary>Describes why a call failed. Used to create a separate exception for each caller.</summary>
    internal sealed class Failure
    {
        internal Failure(ErrorKind kind, string text, Exception? cause = null, LostReason? reason = null)
        {
            Kind = kind;
            Text = text;
            Cause = cause;
            Reason = reason;
        }

        internal ErrorKind Kind { get; }
        internal string Text { get; }
        internal Exception? Cause { get; }
        internal LostReason? Reason { get; }
        internal bool EndedByServer { get; set; }

        internal static TicketingException Invalid(string text, Exception? cause = null) =>
            new Failure(ErrorKind.InvalidArgument, text, cause).ToException();

        internal TicketingException ToException() => new TicketingException(Kind, Text, Reason, Cause, EndedByServer);
    }

    /// <summary>An action that the core asks the driver to perform. Effects are executed in order.</summary>
    internal abstract class Effect
    {
    }

    /// <summary>Asks the driver to deliver a call's result to the caller.</summary>
    internal sealed class Settled : Effect
    {
        internal Settled(ICall call, HeldTicket? ticket, Failure? failure)
        {
            Call = call;
            Ticket = ticket;
            Failure = failure;
        }

        internal ICall Call { get; }
        internal HeldTicket? Ticket { get; }
        internal Failure? Failure { get; }
    }

    /// <summary>Asks the driver to open a connection. The serial number identifies the connection when the
    /// driver reports back to the core.</summary>
    internal sealed class ConnectTo : Effect
    {
        internal ConnectTo(ulong serial, Endpoint endpoint, string address)
        {
            Serial = serial;
            Endpoint = endpoint;
            Address = address;
        }

        internal ulong Serial { get; }
        internal Endpoint Endpoint { get; }

        /// <summary>The IP address to connect to. Empty for a Unix socket.</summary>
        internal string Address { get; }

        /// <summary>Whether the connection is a scout's, which is open beside the client's own.</summary>
        internal bool IsScout { get; set; }
    }

    /// <summary>Asks the driver to write to the scout's connection. All other bytes come from <see
    /// cref="ClientCore.WriteOutput"/>.</summary>
    internal sealed class SendHello : Effect
    {
        internal SendHello(byte[] frame) => Frame = frame;

        internal byte[] Frame { get; }
    }

    /// <summary>Asks the driver to look up a host name, and to report the result once, however late.</summary>
    internal sealed class Resolve : Effect
    {
        internal Resolve(string host) => Host = host;

        internal string Host { get; }
    }

    /// <summary>Asks the driver to abort the connection or connection attempt with the given serial number,
    /// discarding any unsent data.</summary>
    internal sealed class Disconnect : Effect
    {
        internal Disconnect(ulong serial) => Serial = serial;

        internal ulong Serial { get; }
    }

    /// <summary>Asks the driver to cancel a cancellation token, because its ticket is lost.</summary>
    internal sealed class TicketLost : Effect
    {
        internal TicketLost(CancellationTokenSource source) => Source = source;

        internal CancellationTokenSource Source { get; }
    }

    /// <summary>Asks the driver to call the program's event hook.</summary>
    internal sealed class Notify : Effect
    {
        internal Notify(TicketingEvent what) => Event = what;

        internal TicketingEvent Event { get; }
    }

    /// <summary>Asks the driver to log a message.</summary>
    internal sealed class LogLine : Effect
    {
        internal LogLine(TraceLevel level, string text)
        {
            Level = level;
            Text = text;
        }

        internal TraceLevel Level { get; }
        internal string Text { get; }
    }

    /// <summary>Tells the driver that the client has closed, so its timers, threads and sockets can be
    /// freed.</summary>
    internal sealed class CoreClosed : Effect
    {
    }
}
