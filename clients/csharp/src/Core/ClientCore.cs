using System;
using System.Buffers.Binary;
using System.Collections.Generic;
using System.Diagnostics;
using System.IO;
using Ticketing.Wire;
using static Ticketing.ConstantsGen;

namespace Ticketing.Core
{
    /// <summary>The client's state machine, which does no I/O.</summary>
    /// <remarks>
    /// <para>Its inputs are calls, received bytes and the current time. Its outputs are effects, bytes to write and
    /// the next deadline.</para>
    /// <para>The driver must:</para>
    /// <list type="bullet">
    /// <item>Call the core from one thread at a time, with the time from a monotonic clock that also counts while
    /// the machine is suspended.</item>
    /// <item>After each call, perform the effects from <see cref="TakeEffects"/> in order. The program's code must
    /// run outside the driver's lock.</item>
    /// <item>Report what happens to each connection, with its serial number: <see cref="Receive"/> and
    /// <see cref="Disconnected"/>. The core ignores outdated serial numbers.</item>
    /// <item>Answer each <see cref="Resolve"/> effect exactly once, with <see cref="Resolved"/> or
    /// <see cref="NotResolved"/>. Until then, the core asks for no other look-up of that name.</item>
    /// <item>After each call, send the bytes from <see cref="WriteOutput"/>. A request counts as sent once its
    /// bytes are taken.</item>
    /// <item>Call <see cref="OnTime"/> when <see cref="Deadlines.NextNs"/> is reached. Any call can move that
    /// deadline, and so can taking the output.</item>
    /// <item>Call <see cref="Stalled"/> first if its timer is late because the process couldn't run. A stall
    /// postpones timeouts, but never a ticket's expiry.</item>
    /// <item>Call <see cref="Abandon"/> if a caller cancels.</item>
    /// </list>
    /// <para>Invariants of a request:</para>
    /// <list type="bullet">
    /// <item>It is settled at most once: its caller gets one outcome. It is pending while the client expects a
    /// reply, which can be longer.</item>
    /// <item>Its id and bytes never change. A broken connection doesn't fail it: pending requests are resent in id
    /// order after the reconnect, and the server recognises them by their ids.</item>
    /// <item>A waiting acquire therefore keeps waiting through an outage, until the timeout that began with its
    /// call, if it has one. While connected, the client gives the server one more second to report that timeout. An
    /// authentication failure or a shutdown ends the wait early.</item>
    /// <item>An acquire that is cancelled, or that the client times out, leaves nothing behind if it was never
    /// sent. If it was sent, a cancel request removes its waiter, or a ticket whose grant is still on its way. If
    /// the grant has arrived, the ticket is released. A cancelled extend may still take effect.</item>
    /// <item>Release and cancel requests are called cleanups. Unlike other requests, they are resent even after
    /// they are settled. They stay pending until they are answered, the client shuts down, the server rejects a
    /// frame as malformed, or authentication keeps failing for longer than the lease could last.</item>
    /// </list>
    /// <para>Invariants of a ticket:</para>
    /// <list type="bullet">
    /// <item>Its expiry is a cautious local estimate: the time at which its request was last queued, plus the wait
    /// that the server reports and the lease, minus a margin for clock drift. Only a successful extend moves the
    /// expiry, and never backwards.</item>
    /// <item>After a wait so long that the margin would use up much of the lease, an extend confirms the ticket
    /// before the caller gets it. If a grant arrives after its expiry, the acquire fails as lost.</item>
    /// <item>It has at most one unsettled extend in flight. Further extends queue behind that one.</item>
    /// <item>A held ticket is lost when its expiry is reached, when the server drops it or answers an extend with
    /// "not held", when the client closes, crashes or is taken over, or when the client recovers from running out
    /// of memory or threads. A broken connection alone loses no ticket: an extend revalidates each one after the
    /// reconnect.</item>
    /// <item>Once it is lost, released or handed over, it is never held again. Releasing a lost ticket reports the
    /// loss, and still sends a release if the server may have the ticket and the client hasn't shut down.</item>
    /// </list>
    /// </remarks>
    internal sealed partial class ClientCore
    {
        private readonly Alarm closeAlarm = new Alarm();
        private readonly CloseTimer closeTimer = new CloseTimer();
        private readonly List<ICall> closing = new List<ICall>();
        private List<Effect> effects = new List<Effect>();
        private ICall? opening;
        private long openingUntilNs;
        private bool hasConnected;
        private bool isClosing;
        private string? closeReason;
        private Exception? closeCause;
        private ulong serials;
        private uint hellos;
        private ulong clientId;
        private bool isIdSettled;

        /// <summary>Why the last round of connection attempts failed, or null if the client has connected
        /// since then.</summary>
        private Failure? roundFailure;

