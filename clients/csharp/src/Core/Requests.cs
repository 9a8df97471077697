using System;
using System.Collections.Generic;
using System.Linq;
using Ticketing.Wire;
using static Ticketing.ConstantsGen;

namespace Ticketing.Core
{
    /// <summary>The purpose of an extend request, which determines how its reply is handled.</summary>
    internal enum Purpose
    {
        /// <summary>The program requested the extension.</summary>
        ForCaller,

        /// <summary>The client sent the request automatically, either to renew the lease or to check that the
        /// ticket is still held after a reconnect.</summary>
        ForRenewal,

        /// <summary>The ticket was granted after a long wait, so the client is confirming the lease before it
        /// returns the ticket to the caller.</summary>
        ForConfirming,

        /// <summary>The client is adopting a ticket that another client handed over.</summary>
        ForAdopting,
    }

    /// <summary>A request to the server. Its id and contents stay the same when it is resent.</summary>
    internal sealed class Request : Alarm
    {
        internal Request(byte op, ICall? call, long nowNs, Stalls stalls)
        {
            Op = op;
            Call = call;
            CalledNs = nowNs;
            StalledBeforeNs = stalls.TotalNs;
        }

        internal byte Op { get; set; }
        internal ICall? Call { get; set; }
        internal long CalledNs { get; }
        internal long StalledBeforeNs { get; }
        internal ulong Id { get; set; }
        internal byte[] Frame { get; set; } = Array.Empty<byte>();
        internal Purpose Purpose { get; set; }
        internal bool IsSettled { get; set; }
        internal bool HasWaitedLong { get; set; }

        /// <summary>A timestamp taken just before the request was last queued for sending.</summary>
        internal long QueuedNs { get; set; }

        /// <summary>Whether the call waits for the reply to a cancel, which would also release a grant.</summary>
        internal bool IsCancelled { get; set; }

        /// <summary>The number of times the request has been written to a socket.</summary>
        internal int SendCount { get; set; }

        /// <summary>The serial number of the connection the request was last sent on. A reply is valid only
        /// on that connection.</summary>
        internal ulong SentSerial { get; set; }

        /// <summary>The request's client-side deadline, without stalls.</summary>
        internal long TimeoutAtNs { get; set; } = Deadlines.Never;

        /// <summary>When to log a warning that the request is still waiting.</summary>
        internal long WarnNs { get; set; } = Deadlines.Never;

        internal IReadOnlyList<LockKey> Keys { get; set; } = Array.Empty<LockKey>();
        internal IReadOnlyList<LockKey> ShownKeys { get; set; } = Array.Empty<LockKey>();
        internal uint WaitMs { get; set; }
        internal uint LeaseMs { get; set; }
        internal bool AutoExtend { get; set; }
        internal ushort Limit { get; set; }
        internal HeldTicket? Ticket { get; set; }

        /// <summary>For an adopt request, the ticket's token.</summary>
        internal ulong Token { get; set; }

        /// <summary>For a cancel request, the id of the acquire request to cancel.</summary>
        internal ulong AcquireId { get; set; }

        /// <summary>For an inspect request, the server's answer.</summary>
        internal Inspection? Inspection { get; set; }

        internal bool IsAcquire => Op == OpAcquire || Op == OpAcquireSet || Op == OpAcquireLimited;

        /// <summary>True for release and cancel requests, which are resent until answered, even if no caller
        /// is waiting for them.</summary>
        internal bool IsCleanup => Op == OpRelease || Op == OpCancel;
    }

    /// <summary>Assigns request ids and tracks unanswered requests.</summary>
    internal sealed class Requests
    {
        private readonly ClientCore core;
        private readonly Dictionary<ulong, Request> pending = new Dictionary<ulong, Request>();
        private ulong lastId;

        /// <summary>The request that was answered last, in case memory runs out before its caller is told.</summary>
        private Request? lastAnswered;

        internal Requests(ClientCore core) => this.core = core;

        /// <summary>Returns the next request id. Numbering does not restart when the client
        /// reconnects.</summary>
        internal ulong TakeId() => ++lastId;

        /// <summary>Returns the unanswered requests in ascending id order.</summary>
        internal List<Request> InOrder() => pending.Values.OrderBy(request => request.Id).ToList();

        internal LongWaits LongWaits { get; } = new LongWaits();
        internal bool IsEmpty => pending.Count == 0;

        /// <summary>How many release and cancel requests are unanswered.</summary>
        internal int PendingCleanups { get; private set; }

