using System;
using System.Linq;
using Ticketing.Wire;
using static Ticketing.ConstantsGen;

namespace Ticketing.Core
{
    /// <summary>Asks other nodes who leads, while the client keeps its connection to a silent leader.</summary>
    /// <remarks>It makes one short connection after another, until it finds a new leader or is stopped.</remarks>
    internal sealed class Scout : Alarm
    {
        private readonly ClientCore core;
        private readonly Endpoint suspectEndpoint;

        /// <summary>The completed handshake with the silent leader.</summary>
        private readonly Handshake suspect;

        private readonly Rounds rounds;
        private Handshake handshake;
        private ReplyReader reader = new ReplyReader();

        internal Scout(ClientCore core, Place suspectPlace, Handshake suspect)
        {
            this.core = core;
            this.suspect = suspect;
            suspectEndpoint = suspectPlace.Endpoint;
            handshake = new Handshake(core);
            // A single endpoint may still lead to other nodes: a load balancer, or several addresses.
            var others = core.Settings.Endpoints.Where(endpoint => !endpoint.Equals(suspectEndpoint)).ToArray();
            rounds = new Rounds(others.Length > 0 ? others : core.Settings.Endpoints) { Lost = suspectPlace };
            rounds.Begin();
        }

        /// <summary>The serial number of the scout's connection, or 0 between connections.</summary>
        internal ulong Serial { get; private set; }

        /// <summary>The host name whose look-up the scout waits for, if any.</summary>
        internal string? Awaited { get; private set; }

        /// <summary>Closes the scout's connection, if it has one.</summary>
        internal void Stop()
        {
            if (Serial != 0 && Awaited == null)
                core.Emit(new Disconnect(Serial));
            Serial = 0;
            core.Deadlines.Clear(this);
        }

        /// <summary>Goes on to the next node. This is also what the scout's timer does.</summary>
        internal void TryNext(long nowNs)
        {
            Stop();
            if (Awaited != null) // The scout tries the name's last answer, new or old.
                rounds.Resolved(rounds.Current.Endpoint, core.Names.Answer(Awaited));
            Awaited = null;
            if (!rounds.MoveNext())
            {
                rounds.Begin();
                Pause(ClientEarlyPingDivisor, nowNs);
                return;
            }
            Serial = core.TakeSerial();
            (handshake, reader) = (new Handshake(core), new ReplyReader());
            var endpoint = rounds.Current.Endpoint;
            var address = rounds.Current.Address ?? endpoint.LiteralAddress;
            if (address == null)
            {
                Awaited = endpoint.Host;
                core.Deadlines.Set(this, core.Names.LookUp(Awaited, nowNs));
                return;
            }
            SetTimeout(ClientConnectTimeoutSeveralMs, nowNs);
            core.Emit(new ConnectTo(Serial, endpoint, address) { IsScout = true });
        }

        /// <summary>Returns the new leader, if the bytes prove that there is one.</summary>
        internal Endpoint? Receive(ReadOnlyMemory<byte> data, long nowNs)
        {
            try
            {
                if (handshake.Greeting == null && !ReadGreeting(ref data, nowNs))
                    return null;
                reader.Add(data);
                var reply = reader.Next();
                if (reply != null && reply.Op != ReplyWelcome)
                    throw new MalformedException("the node sent no welcome");
                return reply == null ? null : OnWelcome(handshake.CheckWelcome(reply), nowNs);
            }
            catch (Exception problem) when (problem is MalformedException || problem is TicketingException)
            {
                TryNext(nowNs);
                return null;
            }
        }

        private bool ReadGreeting(ref ReadOnlyMemory<byte> data, long nowNs)
        {
            var greeting = handshake.ReadGreeting(ref data);
            if (greeting == null)
                return false;
            // A hello to the suspect itself would take over the client's connection.
            if (greeting.Mode != ModeCluster || greeting.Slot == suspect.Greeting!.Slot)
                throw new MalformedException("not another node");
            core.Emit(new SendHello(handshake.HelloFrame(suspect.Secret)));
            SetTimeout(ClientHandshakeTimeoutMs, nowNs);
            return true;
        }

        private Endpoint? OnWelcome(Welcome welcome, long nowNs)
        {
            var before = suspect.Welcome!;
            var knowsLeader = welcome.Role == RoleLeader || welcome.Role == RoleFollower;
            if (!knowsLeader || !welcome.Fingerprint.SequenceEqual(before.Fingerprint))
            {
                TryNext(nowNs);
                return null;
            }
            Stop();
            if (welcome.Role == RoleLeader)
            {
                // The endpoint is known to work, unlike the node's own address, unless it is shared.
                var endpoint = rounds.Current.Endpoint;
                return endpoint.Equals(suspectEndpoint) ? welcome.Leader ?? endpoint : endpoint;
            }
            if (!Equals(welcome.Leader, before.Leader))
                return welcome.Leader;
            Pause(ClientScoutDivisor, nowNs);
            return null;
        }

        private void SetTimeout(long limitMs, long nowNs) => core.Deadlines.Set(this, nowNs + limitMs * Time.NsPerMs);

        private void Pause(long keepaliveDivisor, long nowNs) =>
            core.Deadlines.Set(this, nowNs + suspect.Welcome!.KeepaliveNs / keepaliveDivisor);
    }
}
