using System;
using System.Collections.Generic;
using System.Diagnostics;
using System.Linq;
using static Ticketing.ConstantsGen;

namespace Ticketing.Core
{
    /// <summary>Tracks a client's tickets from the time they are granted until they are released or
    /// lost.</summary>
    internal sealed partial class Tickets
    {
        private readonly ClientCore core;

        /// <summary>The held tickets, indexed by token. Includes tickets whose lease the server has yet to
        /// confirm.</summary>
        private readonly Dictionary<ulong, HeldTicket> held = new Dictionary<ulong, HeldTicket>();

        private readonly ExpiredTickets expired = new ExpiredTickets();

        /// <summary>The tokens that held each key at <see cref="indexedNs"/>. Only the warning about a long wait
        /// needs them, so they are collected on demand.</summary>
        private ILookup<LockKey, ulong>? tokens;

        private long indexedNs;

        internal Tickets(ClientCore core) => this.core = core;

        internal bool IsEmpty => held.Count == 0;

        internal bool Has(ulong token) => held.ContainsKey(token);

        /// <summary>Returns whether one ticket has held the key since the given time or earlier.</summary>
        internal bool HasHeldSince(LockKey key, long sinceNs, long nowNs)
        {
            if (tokens == null || indexedNs <= sinceNs)
            {
                tokens = held.Values.SelectMany(ticket => ticket.Keys, (ticket, one) => (Key: one, ticket.Token))
                    .ToLookup(pair => pair.Key, pair => pair.Token);
                indexedNs = nowNs;
            }
            return tokens[key].Any(token => held.TryGetValue(token, out var ticket) && ticket.GrantedNs <= sinceNs);
        }

        /// <summary>Returns the held tickets in ascending token order.</summary>
        internal List<HeldTicket> InOrder() => held.Values.OrderBy(ticket => ticket.Token).ToList();

        // Ticket creation.

        /// <summary>Called when the server grants an acquire request and the caller is still waiting for the
        /// result.</summary>
        internal void Granted(Request request, ulong token, uint waitedMs, long nowNs)
        {
            var ticket = Add(token, request, nowNs);
            var leaseNs = ticket.LeaseMs * Time.NsPerMs;
            var waitedNs = waitedMs * Time.NsPerMs;
            var marginNs = MarginNs(waitedNs + leaseNs);
            if (marginNs * ClientLongWaitDivisor > leaseNs)
            {
                SendExtend(ticket, ticket.LeaseMs, Purpose.ForConfirming, nowNs);
                core.Deadlines.Set(request, request.TimeoutAtNs); // The caller is still waiting.
                return;
            }
            // A server with a fast clock overstates the wait, but the lease can't begin in the future.
            var beginNs = request.QueuedNs + waitedNs;
            ticket.ExpiresNs = Math.Min(beginNs - marginNs, nowNs - MarginNs(leaseNs)) + leaseNs;
            if (ticket.AutoExtend)
                ticket.ExtendNs = Math.Min(beginNs, nowNs) + leaseNs / ClientExtendDivisor;
            Deliver(ticket, request, nowNs);
        }

        /// <summary>Handles a successful reply to an adopt request. Adopt requests are sent as extend
        /// frames.</summary>
        internal void Adopted(Request request, uint leaseMs, long nowNs)
        {
            if (Has(request.Token))
            {
                var text = $"this client already holds the ticket with token {request.Token}";
                core.Requests.Fail(request, new Failure(ErrorKind.NotHeld, text));
                return;
            }
            var ticket = Add(request.Token, request, nowNs);
            UpdateExpiry(ticket, request.QueuedNs, leaseMs);
            Deliver(ticket, request, nowNs);
        }

        /// <summary>Updates a ticket's expiry time after an extend request. The lease is never
        /// shortened.</summary>
        internal void UpdateExpiry(HeldTicket ticket, long queuedNs, uint leaseMs)
        {
            var leftNs = leaseMs * Time.NsPerMs;
            ticket.ExpiresNs = Math.Max(ticket.ExpiresNs, queuedNs + leftNs - MarginNs(leftNs));
            ticket.ExtendNs = ticket.AutoExtend ? queuedNs + ticket.LeaseMs * Time.NsPerMs / ClientExtendDivisor
                                                : Deadlines.Never;
            ticket.LateNs = 0;
            ticket.WasOffline = false;
        }

