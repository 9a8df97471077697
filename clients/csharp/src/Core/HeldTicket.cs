using System.Collections.Generic;
using System.Threading;

namespace Ticketing.Core
{
    /// <summary>The lifecycle state of a ticket.</summary>
    internal enum TicketState
    {
        /// <summary>The ticket was granted after a long wait. Before returning it to the caller, the client
        /// sends an extend request to check how much time is left on the lease.</summary>
        Confirming,
        Held,
        Releasing,
        Released,
        Lost,
        HandedOver,
    }

    /// <summary>The core's record of a granted lock. The program accesses it through a <see
    /// cref="Ticketing.Ticket"/>.</summary>
    internal sealed class HeldTicket : Alarm
    {
        internal HeldTicket(ulong token, IReadOnlyList<LockKey> keys, IReadOnlyList<LockKey> shownKeys)
        {
            Token = token;
            Keys = keys;
            ShownKeys = shownKeys;
        }

        internal ulong Token { get; }
        internal IReadOnlyList<LockKey> Keys { get; }
        internal IReadOnlyList<LockKey> ShownKeys { get; }
        internal uint LeaseMs { get; set; }
        internal bool AutoExtend { get; set; }
        internal ulong AcquireId { get; set; }

        /// <summary>The acquire request whose caller is still waiting for this ticket.</summary>
        internal Request? Acquire { get; set; }

        internal long GrantedNs { get; set; }
        internal long ExpiresNs { get; set; }
        internal TicketState State { get; set; }
        internal LostReason? LostReason { get; set; }

        /// <summary>Why the lease ran out, or null if it hasn't.</summary>
        internal string? ExpiryCause { get; set; }

        /// <summary>How late the renewals since the last confirmed one were sent, in all.</summary>
        internal long LateNs { get; set; }

        /// <summary>True if a round of connection attempts has failed since the last confirmed renewal.</summary>
        internal bool WasOffline { get; set; }

        /// <summary>True if automatic renewal is off only because the program dropped the ticket.</summary>
        internal bool WasRenewedUntilUnreachable { get; set; }

        /// <summary>The time of the next automatic renewal.</summary>
        internal long ExtendNs { get; set; } = Deadlines.Never;

        /// <summary>The in-flight extend request. There is at most one.</summary>
        internal Request? Extending { get; set; }

        /// <summary>Extend requests queued behind the one in flight.</summary>
        internal Queue<Request> Deferred { get; } = new Queue<Request>();

        /// <summary>True if no more requests will be sent for this ticket, either because the client has shut
        /// down or because the server reported that the ticket is gone.</summary>
        internal bool IsGoneOnServer { get; set; }

        /// <summary>True once a forbidden renewal has been logged, so that retries stay quiet.</summary>
        internal bool IsRefusalLogged { get; set; }

        internal Request? Release { get; set; }
        internal List<ICall> ReleaseCalls { get; } = new List<ICall>();
        internal Failure? ReleaseFailure { get; set; }

        /// <summary>The cancellation tokens to cancel if the ticket is lost. Each entry keeps the program's
        /// ticket from being garbage-collected, because the program might keep only the token.</summary>
        internal List<(CancellationTokenSource Source, Ticket Ticket)> Listeners { get; } =
            new List<(CancellationTokenSource, Ticket)>();

        /// <summary>Returns the error explaining why the ticket was lost, or null if it has not been
        /// lost.</summary>
        internal Failure? KnownLoss() => State == TicketState.Lost ? Lost() : null;

        internal Failure Lost()
        {
            var reason = LostReason ?? Ticketing.LostReason.Expired;
            var text = $"the ticket for {Arguments.Quoted(ShownKeys)} with token {Token} is lost ({Arguments.Word(reason)})";
            if (ExpiryCause != null && (reason == Ticketing.LostReason.Expired || reason == Ticketing.LostReason.LeaseOver))
                text += $": {ExpiryCause}";
            return new Failure(ErrorKind.Lost, text, null, reason);
        }

        internal Failure NotHeld(string state) =>
            new Failure(ErrorKind.NotHeld, $"the ticket for {Arguments.Quoted(ShownKeys)} {state}");
    }
}
