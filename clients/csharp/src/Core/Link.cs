using System;
using System.Linq;
using Ticketing.Wire;
using static Ticketing.ConstantsGen;

namespace Ticketing.Core
{
    /// <summary>The connection state. Requests are sent only in the Ready state.</summary>
    internal enum LinkState
    {
        /// <summary>The client is not trying to connect, either because it has not been opened yet or because
        /// authentication failed.</summary>
        Idle,

        /// <summary>Waiting for the back-off delay to elapse before trying the endpoints again.</summary>
        BackingOff,

        /// <summary>Waiting briefly before an extra round, which a follower's answer has earned.</summary>
        Pausing,

        /// <summary>The attempt waits for the look-up of a host name, and has no connection.</summary>
        Resolving,

        /// <summary>The driver is connecting, or the greeting has not been fully received.</summary>
        Connecting,

        /// <summary>The client has sent its hello frame and is waiting for the server's welcome
        /// frame.</summary>
        HelloSent,

        /// <summary>The client is connected to a node that does not know who the leader is. The client waits
        /// briefly for that node to announce a leader.</summary>
        Leaderless,

        /// <summary>The handshake is complete and the server accepts requests.</summary>
        Ready,

        /// <summary>Permanently closed.</summary>
        Ended,
    }

    /// <summary>Manages the connection for the client's requests, including endpoint selection, the handshake,
    /// leader discovery and the idle timeout.</summary>
    /// <remarks>The link does not track requests. It reports to the core through return values rather than
    /// callbacks.</remarks>
    internal sealed partial class Link
    {
        private readonly ClientCore core;
        private readonly Rounds rounds;
        private readonly Backoff backoff;
        private LinkState state;
        private ReplyReader reader = new ReplyReader();
        private Handshake handshake;
        private Silence silence = new Silence(0, isLeader: false, 0);
        private Scout? scout;
        private int connectMs;
        private long readyNs;

        /// <summary>The secret with which the client was last served.</summary>
        private byte[]? servedSecret;

        /// <summary>Whether this attempt uses <see cref="servedSecret"/>, because <see cref="Secret"/> was
        /// refused.</summary>
        private bool fallsBack;

        /// <summary>Whether this is the first connection since the link was started, rather than a
        /// reconnect.</summary>
        private bool isFirstConnection;

        internal Link(ClientCore core)
        {
            this.core = core;
            rounds = new Rounds(core.Settings.Endpoints);
            backoff = new Backoff(core.Settings.Seed);
            handshake = new Handshake(core);
            Service = new Service(core);
            Secret = core.Settings.Secret;
        }

        internal Alarm Alarm { get; } = new Alarm();
        internal Outbox Outbox { get; } = new Outbox();
        internal ulong Serial { get; private set; }
        internal Endpoint Endpoint => rounds.Current.Endpoint;
        internal Service Service { get; }

        /// <summary>The secret for new connections. The driver changes it with the secret file.</summary>
        internal byte[] Secret { get; set; }

        /// <summary>Whether the server has answered a request on this connection. If it has, and the
        /// connection is later lost, the client reconnects after only a short delay.</summary>
        internal bool HasReplied { get; set; }

        internal bool IsReady => state == LinkState.Ready;

        /// <summary>Whether a connection is open or being opened.</summary>
        private bool Exists => state >= LinkState.Resolving && state <= LinkState.Ready;

        // Methods called by the core.

        /// <summary>Starts connecting, unless the client is already connected or trying to connect.</summary>
        internal void Start(long nowNs)
        {
            if (state != LinkState.Idle)
                return;
            backoff.Reset();
            isFirstConnection = true;
            state = LinkState.BackingOff;
            ScheduleReconnect(nowNs);
        }

        /// <summary>Resets the back-off, and starts a round at once unless one is under way.</summary>
        internal void ReconnectNow(long nowNs)
        {
            backoff.Reset();
            if (Exists || state == LinkState.Ended)
                return;
            state = LinkState.BackingOff;
            ScheduleReconnect(nowNs);
        }

        /// <summary>Marks the link as ready without connecting to a server. Used for testing.</summary>
        internal void PretendReady() => state = LinkState.Ready;

        /// <summary>Starts the next round of connection attempts after the back-off delay.</summary>
        internal void ScheduleReconnect(long nowNs)
        {
            if (state != LinkState.BackingOff)
                return;
            var delayNs = backoff.NextNs();
            if (delayNs > 0)
            {
                core.Deadlines.Set(Alarm, nowNs + delayNs);
                return;
            }
            rounds.Begin();
            TryNext(nowNs); // There is no event, as a new round has an endpoint to try.
        }

        /// <summary>Suspends connection attempts until the program makes another call or the given time is
        /// reached.</summary>
        internal void PauseReconnects(long untilNs)
        {
            if (state != LinkState.BackingOff)
                return;
            state = LinkState.Idle;
            core.Deadlines.Set(Alarm, untilNs);
        }

        /// <summary>Deliberately drops the connection, so that the client reconnects as it would after a
        /// connection failure.</summary>
        internal LinkEvent? DropConnection(string reason, long nowNs) =>
            CloseWithError(new Failure(ErrorKind.Connection, reason), nowNs);