        /// <summary>Removes a request from the table, and returns it, or null if it isn't there.</summary>
        internal Request? Forget(ulong id)
        {
            if (pending.Remove(id, out var request) && request.IsCleanup)
                PendingCleanups--;
            return request;
        }

        internal void Clear()
        {
            pending.Clear();
            PendingCleanups = 0;
        }

        /// <summary>Queues a request to be sent as soon as a connection is ready.</summary>
        internal void Issue(Request request, long nowNs)
        {
            pending[request.Id] = request;
            if (request.IsCleanup)
                PendingCleanups++;
            if (core.Link.IsReady)
            {
                request.QueuedNs = nowNs;
                core.Link.Outbox.Add(request);
            }
            else
            {
                core.Link.Start(nowNs);
            }
        }

        /// <summary>Requeues all unanswered requests for a new connection, in id order.</summary>
        internal void ResendPending(long nowNs)
        {
            foreach (var request in InOrder())
            {
                request.QueuedNs = nowNs;
                core.Link.Outbox.Add(request);
            }
        }

        /// <summary>Discards abandoned requests after a disconnect, because their replies can no longer
        /// arrive.</summary>
        internal void DropAbandoned() => Remove(request => request.IsSettled && !request.IsCleanup);

        /// <summary>Finds the request that a reply belongs to.</summary>
        /// <exception cref="MalformedException">No request matches the reply.</exception>
        internal Request Match(ulong id, Func<Request, bool> canHave)
        {
            if (pending.TryGetValue(id, out var request) && request.SentSerial == core.Link.Serial && canHave(request))
                return request;
            throw new MalformedException($"unexpected reply to request {id}");
        }

        /// <summary>Removes and returns the request that a reply belongs to.</summary>
        /// <exception cref="MalformedException">No request matches the reply.</exception>
        internal Request TakePending(ulong id, Func<Request, bool> canHave)
        {
            var request = lastAnswered = Match(id, canHave);
            Forget(id);
            core.Link.HasReplied = true;
            core.Deadlines.Clear(request);
            return request;
        }

        /// <summary>Delivers a request's result to its caller. Does nothing if the request already has a
        /// result.</summary>
        internal void Settle(Request request, HeldTicket? ticket = null, Failure? failure = null)
        {
            if (request.IsSettled)
                return;
            request.IsSettled = true;
            if (request.HasWaitedLong)
                LongWaits.End(request);
            core.Deadlines.Clear(request);
            core.Settle(request.Call, ticket, failure);
            request.Call = null;
        }

        internal void Fail(Request request, Failure failure) => Settle(request, null, failure);

        internal bool Has(Request request) => pending.ContainsKey(request.Id);

        /// <summary>Fails the calls that an error may have cut off from their outcomes.</summary>
        internal void FailInterrupted(Failure failure)
        {
            foreach (var request in pending.Values.Where(request => request.IsSettled))
                core.Settle(request.Call, null, failure);
            core.Settle(lastAnswered?.Call, null, failure);
            if (lastAnswered?.Op == OpRelease)
                core.Tickets.NotifyReleaseWaiters(lastAnswered.Ticket!, failure);
        }

        /// <summary>Returns whether a release or cancel request is still queued after an authentication
        /// error.</summary>
        /// <remarks>Stale requests are discarded first. A request is stale once its ticket is certain to have
        /// expired on the server.</remarks>
        internal bool PruneExpiredCleanups(long nowNs)
        {
            Remove(request =>
            {
                // A stall can postpone a release's timeout. Until then, a close must find the request.
                if (request.Op == OpRelease && !request.IsSettled)
                    return false;
                var forMs = Math.Max(request.LeaseMs, ClientAuthRetryForMsMin);
                // If the ticket was extended, its remaining time may be longer than its original lease.
                return nowNs >= Math.Max(request.CalledNs + forMs * Time.NsPerMs, request.Ticket?.ExpiresNs ?? 0);
            });
            return pending.Count > 0;
        }

        /// <summary>Discards an abandoned request, unless the server may still reply to it on this
        /// connection.</summary>
        internal void Withdraw(Request request)
        {
            if (request.SendCount == 0 || request.SentSerial != core.Link.Serial || !core.Link.IsReady)
                Forget(request.Id);
        }

        private void Remove(Func<Request, bool> which)
        {
            foreach (var request in pending.Values.Where(which).ToList())
                Forget(request.Id);
        }
    }
}
