using System;
using System.Collections.Generic;
using System.Diagnostics;
using System.IO;
using Ticketing.Wire;
using static Ticketing.ConstantsGen;

namespace Ticketing.Core
{
    /// <summary>The client's state machine, which does no I/O.</summary>
    /// <remarks>
    /// Its inputs are calls, received bytes and the current time. Its outputs are effects, bytes to write and
    /// the next deadline. Only one thread may use it at a time. After each call, the driver executes the
    /// effects in order and sends the bytes from <see cref="WriteOutput"/>. It calls <see cref="OnTime"/>
    /// when the next deadline is reached.
    /// </remarks>
    internal sealed partial class ClientCore
    {
        private readonly Alarm closeAlarm = new Alarm();
        private readonly CloseTimer closeTimer = new CloseTimer();
        private readonly List<ICall> closing = new List<ICall>();
        private List<Effect> effects = new List<Effect>();
        private ICall? opening;
        private long openingUntilNs;
        private bool isClosing;
        private string? closedBecause;
        private Exception? closedCause;
        private ulong serials;
        private uint hellos;

        /// <summary>Why the last round of connection attempts failed, or null if the client has connected
        /// since then.</summary>
        private Failure? roundFailure;

        internal ClientCore(Settings settings)
        {
            Settings = settings;
            Requests = new Requests(this);
            Tickets = new Tickets(this);
            Link = new Link(this);
        }

        internal Settings Settings { get; }
        internal Deadlines Deadlines { get; } = new Deadlines();
        internal Stalls Stalls { get; } = new Stalls();
        internal Requests Requests { get; }
        internal Tickets Tickets { get; }
        internal Link Link { get; }

        /// <summary>Whether the client has finished closing.</summary>
        internal bool HasEnded => closedBecause != null && !isClosing;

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
                Link.WroteRequests(nowNs);
        }

        /// <summary>Processes bytes received on a connection.</summary>
        internal void Receive(ulong serial, ReadOnlyMemory<byte> data, long nowNs)
        {
            for (var news = Link.Receive(serial, data, nowNs); news != null; news = Link.Next(nowNs))
                Heed(news, nowNs);
            FinishCloseIfAnswered(nowNs);
        }

        /// <summary>Processes a reply from the in-memory fake server used in tests.</summary>
        internal void Answer(Reply reply, long nowNs)
        {
            HeedReply(reply, nowNs);
            FinishCloseIfAnswered(nowNs);
        }

        /// <summary>Handles the addresses that a host name has resolved to.</summary>
        internal void Resolved(ulong serial, IReadOnlyList<string> addresses, long nowNs) =>
            Heed(Link.Resolved(serial, addresses, nowNs), nowNs);

        /// <summary>Handles a closed or broken connection, or a failed connection attempt.</summary>
        internal void Disconnected(ulong serial, Failure failure, long nowNs) =>
            Heed(Link.Disconnected(serial, failure, nowNs), nowNs);

        /// <summary>Handles all expired deadlines, earliest first.</summary>
        internal void OnTime(long nowNs)
        {
            for (var due = Deadlines.PopDue(nowNs); due != null; due = Deadlines.PopDue(nowNs))
            {
                if (due is Request request)
                    RequestDue(request, nowNs);
                else if (due is HeldTicket ticket)
                    Tickets.Due(ticket, nowNs);
                else if (due == Link.Alarm)
                    Heed(Link.Due(nowNs), nowNs);
                else if (due is Scout scout)
                    scout.TryNext(nowNs);
                else if (due == closeAlarm)
                    TickClose(nowNs);
                // Any other deadline belongs to the fake server. It can be ignored here, because the fake
                // server checks its own deadlines after every call.
            }
        }

        // Helpers for the rest of the core.

        /// <summary>Numbers a connection of the link or its scout.</summary>
        internal ulong TakeSerial() => ++serials;

