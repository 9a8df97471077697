using System;
using Ticketing.Wire;
using static Ticketing.ConstantsGen;

namespace Ticketing.Core
{
    // Extends leases and hands tickets over to other clients.
    internal sealed partial class Tickets
    {
        /// <summary>Starts a caller-initiated lease extension. If an extend request is already in flight, the
        /// new request is queued behind it.</summary>
        internal Request Extend(HeldTicket ticket, uint leaseMs, ICall call, long nowNs)
        {
            var request = new Request(OpExtend, call, nowNs, core.Stalls) { Ticket = ticket, LeaseMs = leaseMs };
            var failure = NotUsable(ticket, nowNs);
            if (failure != null)
                core.Requests.Fail(request, failure);
            else if (ticket.Extending != null)
                ticket.Deferred.Enqueue(request);
            else
                IssueExtend(ticket, request, nowNs);
            return request;
        }

        private Failure? NotUsable(HeldTicket ticket, long nowNs)
        {
            if (MarkLostIfExpired(ticket, nowNs))
                return ticket.Lost();
            return ticket.State switch
            {
                TicketState.Held => null,
                TicketState.HandedOver => ticket.NotHeld("was handed over"),
                _ => ticket.NotHeld("was released"),
            };
        }

        private void SendAutoExtend(HeldTicket ticket, long nowNs)
        {
            if (ticket.State == TicketState.Held)
                ticket.LateNs += ExpiryCause.OverdueNs(ticket, nowNs);
            ticket.ExtendNs = Deadlines.Never;
            if (ticket.State == TicketState.Confirming)
                SendExtend(ticket, ticket.LeaseMs, Purpose.ForConfirming, nowNs);
            else
                SendExtend(ticket, ticket.AutoExtend ? ticket.LeaseMs : LeaseMsMin, Purpose.ForRenewal, nowNs);
        }

        private void SendExtend(HeldTicket ticket, uint leaseMs, Purpose purpose, long nowNs)
        {
            var request = new Request(OpExtend, null, nowNs, core.Stalls) { Ticket = ticket, LeaseMs = leaseMs };
            request.Purpose = purpose;
            IssueExtend(ticket, request, nowNs);
        }

        private void IssueExtend(HeldTicket ticket, Request request, long nowNs)
        {
            request.Id = core.Requests.TakeId();
            request.Frame = Frames.Extend(request.Id, ticket.Token, request.LeaseMs, ticket.Keys[0]);
            request.TimeoutAtNs = request.CalledNs + core.Settings.ReplyTimeoutNs;
            ticket.Extending = request;
            core.Deadlines.Set(request, request.TimeoutAtNs);
            core.Requests.Issue(request, nowNs);
        }

        /// <summary>Handles a successful reply to an extend request.</summary>
        internal void OnExtended(Request request, uint leaseMs, long nowNs)
        {
            var ticket = request.Ticket!;
            if (ticket.Extending == request)
                ticket.Extending = null;
            if (request.IsSettled)
            {
                SendNextDeferred(ticket, nowNs);
                return;
            }
            if (ticket.State == TicketState.Confirming)
            {
                UpdateExpiry(ticket, request.QueuedNs, leaseMs);
                core.Requests.Settle(request);
                Deliver(ticket, ticket.Acquire!, nowNs);
                return;
            }
            if (MarkLostIfExpired(ticket, nowNs))
            {
                core.Requests.Fail(request, ticket.Lost());
                return;
            }
            if (ticket.State == TicketState.Held)
            {
                UpdateExpiry(ticket, request.QueuedNs, leaseMs);
                var leftNs = Math.Max(0, ticket.ExpiresNs - nowNs);
                core.Notify(EventKind.Extended, ticket.ShownKeys, ticket.Token, leftNs);
            }
            core.Requests.Settle(request);
            SendNextDeferred(ticket, nowNs);
        }

        /// <summary>Handles an extend request that was rejected because the server no longer has the
        /// ticket.</summary>
        internal void OnNotHeld(Request request, long nowNs)
        {
            var ticket = request.Ticket!;
            if (ticket.Extending == request)
                ticket.Extending = null;
            if (request.IsSettled)
            {
                SendNextDeferred(ticket, nowNs);
                return;
            }
            if (ticket.State == TicketState.Held || ticket.State == TicketState.Confirming)
            {
                ticket.IsGoneOnServer = true;
                MarkLost(ticket, LostReason.NotHeld);
            }
            var isLost = ticket.State == TicketState.Lost;
            core.Requests.Fail(request, isLost ? ticket.Lost() : ticket.NotHeld("was released"));
        }

        /// <summary>Called when an extend request has failed but the ticket may still be held. Schedules a
        /// retry if necessary.</summary>
        internal void OnExtendFailed(Request request, Failure failure, long nowNs)
        {
            var ticket = request.Ticket!;
            core.Requests.Fail(request, failure);
            if (ticket.Extending == request)
            {
                ticket.Extending = null;
                var isNeeded = ticket.AutoExtend || request.Purpose != Purpose.ForCaller;
                if (isNeeded && (ticket.State == TicketState.Held || ticket.State == TicketState.Confirming))
                    ticket.ExtendNs = nowNs + ClientExtendRetryMs * Time.NsPerMs;
            }
            SendNextDeferred(ticket, nowNs);
        }

        /// <summary>Called when an extend request completes. Processes any extend requests that were queued
        /// behind it.</summary>
        private void SendNextDeferred(HeldTicket ticket, long nowNs)
        {
            while (ticket.Deferred.Count > 0 && ticket.Extending == null)
            {
                var request = ticket.Deferred.Dequeue();
                if (request.IsSettled)
                    continue;
                var failure = NotUsable(ticket, nowNs);
                var timeoutAtNs = core.Stalls.AdjustDeadline(request, request.CalledNs + core.Settings.ReplyTimeoutNs);
                if (failure == null && nowNs >= timeoutAtNs)
                    failure = new Failure(ErrorKind.Connection, "an earlier extend was not answered in time");
                if (failure != null)
                    core.Requests.Fail(request, failure);
                else
                    IssueExtend(ticket, request, nowNs);
            }
            ScheduleDeadline(ticket);
        }

        /// <summary>Immediately stops managing the ticket so that another client can adopt it. Returns null
        /// on success, or an error otherwise.</summary>
        /// <remarks>If an extend request is in flight, the client does not wait for the reply or resend the
        /// request.</remarks>
        internal Failure? HandOver(HeldTicket ticket, long nowNs, out string reference)
        {
            reference = References.Format(ticket.Token, ticket.Keys[0]);
            var failure = NotUsable(ticket, nowNs);
            if (failure != null)
                return failure;
            Remove(ticket, TicketState.HandedOver);
            FailExtends(ticket, ticket.NotHeld("was handed over"));
            return null;
        }
    }
}