        internal ClientCore(Settings settings)
        {
            Settings = settings;
            clientId = settings.ClientId;
            Requests = new Requests(this);
            Tickets = new Tickets(this);
            Names = new Names(this);
            Link = new Link(this);
        }

        internal Settings Settings { get; }
        internal Deadlines Deadlines { get; } = new Deadlines();
        internal Stalls Stalls { get; } = new Stalls();
        internal Requests Requests { get; }
        internal Tickets Tickets { get; }
        internal Names Names { get; }
        internal Link Link { get; }

        /// <summary>Whether the client has finished closing.</summary>
        internal bool HasEnded => closeReason != null && !isClosing;

        // Methods called by the driver.

        /// <summary>Removes and returns the effects emitted since the previous call.</summary>
        internal IReadOnlyList<Effect> TakeEffects()
        {
            if (effects.Count == 0)
                return Array.Empty<Effect>();
            var taken = effects;
            effects = new List<Effect>();
            return taken;
        }

        /// <summary>Writes the pending frames to the stream and marks their requests as sent. This may make
        /// the next deadline earlier.</summary>
        internal void WriteOutput(Stream output, long nowNs)
        {
            if (Link.Outbox.WriteTo(output, Link.Serial))
                Link.OnWrite(nowNs);
        }

        /// <summary>Processes bytes received on a connection.</summary>
        internal void Receive(ulong serial, ReadOnlyMemory<byte> data, long nowNs)
        {
            for (var linkEvent = Link.Receive(serial, data, nowNs); linkEvent != null; linkEvent = Link.Next(nowNs))
                HandleLinkEvent(linkEvent, nowNs);
            FinishCloseIfDrained(nowNs);
        }

        /// <summary>Processes a reply from the in-memory fake server used in tests.</summary>
        internal void Answer(Reply reply, long nowNs)
        {
            HandleReply(reply, nowNs);
            FinishCloseIfDrained(nowNs);
        }

        /// <summary>Handles the addresses that a host name has resolved to.</summary>
        internal void Resolved(string host, IReadOnlyList<string> addresses, long nowNs) =>
            HandleLinkEvent(Link.Resolved(host, addresses, nowNs), nowNs);

        /// <summary>Handles a failed look-up.</summary>
        internal void NotResolved(string host, Failure failure, long nowNs) =>
            HandleLinkEvent(Link.NotResolved(host, failure, nowNs), nowNs);

        /// <summary>Handles a closed or broken connection, or a failed connection attempt.</summary>
        internal void Disconnected(ulong serial, Failure failure, long nowNs) =>
            HandleLinkEvent(Link.Disconnected(serial, failure, nowNs), nowNs);

        /// <summary>Handles all expired deadlines, earliest first.</summary>
        internal void OnTime(long nowNs)
        {
            for (var due = Deadlines.PopDue(nowNs); due != null; due = Deadlines.PopDue(nowNs))
            {
                if (due is Request request)
                    OnRequestDeadline(request, nowNs);
                else if (due is HeldTicket ticket)
                    Tickets.OnDeadline(ticket, nowNs);
                else if (due == Link.Alarm)
                    HandleLinkEvent(Link.OnDeadline(nowNs), nowNs);
                else if (due is Scout scout)
                    scout.TryNext(nowNs);
                else if (due == Names)
                    Names.Refresh(nowNs);
                else if (due == closeAlarm)
                    TickClose(nowNs);
                // Any other deadline belongs to the fake server. It can be ignored here, because the fake
                // server checks its own deadlines after every call.
            }
        }

        // Helpers for the rest of the core.

        /// <summary>Numbers a connection of the link or its scout.</summary>
        internal ulong TakeSerial() => ++serials;

        /// <summary>Returns the client id and the connection number for a hello of the link or its scout.</summary>
        internal (ulong ClientId, uint Number) TakeHelloIdentity(byte[] greeting)
        {
            // Copies from one snapshot have the same random numbers, but get different nonces.
            if (Settings.HasRandomId && !isIdSettled)
                clientId ^= BinaryPrimitives.ReadUInt64BigEndian(greeting.AsSpan(greeting.Length - sizeof(ulong)));
            isIdSettled = true;
            return (clientId, ++hellos);
        }

        /// <summary>Lets the next greeting change a random id again, unless the client holds a ticket.</summary>
        /// <remarks>The link's hello has the client's highest number, so only a copy of the process can outrank it. Another
        /// try with the same id would be granted that copy's tickets.</remarks>
        internal void OnHelloOutranked()
        {
            if (Tickets.IsEmpty)
                isIdSettled = false;
        }

        internal void Emit(Effect effect) => effects.Add(effect);

        internal void Settle(ICall? call, HeldTicket? ticket, Failure? failure)
        {
            if (call != null)
                Emit(new Settled(call, ticket, failure));
        }

        internal void Log(TraceLevel level, string text) => Emit(new LogLine(level, text));

        internal void Warn(string text) => Log(TraceLevel.Warning, text);

