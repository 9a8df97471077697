using System;
using System.Linq;
using System.Text;
using Ticketing.Wire;
using static Ticketing.ConstantsGen;

namespace Ticketing.Core
{
    /// <summary>What a server has said about itself, with a valid proof.</summary>
    internal sealed class Welcome
    {
        internal Welcome(Reply reply)
        {
            Checks.Welcome(reply.Code, reply.KeepaliveS);
            (Role, KeepaliveNs, Fingerprint) = (reply.Code, reply.KeepaliveS * Time.NsPerS, reply.Fingerprint);
            Leader = Handshake.Leader(reply.Tail);
            if (Role == RoleFollower && Leader == null)
                throw new MalformedException("a follower did not name a leader");
        }

        internal int Role { get; }
        internal long KeepaliveNs { get; }
        internal byte[] Fingerprint { get; }
        internal Endpoint? Leader { get; }
    }

    /// <summary>The client's side of the handshake on one connection.</summary>
    /// <remarks>It throws <see cref="MalformedException"/> if the server violates the protocol, and <see
    /// cref="TicketingException"/> if the server is unsuitable.</remarks>
    internal sealed class Handshake
    {
        private readonly ClientCore core;
        private byte[] received = Array.Empty<byte>();
        private byte[] nonce = Array.Empty<byte>();

        internal Handshake(ClientCore core) => this.core = core;

        internal Greeting? Greeting { get; private set; }
        internal byte[] Secret { get; private set; } = Array.Empty<byte>();
        internal Welcome? Welcome { get; private set; }

        /// <summary>Buffers the server's greeting, and returns it once it is complete. Advances the input past the
        /// consumed bytes.</summary>
        internal Greeting? ReadGreeting(ref ReadOnlyMemory<byte> data)
        {
            var taken = Math.Min(data.Length, GreetingBytes - received.Length);
            received = Bytes.Join(received, data.Slice(0, taken).ToArray());
            data = data.Slice(taken);
            if (!Greeting.Begins(received))
            {
                var isTls = received[0] == 0x15 || received[0] == 0x16;
                var hint = isTls ? " (it speaks TLS: use ticketings://)" : "";
                throw new MalformedException($"no greeting from a ticketing server{hint}");
            }
            if (received.Length < GreetingBytes)
                return null;
            var read = new Greeting(received);
            if (!read.SpeaksOurVersion)
            {
                var text = $"no common version: the server speaks {read.MinVersion} to {read.MaxVersion}, " +
                           $"this client {ProtocolVersion}";
                throw new TicketingException(ErrorKind.Protocol, text);
            }
            return Greeting = read;
        }

        /// <summary>Returns the frame that answers the greeting, with the client's next connection number.</summary>
        internal byte[] HelloFrame(byte[] secret)
        {
            var settings = core.Settings;
            var (clientId, number) = core.TakeHelloIdentity(received);
            (Secret, nonce) = (secret, Hello.ClientNonce(settings.Seed, number));
            return new Hello(ProtocolVersion, clientId, number, nonce, settings.Label).Frame(secret, received);
        }

        /// <summary>Authenticates the server.</summary>
        internal Welcome CheckWelcome(Reply reply)
        {
            if (!Proof.Same(Proof.Of(Secret, received, nonce, reply), reply.Proof))
                throw new TicketingException(ErrorKind.Auth, "the server can't prove it knows the shared secret");
            if (core.Settings.Fingerprint?.SequenceEqual(reply.Fingerprint) == false)
            {
                var found = BitConverter.ToString(reply.Fingerprint).Replace("-", "").ToLowerInvariant();
                throw new TicketingException(ErrorKind.Auth, $"the server is in another cluster, with fingerprint {found}");
            }
            return Welcome = new Welcome(reply);
        }

        /// <summary>Parses the leader address reported by a server. Returns null if the address is
        /// empty.</summary>
        internal static Endpoint? Leader(byte[] leader)
        {
            if (leader.Length == 0)
                return null;
            return Target.Address(Encoding.UTF8.GetString(leader), 0) ??
                   throw new MalformedException($"the leader \"{Checks.Sanitised(leader)}\" is not host:port");
        }
    }

    // Handles the handshake and the server's other connection-level frames.
    internal sealed partial class Link
    {
        private const ulong KeepaliveEcho = 0;

        /// <summary>Replies with a hello frame once the server's greeting is complete, and returns whether it is.</summary>
        private bool ReadGreeting(ref ReadOnlyMemory<byte> data, long nowNs)
        {
            if (handshake.ReadGreeting(ref data) == null)
                return false;
            Outbox.Add(handshake.HelloFrame(fallsBack ? servedSecret! : Secret));
            state = LinkState.HelloSent;
            core.Deadlines.Set(Alarm, nowNs + ClientHandshakeTimeoutMs * Time.NsPerMs);
            return true;
        }