        /// <summary>Disconnects from a server that is not serving requests, in order to try another
        /// endpoint.</summary>
        internal LinkEvent? NotServing(string reason, long nowNs)
        {
            rounds.DoesNotLead(Endpoint);
            return DropConnection(reason, nowNs);
        }

        /// <summary>Disconnects from a server that has violated the protocol.</summary>
        internal LinkEvent? OnProtocolError(MalformedException why, long nowNs) =>
            CloseWithError(new Failure(ErrorKind.Connection, $"the server broke the protocol: {why.Message}", why), nowNs);

        /// <summary>Returns whether the next round of connection attempts is scheduled to start after the
        /// given deadline.</summary>
        internal bool IsNextRoundLate(long deadlineNs) => Alarm.IsSet && Alarm.DueNs > deadlineNs;

        /// <summary>Drops the connection in any state, and starts no round.</summary>
        internal void Reset()
        {
            if (IsReady)
                core.Names.Lost();
            Close();
            state = LinkState.BackingOff;
        }

        /// <summary>Allows for a stall. A back-off is no timeout, so it stays as it is.</summary>
        internal void Stalled(long lostNs, long nowNs)
        {
            core.Deadlines.Postpone(scout, lostNs);
            if (IsReady)
            {
                silence.Stalled(nowNs);
                if (Alarm.IsSet) // The link to a fake server has no deadline.
                    SetSilenceDeadline();
            }
            else if (Exists)
            {
                core.Deadlines.Postpone(Alarm, lostNs);
            }
        }

        /// <summary>Closes the link permanently.</summary>
        internal void Close()
        {
            StopScouting();
            EmitDisconnect();
            state = LinkState.Ended;
            core.Deadlines.Clear(core.Names);
            core.Deadlines.Clear(Alarm);
            Outbox.Clear();
        }

        // Notifications from the driver.

        /// <summary>Records that requests have been written to the connection.</summary>
        internal void OnWrite(long nowNs)
        {
            if (silence.OnWrite(nowNs))
                SetSilenceDeadline();
        }

        /// <summary>Handles the failure or closure of the transport.</summary>
        internal LinkEvent? Disconnected(ulong serial, Failure failure, long nowNs)
        {
            ScoutOf(serial)?.TryNext(nowNs);
            return serial == Serial && Exists ? OnConnectionLost(failure, nowNs) : null;
        }

        /// <summary>Processes received bytes and returns the first event. Call <see cref="Next"/> for
        /// the rest.</summary>
        /// <remarks>Bytes from an earlier connection are ignored.</remarks>
        internal LinkEvent? Receive(ulong serial, ReadOnlyMemory<byte> data, long nowNs)
        {
            if (serial != Serial || !Exists)
                return ScoutOf(serial)?.Receive(data, nowNs) is Endpoint leader ? LeaveSilentLeader(leader, nowNs) : null;
            silence.ReceivedNs = nowNs;
            if (scout != null)
            {
                StopScouting();
                SetSilenceDeadline();
            }
            try
            {
                if (state == LinkState.Connecting && !ReadGreeting(ref data, nowNs))
                    return null;
            }
            catch (MalformedException broken)
            {
                return OnProtocolError(broken, nowNs);
            }
            catch (TicketingException unsuitable)
            {
                return CloseWithError(new Failure(unsuitable.Kind, unsuitable.Message), nowNs);
            }
            reader.Add(data);
            return Next(nowNs);
        }

        /// <summary>Reads frames until there is an event for the core or no complete frame
        /// remains.</summary>
        internal LinkEvent? Next(long nowNs)
        {
            while (Exists)
            {
                try
                {
                    var reply = reader.Next();
                    if (reply == null)
                        return null;
                    var linkEvent = ReadReply(reply, nowNs);
                    if (linkEvent != null)
                        return linkEvent;
                }
                catch (MalformedException broken)
                {
                    return OnProtocolError(broken, nowNs);
                }
                catch (TicketingException unsuitable)
                {
                    return CloseWithError(new Failure(unsuitable.Kind, unsuitable.Message), nowNs);
                }
            }
            return null;
        }

        /// <summary>Called when the link's deadline is reached.</summary>
        internal LinkEvent? OnDeadline(long nowNs)
        {
            switch (state)
            {
                case LinkState.Idle:
                    Start(nowNs);
                    return null;
                case LinkState.BackingOff:
                    rounds.Begin();
                    return TryNext(nowNs);
                case LinkState.Pausing:
                    return TryNext(nowNs);
                case LinkState.Resolving:
                    return StopAwaiting(nowNs);
                case LinkState.Connecting:
                    return TimedOut($"no greeting within {connectMs} ms (check the port, and whether it speaks TLS: use " +
                                    "ticketings:// if it does, or else ticketing://; " +
                                    "a service mesh must treat the port as plain TCP)", nowNs);
                case LinkState.HelloSent:
                    return TimedOut($"no welcome within {ClientHandshakeTimeoutMs} ms", nowNs);
                case LinkState.Leaderless:
                    return TimedOut("the node has no known leader", nowNs);
                case LinkState.Ready:
                    return WatchSilence(nowNs);
                default:
                    return null;
            }
        }

