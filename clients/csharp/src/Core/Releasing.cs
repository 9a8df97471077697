using System;
using Ticketing.Wire;
using static Ticketing.ConstantsGen;

namespace Ticketing.Core
{
    // Releasing tickets.
    internal sealed partial class Tickets
    {
        /// <summary>Releases the ticket. Repeated calls get the same result as the first.</summary>
        internal void Release(HeldTicket ticket, ICall? call, long nowNs)
        {
            var isLost = MarkLostIfExpired(ticket, nowNs);
            if (ticket.Release != null && !ticket.Release.IsSettled && core.Requests.Has(ticket.Release))
            {
                WaitForRelease(ticket, call);
                core.Link.Start(nowNs); // After an auth error, the link may be idle.
            }
            else if (ticket.Release?.IsSettled == true)
            {
                core.Settle(call, null, ticket.ReleaseFailure);
            }
            else if (isLost && (ticket.IsGoneOnServer || core.HasEnded))
            {
                core.Settle(call, null, ticket.Lost());
            }
            else if (ticket.State == TicketState.HandedOver)
            {
                core.Settle(call, null, null);
            }
            else
            {
                WaitForRelease(ticket, call);
                SendRelease(ticket, nowNs);
            }
        }

        private static void WaitForRelease(HeldTicket ticket, ICall? call)
        {
            if (call != null)
                ticket.ReleaseCalls.Add(call);
        }

        private void SendRelease(HeldTicket ticket, long nowNs)
        {
            if (ticket.State == TicketState.Lost)
            {
                expired.Take(ticket.Token, isGoneOnServer: false);
                core.OnLostTicketReleased(ticket);
                ticket.ReleaseFailure = ticket.Lost();
            }
            else
            {
                Remove(ticket, TicketState.Releasing);
                // Don't fail an extend request that is already in flight. It reaches the server before the
                // release and will get its own reply.
                FailDeferred(ticket, ticket.NotHeld("was released"));
            }
            var request = new Request(OpRelease, null, nowNs, core.Stalls) { Ticket = ticket, LeaseMs = ticket.LeaseMs };
            ticket.Release = request;
            request.Id = core.Requests.TakeId();
            request.Frame = Frames.Release(request.Id, ticket.Token, ticket.Keys[0]);
            request.TimeoutAtNs = Math.Min(Math.Max(ticket.ExpiresNs, nowNs + ClientReleaseBoundMsMin * Time.NsPerMs),
                                           nowNs + core.Settings.ReplyTimeoutNs);
            core.Deadlines.Set(request, request.TimeoutAtNs);
            core.Requests.Issue(request, nowNs);
        }

        /// <summary>Handles the reply to a release request.</summary>
        /// <remarks>If the request was resent, a "not held" reply is assumed to mean that an earlier attempt
        /// succeeded.</remarks>
        internal void OnReleaseReply(Request request, bool wasHeld, long nowNs)
        {
            if (request.IsSettled)
                return;
            if (wasHeld || request.SendCount > 1)
            {
                CompleteRelease(request, null, nowNs);
                return;
            }
            var ticket = request.Ticket!;
            ticket.LostReason ??= LostReason.NotHeld;
            CompleteRelease(request, ticket.Lost(), nowNs);
        }

        /// <summary>Stops waiting for the reply to a release request. The request stays queued.</summary>
        internal void OnReleaseTimeout(Request request, long nowNs)
        {
            var ticket = request.Ticket!;
            if (ticket.ReleaseFailure == null)
            {
                core.Warn($"no answer to the release of {Arguments.Quoted(ticket.ShownKeys)} within " +
                          $"{Time.Show(nowNs - request.CalledNs)}; the client keeps trying");
            }
            CompleteRelease(request, null, nowNs);
        }

        /// <summary>Completes the release and notifies all callers waiting for it. A ticket that was already
        /// lost remains lost.</summary>
        internal void CompleteRelease(Request request, Failure? failure, long nowNs)
        {
            var ticket = request.Ticket!;
            core.Requests.Settle(request);
            ticket.ReleaseFailure ??= failure;
            if (ticket.State == TicketState.Releasing)
            {
                ticket.State = TicketState.Released;
                if (ticket.ReleaseFailure == null)
                    core.Notify(EventKind.Released, ticket.ShownKeys, ticket.Token, nowNs - ticket.GrantedNs);
            }
            NotifyReleaseWaiters(ticket, ticket.ReleaseFailure);
        }

        /// <summary>Completes the calls that are waiting for a ticket to be released, even if the server has
        /// not yet answered the release request. If the ticket was lost before its release, the loss outranks
        /// <paramref name="failure"/>.</summary>
        internal void NotifyReleaseWaiters(HeldTicket ticket, Failure? failure)
        {
            foreach (var call in ticket.ReleaseCalls)
                core.Settle(call, null, ticket.ReleaseFailure ?? failure);
            ticket.ReleaseCalls.Clear();
        }
    }
}