        /// <summary>Handles connection-level replies, and returns all other replies to the core.</summary>
        private LinkEvent? ReadReply(Reply reply, long nowNs)
        {
            if (reply.Op == ReplyError)
                return ReadError(reply, nowNs);
            if (reply.Op == ReplyWelcome && state == LinkState.HelloSent)
                return OnWelcome(handshake.CheckWelcome(reply), nowNs);
            if (reply.Op == ReplyLeader && (IsReady || state == LinkState.Leaderless))
                return OnRedirect(reply.Tail, nowNs);
            if (!IsReady || reply.Op == ReplyWelcome)
                throw new MalformedException($"unexpected frame {(char)reply.Op}");
            if (reply.Op != ReplyPing || reply.Id != KeepaliveEcho)
                return new ReplyReceived(reply);
            if (silence.PingedNs == Deadlines.Never)
                throw new MalformedException("a reply to a ping that was not sent");
            silence.PingedNs = Deadlines.Never;
            SetSilenceDeadline(); // The next ping may be due before the old deadline.
            return null;
        }

        private LinkEvent? OnWelcome(Welcome welcome, long nowNs)
        {
            rounds.IsWelcomed = true;
            if (welcome.Role == RoleStandalone && Service.ExpectsCluster)
            {
                return DropConnection("it is a single server, but the URL has several endpoints; single servers don't " +
                                      "exclude each other's holders, so list only one, or the nodes of one cluster", nowNs);
            }
            if (!Service.Admits(welcome, nowNs))
            {
                core.Names.IsTrusted = false; // Only fresh addresses may move the client.
                return DropConnection("it belongs to another service than this client's", nowNs);
            }
            if (welcome.Role == RoleUnknown)
            {
                state = LinkState.Leaderless;
                core.Deadlines.Set(Alarm, nowNs + ClientNoLeaderWaitMs * Time.NsPerMs);
                return null;
            }
            if (welcome.Leader != null)
                rounds.LeaderNamed(welcome.Leader, Endpoint);
            if (welcome.Role != RoleFollower)
                return BecomeReady(welcome, nowNs);
            rounds.HasMetFollower = true;
            return DropConnection($"a follower whose leader is {welcome.Leader}", nowNs);
        }

        private LinkEvent BecomeReady(Welcome welcome, long nowNs)
        {
            state = LinkState.Ready;
            if (isFirstConnection)
                backoff.Reset();
            isFirstConnection = false;
            Service.Served(Endpoint, welcome);
            core.Names.Served(welcome, nowNs);
            silence = new Silence(welcome.KeepaliveNs, welcome.Role == RoleLeader, nowNs);
            if (servedSecret != null)
                silence.ReconnectedNs = nowNs;
            (servedSecret, readyNs) = (handshake.Secret, nowNs);
            SetSilenceDeadline();
            return new LinkReady();
        }

        private LinkEvent? ReadError(Reply reply, long nowNs)
        {
            Checks.ErrorCode(reply.Code);
            var (name, kindName, closes, _) = Errors[reply.Code];
            var text = ClientCore.DescribeError(reply);
            if (IsReady)
            {
                if (reply.Id != 0)
                    return new ReplyReceived(reply);
                if (reply.Code == ErrorNotServing)
                    return NotServing(text, nowNs);
                if (!closes)
                    throw new MalformedException($"{name} without a request");
                return new LinkRefused(reply.Code, text);
            }
            if (reply.Code == ErrorTakenOver)
                core.OnHelloOutranked();
            var kind = kindName == "auth" ? ErrorKind.Auth : kindName == "protocol" ? ErrorKind.Protocol : ErrorKind.Connection;
            if (reply.Code == ErrorAuthFailed)
            {
                text += handshake.Secret.Length == 0
                    ? " (no secret is set: use option Secret, TICKETING_SECRET or TICKETING_SECRET_FILE)"
                    : $" (the secret came from {core.Settings.SecretSource})";
            }
            return CloseWithError(new Failure(kind, text), nowNs);
        }

        private LinkEvent? OnRedirect(byte[] leader, long nowNs)
        {
            var named = Handshake.Leader(leader);
            if (named != null && !IsReady)
                Service.HasLeader(handshake.Welcome!);
            rounds.TryAgain(named);
            rounds.LeaderNamed(named, Endpoint);
            return DropConnection($"the server redirects clients {(named == null ? "elsewhere" : $"to {named}")}", nowNs);
        }
    }
}