        // Connection attempts.

        private LinkEvent? TimedOut(string reason, long nowNs)
        {
            rounds.TimedOut();
            return DropConnection(reason, nowNs);
        }

        private LinkEvent? TryNext(long nowNs)
        {
            if (!rounds.MoveNext())
                return EndRound(nowNs);
            Serial = core.TakeSerial();
            reader = new ReplyReader(); // Frames left from the last connection must not end a lookup either.
            var address = rounds.Current.Address ?? Endpoint.LiteralAddress;
            if (address == null)
            {
                state = LinkState.Resolving;
                core.Deadlines.Set(Alarm, core.Names.LookUp(Endpoint.Host, nowNs));
                return null;
            }
            state = LinkState.Connecting;
            Outbox.Clear();
            handshake = new Handshake(core);
            HasReplied = fallsBack = false;
            connectMs = rounds.HasOthers ? ClientConnectTimeoutSeveralMs : ClientConnectTimeoutMs;
            core.Deadlines.Set(Alarm, nowNs + connectMs * Time.NsPerMs);
            core.Emit(new ConnectTo(Serial, Endpoint, address));
            return null;
        }

        private LinkEvent? EndRound(long nowNs)
        {
            if (rounds.BeginExtra())
            {
                state = LinkState.Pausing;
                core.Deadlines.Set(Alarm, nowNs + ClientExtraRoundDelayMs * Time.NsPerMs);
                return null;
            }
            if (Service.OnRoundFailed(nowNs))
            {
                rounds.Begin();
                return TryNext(nowNs);
            }
            state = LinkState.BackingOff;
            core.Deadlines.Clear(Alarm);
            core.Names.HasRoundFailed = true;
            if (!core.Names.AwaitsAnswer(nowNs))
                return new RoundFailed(rounds.Result());
            ScheduleReconnect(nowNs);
            return null;
        }

        /// <summary>Closes the current connection from the client side.</summary>
        private LinkEvent? CloseWithError(Failure failure, long nowNs)
        {
            EmitDisconnect();
            return OnConnectionLost(failure, nowNs);
        }

        private void EmitDisconnect()
        {
            if (Exists && state != LinkState.Resolving)
                core.Emit(new Disconnect(Serial));
        }

        /// <summary>Cleans up after a connection closes. If the connection was fully established, reports it
        /// as lost. Otherwise, records the failed attempt and tries the next endpoint.</summary>
        private LinkEvent? OnConnectionLost(Failure failure, long nowNs)
        {
            core.Deadlines.Clear(Alarm);
            Outbox.Clear();
            if (state != LinkState.Ready)
                return AttemptFailed(failure, nowNs);
            StopScouting();
            state = LinkState.BackingOff;
            rounds.Lost = rounds.Current;
            core.Names.Lost();
            if (nowNs - readyNs >= ClientBackoffResetMs * Time.NsPerMs)
                backoff.Reset();
            else if (HasReplied)
                backoff.Shorten();
            return new LinkDown(failure.Text);
        }

        private LinkEvent? AttemptFailed(Failure failure, long nowNs)
        {
            var isRefused = failure.Kind == ErrorKind.Auth;
            var isNewSecret = isRefused && servedSecret != null && !servedSecret.SequenceEqual(handshake.Secret);
            if (isRefused && !isNewSecret && core.Names.IsKept(rounds.Current))
            {
                core.Names.IsTrusted = false; // The address may be a stranger's by now.
                failure = new Failure(ErrorKind.Connection, failure.Text);
            }
            rounds.Failed(failure);
            if (!isNewSecret)
                return TryNext(nowNs);
            rounds.Repeat();
            TryNext(nowNs); // There is no event, because there is a place to try.
            fallsBack = true;
            return null;
        }

        // Detecting an unresponsive server.

        private void SetSilenceDeadline() => core.Deadlines.Set(Alarm, silence.NextDueNs());

        private LinkEvent? WatchSilence(long nowNs)
        {
            switch (silence.Poll(nowNs, awaitsReply: !core.Requests.IsEmpty))
            {
                case SilenceAction.Dead:
                    return DropConnection($"nothing received for {Time.Show(nowNs - silence.ReceivedNs)}", nowNs);
                case SilenceAction.Ping:
                    Outbox.Add(Frames.Ping(KeepaliveEcho));
                    break;
                case SilenceAction.Scout:
                    scout = new Scout(core, rounds.Current, handshake);
                    scout.TryNext(nowNs);
                    break;
            }
            SetSilenceDeadline();
            return null;
        }

        private void StopScouting()
        {
            scout?.Stop();
            scout = null;
            silence.IsScouting = false;
        }

        private Scout? ScoutOf(ulong serial) => scout?.Serial == serial ? scout : null;

        private LinkEvent? LeaveSilentLeader(Endpoint leader, long nowNs)
        {
            rounds.LeaderNamed(leader, Endpoint);
            var down = DropConnection($"the server is silent, and {leader} leads now", nowNs);
            backoff.Reset();
            return down;
        }
    }
}