        internal void Notify(EventKind kind, IReadOnlyList<LockKey> keys, ulong token, long durationNs,
                             LostReason? reason = null)
        {
            if (Settings.IsObserved)
                Emit(new Notify(new TicketingEvent(kind, keys, token, durationNs) { LostReason = reason }));
        }

        private void NotifyLink(EventKind kind, string address, string? reason = null)
        {
            if (Settings.IsObserved)
                Emit(new Notify(new TicketingEvent(kind) { Address = address, Reason = reason }));
        }

        // Handlers for replies and connection events.

        private void HandleLinkEvent(LinkEvent? linkEvent, long nowNs)
        {
            switch (linkEvent)
            {
                case ReplyReceived reply:
                    HandleReply(reply.Reply, nowNs);
                    break;
                case LinkReady _:
                    OnConnected(nowNs);
                    break;
                case LinkDown down:
                    OnDisconnected(down.Reason, nowNs);
                    Link.ScheduleReconnect(nowNs);
                    break;
                case LinkRefused refused:
                    OnFatalError(refused.Code, refused.Text, nowNs);
                    break;
                case RoundFailed round:
                    OnRoundFailed(round.Failure, nowNs);
                    break;
            }
        }

        private void HandleReply(Reply reply, long nowNs)
        {
            LinkEvent? left = null;
            try
            {
                if (ReadReply(reply, nowNs))
                    left = Link.NotServing(DescribeError(reply), nowNs);
            }
            catch (MalformedException broken)
            {
                left = Link.OnProtocolError(broken, nowNs);
            }
            HandleLinkEvent(left, nowNs);
        }

        /// <summary>Resends unanswered requests, then checks with the server that the held tickets are still
        /// valid.</summary>
        private void OnConnected(long nowNs)
        {
            var address = Link.Endpoint.ToString();
            roundFailure = null;
            hasConnected = true;
            Log(TraceLevel.Verbose, $"connected to {address}");
            NotifyLink(EventKind.Connected, address);
            Settle(opening, null, null);
            opening = null;
            Requests.ResendPending(nowNs);
            Tickets.RevalidateTickets(nowNs);
        }

        private void OnDisconnected(string reason, long nowNs)
        {
            var address = Link.Endpoint.ToString();
            Log(TraceLevel.Info, $"disconnected from {address}: {reason}");
            NotifyLink(EventKind.Disconnected, address, reason);
            Requests.DropAbandoned();
            // Without a connection, the server can't report timeouts, so the client must time out overdue
            // acquire requests itself.
            foreach (var request in Requests.InOrder())
                TimeOutIfOverdue(request, nowNs);
            foreach (var ticket in Tickets.InOrder())
            {
                if (ticket.Acquire != null)
                    TimeOutIfOverdue(ticket.Acquire, nowNs);
            }
        }

        /// <summary>Called when every endpoint has been tried without success.</summary>
        /// <remarks>After an authentication error, the client retries automatically only while release or
        /// cancel requests are pending. If there are none, it reconnects on the program's next
        /// call.</remarks>
        private void OnRoundFailed(Failure failure, long nowNs)
        {
            var isRefused = failure.Kind == ErrorKind.Auth;
            if (!isRefused)
                Link.ScheduleReconnect(nowNs);
            if (isClosing)
            {
                closeTimer.FailedRounds++;
                if (isRefused)
                    FinishClose(nowNs);
                return;
            }
            if (opening != null)
            {
                OpeningFailed(failure, nowNs);
                return;
            }
            Log(roundFailure == null ? TraceLevel.Warning : TraceLevel.Verbose, WithUrlHint(failure).Text);
            if (roundFailure == null)
                Tickets.OnOffline();
            roundFailure = failure;
            if (isRefused)
            {
                OnAuthFailure(WithUrlHint(failure), nowNs);
                var mustRetry = Requests.PruneExpiredCleanups(nowNs);
                Link.PauseReconnects(mustRetry ? nowNs + ClientAuthRetryMs * Time.NsPerMs : Deadlines.Never);
            }
        }

        /// <summary>Handles an error that the server sends before closing the connection.</summary>
        private void OnFatalError(int code, string text, long nowNs)
        {
            if (code == ErrorTakenOver)
            {
                Warn(text);
                ShutDown($"a newer client took over: {text}", LostReason.TakenOver, nowNs);
                return;
            }
            if (code == ErrorBadFrame)
                FailPending(new Failure(ErrorKind.Protocol, text), nowNs);
            else if (code == ErrorAuthFailed && isClosing)
                FinishClose(nowNs);
            else if (code == ErrorAuthFailed)
                OnAuthFailure(new Failure(ErrorKind.Auth, text), nowNs);
            if (!HasEnded)
                HandleLinkEvent(Link.DropConnection(text, nowNs), nowNs);
        }
    }
}