        /// <summary>Records that no server can be reached, so that no expiry is blamed on the program.</summary>
        internal void OnOffline()
        {
            foreach (var ticket in held.Values)
                ticket.WasOffline = true;
        }

        private HeldTicket Add(ulong token, Request request, long nowNs)
        {
            var ticket = new HeldTicket(token, request.Keys, request.ShownKeys)
            {
                LeaseMs = request.LeaseMs,
                AutoExtend = request.AutoExtend,
                AcquireId = request.Id,
                Acquire = request,
                GrantedNs = nowNs,
            };
            request.Ticket = ticket;
            held[token] = ticket;
            return ticket;
        }

        private void Deliver(HeldTicket ticket, Request request, long nowNs)
        {
            if (nowNs >= ticket.ExpiresNs)
            {
                ticket.LostReason = LostReason.Expired;
                ticket.ExpiryCause = ExpiryCause.LateGrant;
                Remove(ticket, TicketState.Lost);
                core.Requests.Fail(request, ticket.Lost());
                return;
            }
            ticket.State = TicketState.Held;
            ticket.GrantedNs = nowNs;
            ticket.Acquire = null;
            ScheduleDeadline(ticket);
            core.Notify(EventKind.Granted, ticket.ShownKeys, ticket.Token, nowNs - request.CalledNs);
            core.Requests.Settle(request, ticket);
        }

        // Deadlines.

        /// <summary>Returns the clock-drift margin: 0.2 % of the given duration, rounded up.</summary>
        private static long MarginNs(long sumNs) => (sumNs * ClientExpiryMarginPerMille + 999) / 1000;

        private void ScheduleDeadline(HeldTicket ticket)
        {
            var dueNs = ticket.State == TicketState.Held ? ticket.ExpiresNs : Deadlines.Never;
            if (ticket.Extending == null)
                dueNs = Math.Min(dueNs, ticket.ExtendNs);
            if (!ticket.IsSet || ticket.DueNs != dueNs)
                core.Deadlines.Set(ticket, dueNs);
        }

        /// <summary>Called when a ticket needs renewing or has expired.</summary>
        internal void OnDeadline(HeldTicket ticket, long nowNs)
        {
            if (MarkLostIfExpired(ticket, nowNs))
                return;
            if (nowNs >= ticket.ExtendNs && ticket.Extending == null)
                SendAutoExtend(ticket, nowNs);
            ScheduleDeadline(ticket);
        }

        /// <summary>Marks the ticket as lost if it has expired. Returns whether the ticket is lost.</summary>
        internal bool MarkLostIfExpired(HeldTicket ticket, long nowNs)
        {
            if (ticket.State == TicketState.Held && nowNs >= ticket.ExpiresNs)
            {
                expired.Add(ticket);
                ticket.ExpiryCause = ExpiryCause.Of(ticket, nowNs);
                MarkLost(ticket, LostReason.Expired);
            }
            return ticket.State == TicketState.Lost;
        }

        /// <summary>Sends an extend request for each held ticket, in token order. Skips tickets that already
        /// have an extend request in flight.</summary>
        internal void RevalidateTickets(long nowNs)
        {
            foreach (var ticket in InOrder())
            {
                if (MarkLostIfExpired(ticket, nowNs) || ticket.Extending != null)
                    continue;
                SendAutoExtend(ticket, nowNs);
                ScheduleDeadline(ticket);
            }
        }

        /// <summary>Stops renewing a ticket that the program no longer references, unless the ticket still
        /// has a listener.</summary>
        internal void OnUnreachable(HeldTicket ticket, long nowNs)
        {
            if (MarkLostIfExpired(ticket, nowNs) || ticket.State != TicketState.Held)
                return;
            ticket.WasRenewedUntilUnreachable |= ticket.AutoExtend;
            ticket.AutoExtend = false;
            ticket.ExtendNs = Deadlines.Never;
            ScheduleDeadline(ticket);
            core.Warn($"the ticket for {Arguments.Quoted(ticket.ShownKeys)} with token {ticket.Token} was dropped without a " +
                      $"release; it is no longer renewed and ends in {Time.Show(ticket.ExpiresNs - nowNs)}");
        }