        /// <summary>Numbers a hello of the link or its scout.</summary>
        internal uint TakeHelloNumber() => ++hellos;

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

        private void Heed(News? news, long nowNs)
        {
            switch (news)
            {
                case ReplyNews reply:
                    HeedReply(reply.Reply, nowNs);
                    break;
                case LinkReady _:
                    Connected(nowNs);
                    break;
                case LinkDown down:
                    ConnectionLost(down.Reason, nowNs);
                    Link.Again(nowNs);
                    break;
                case LinkRefused refused:
                    ConnectionRefused(refused.Code, refused.Text, nowNs);
                    break;
                case RoundOver round:
                    RoundFailed(round.Failure, nowNs);
                    break;
            }
        }

        private void HeedReply(Reply reply, long nowNs)
        {
            News? left = null;
            try
            {
                if (ReadReply(reply, nowNs))
                    left = Link.NotServing(Said(reply), nowNs);
            }
            catch (MalformedException broken)
            {
                left = Link.Broke(broken, nowNs);
            }
            Heed(left, nowNs);
        }

        /// <summary>Resends unanswered requests, then checks with the server that the held tickets are still
        /// valid.</summary>
        private void Connected(long nowNs)
        {
            var address = Link.Endpoint.ToString();
            roundFailure = null;
            Log(TraceLevel.Verbose, $"connected to {address}");
            NotifyLink(EventKind.Connected, address);
            Settle(opening, null, null);
            opening = null;
            Requests.QueueAgain(nowNs);
            foreach (var request in Requests.InOrder())
                RefuseIfTooOld(request, nowNs); // The outbox skips a request that has failed.
            Tickets.AfterReconnect(nowNs);
        }

        private void ConnectionLost(string reason, long nowNs)
        {
            var address = Link.Endpoint.ToString();
            Log(TraceLevel.Info, $"disconnected from {address}: {reason}");
            NotifyLink(EventKind.Disconnected, address, reason);
            Requests.ForgetGivenUp();
            // Without a connection, the server can't report timeouts, so the client must time out overdue
            // acquire requests itself.
            foreach (var request in Requests.InOrder())
                EndWaitIfOver(request, nowNs);
            foreach (var ticket in Tickets.InOrder())
            {
                if (ticket.Acquire != null)
                    EndWaitIfOver(ticket.Acquire, nowNs);
            }
        }

        /// <summary>Called when every endpoint has been tried without success.</summary>
        /// <remarks>After an authentication error, the client retries automatically only while release or
        /// cancel requests are pending. If there are none, it reconnects on the program's next
        /// call.</remarks>
        private void RoundFailed(Failure failure, long nowNs)
        {
            var isRefused = failure.Kind == ErrorKind.Auth;
            if (!isRefused)
                Link.Again(nowNs);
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
            Log(roundFailure == null ? TraceLevel.Warning : TraceLevel.Verbose, failure.Text);
            roundFailure = failure;
            if (isRefused)
            {
                Refused(failure, nowNs);
                Link.Rest(Requests.IsUndoing(nowNs) ? nowNs + ClientAuthRetryMs * Time.NsPerMs : Deadlines.Never);
            }
        }

        /// <summary>Handles an error that the server sends before closing the connection.</summary>
        private void ConnectionRefused(int code, string text, long nowNs)
        {
            if (code == ErrorTakenOver)
            {
                Warn(text);
                End($"a newer client took over: {text}", LostReason.TakenOver, nowNs);
                return;
            }
            if (code == ErrorBadFrame)
                SettleUnanswered(new Failure(ErrorKind.Protocol, text), nowNs);
            else if (code == ErrorAuthFailed && isClosing)
                FinishClose(nowNs);
            else if (code == ErrorAuthFailed)
                Refused(new Failure(ErrorKind.Auth, text), nowNs);
            if (!HasEnded)
                Heed(Link.Reconnect(text, nowNs), nowNs);
        }
    }
}