        // Handling lost tickets.

        /// <summary>Handles a notification that the server dropped a ticket before this client released it.
        /// Unknown tokens are ignored.</summary>
        internal void Dropped(ulong token, LostReason reason, long nowNs)
        {
            if (held.TryGetValue(token, out var ticket))
            {
                ticket.IsGoneOnServer = true;
                if (reason == LostReason.LeaseOver && ticket.State == TicketState.Held)
                    ticket.ExpiryCause = ExpiryCause.Of(ticket, nowNs);
                MarkLost(ticket, reason);
            }
            else
            {
                expired.Take(token, isGoneOnServer: true);
            }
        }

        /// <summary>Marks the ticket as lost, fails its pending calls and notifies its listeners.</summary>
        private void MarkLost(HeldTicket ticket, LostReason reason)
        {
            ticket.LostReason = reason;
            var failure = ticket.Lost();
            if (ticket.Acquire != null)
            {
                Remove(ticket, TicketState.Lost);
                core.Requests.Fail(ticket.Acquire, failure);
                ticket.Acquire = null;
                FailExtends(ticket, failure);
                return;
            }
            if (reason != LostReason.Closed) // The program closed the client, so it needs no warning.
                core.Log(TraceLevel.Warning, failure.Text);
            core.Notify(EventKind.Lost, ticket.ShownKeys, ticket.Token, 0, reason);
            Remove(ticket, TicketState.Lost);
            FailExtends(ticket, failure);
        }

        /// <summary>Fails any pending extend requests once a ticket is no longer held.</summary>
        private void FailExtends(HeldTicket ticket, Failure failure)
        {
            if (ticket.Extending != null)
            {
                core.Requests.Fail(ticket.Extending, failure);
                core.Requests.Withdraw(ticket.Extending);
                ticket.Extending = null;
            }
            FailDeferred(ticket, failure);
        }

        internal void FailDeferred(HeldTicket ticket, Failure failure)
        {
            while (ticket.Deferred.Count > 0)
                core.Requests.Fail(ticket.Deferred.Dequeue(), failure);
        }

        /// <summary>Marks the ticket as no longer held. If it is lost, its listeners are notified.</summary>
        private void Remove(HeldTicket ticket, TicketState state)
        {
            ticket.State = state;
            held.Remove(ticket.Token);
            ticket.ExtendNs = Deadlines.Never;
            core.Deadlines.Clear(ticket);
            if (state == TicketState.Lost)
            {
                foreach (var (source, _) in ticket.Listeners)
                    core.Emit(new TicketLost(source));
            }
            ticket.Listeners.Clear();
        }

        /// <summary>Marks all tickets as lost because the client is shutting down. The client may still send
        /// release requests for them afterwards.</summary>
        internal void MarkAllLost(LostReason reason, bool areReleasedLater)
        {
            foreach (var ticket in InOrder())
            {
                ticket.IsGoneOnServer = !areReleasedLater;
                MarkLost(ticket, reason);
            }
        }
    }

    /// <summary>Remembers tickets that have expired according to the local clock, so that later server
    /// notifications about them can be recognised.</summary>
    internal sealed class ExpiredTickets
    {
        /// <summary>How long to remember an expired ticket, in case the server later reports that it has
        /// dropped the ticket.</summary>
        private const long KeptNs = 60 * Time.NsPerS;

        private readonly Dictionary<ulong, HeldTicket> byToken = new Dictionary<ulong, HeldTicket>();
        private readonly Queue<HeldTicket> oldest = new Queue<HeldTicket>();

        internal void Add(HeldTicket ticket)
        {
            byToken[ticket.Token] = ticket;
            oldest.Enqueue(ticket);
            while (ticket.ExpiresNs - oldest.Peek().ExpiresNs > KeptNs)
                byToken.Remove(oldest.Dequeue().Token);
        }

        /// <summary>Removes a ticket, if present.</summary>
        internal void Take(ulong token, bool isGoneOnServer)
        {
            if (byToken.Remove(token, out var ticket) && isGoneOnServer)
                ticket.IsGoneOnServer = true;
        }
    }
}
