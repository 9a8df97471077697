using System;
using System.Linq;
using System.Text;
using Ticketing.Wire;
using static Ticketing.ConstantsGen;

namespace Ticketing.Core
{
    // Handles the handshake (greeting, hello and welcome) and the server's other connection-level frames.
    internal sealed partial class Link
    {
        private const ulong KeepaliveEcho = 0;

        private byte[] greeting = Array.Empty<byte>();
        private byte[] nonce = Array.Empty<byte>();
        private uint hellos;

        /// <summary>Buffers the server's greeting until it is complete, then replies with a hello frame.
        /// Advances the input past the consumed bytes.</summary>
        private News? ReadGreeting(ref ReadOnlyMemory<byte> data, long nowNs)
        {
            var taken = Math.Min(data.Length, GreetingBytes - greeting.Length);
            greeting = Bytes.Join(greeting, data.Slice(0, taken).ToArray());
            data = data.Slice(taken);
            if (!Greeting.Begins(greeting))
            {
                var isTls = greeting[0] == 0x15 || greeting[0] == 0x16;
                var hint = isTls ? " (it speaks TLS: use ticketings://)" : "";
                throw new MalformedException($"no greeting from a ticketing server{hint}");
            }
            if (greeting.Length < GreetingBytes)
                return null;
            var read = new Greeting(greeting);
            if (!read.SpeaksOurVersion)
            {
                var text = $"no common version: the server speaks {read.MinVersion} to {read.MaxVersion}, this client " +
                           $"{ProtocolVersionMin} to {ProtocolVersion}";
                return Drop(new Failure(ErrorKind.Protocol, text), nowNs);
            }
            hellos++;
            var settings = core.Settings;
            nonce = Hello.ClientNonce(settings.Seed, hellos);
            Version = read.CommonVersion;
            var hello = new Hello(Version, settings.ClientId, hellos, nonce, settings.Label.For(Version));
            Outbox.Add(hello.Frame(settings.Secret, greeting));
            state = LinkState.HelloSent;
            core.Deadlines.Set(Alarm, nowNs + ClientHandshakeTimeoutMs * Time.NsPerMs);
            return null;
        }

        /// <summary>Handles connection-level replies, and returns all other replies to the core.</summary>
        private News? ReadReply(Reply reply, long nowNs)
        {
            if (reply.Op == ReplyError)
                return ReadError(reply, nowNs);
            if (reply.Op == ReplyWelcome && state == LinkState.HelloSent)
                return ReadWelcome(reply, nowNs);
            if (reply.Op == ReplyLeader && (IsReady || state == LinkState.Leaderless))
                return LeaderMoved(reply.Tail, nowNs);
            if (!IsReady || reply.Op == ReplyWelcome)
                throw new MalformedException($"unexpected frame {(char)reply.Op}");
            if (reply.Op != ReplyPing || reply.Id != KeepaliveEcho)
                return new ReplyNews(reply);
            if (!isPingUnanswered)
                throw new MalformedException("a reply to a ping that was not sent");
            isPingUnanswered = false;
            SetSilenceDeadline(); // The next ping may be due before the old deadline.
            return null;
        }

        private News? ReadWelcome(Reply reply, long nowNs)
        {
            var settings = core.Settings;
            if (!Proof.Same(Proof.Of(settings.Secret, greeting, nonce, reply), reply.Proof))
                return Drop(new Failure(ErrorKind.Auth, "the server can't prove it knows the shared secret"), nowNs);
            if (settings.Fingerprint != null && !settings.Fingerprint.SequenceEqual(reply.Fingerprint))
            {
                var found = BitConverter.ToString(reply.Fingerprint).Replace("-", "").ToLowerInvariant();
                return Drop(new Failure(ErrorKind.Auth, $"the server is in another cluster, with fingerprint {found}"), nowNs);
            }
            Checks.Welcome(reply.Code, reply.KeepaliveS);
            var named = Leader(reply.Tail);
            rounds.IsWelcomed = true;
            keepaliveNs = reply.KeepaliveS * Time.NsPerS;
            if (reply.Code == RoleFollower)
            {
                rounds.LeaderNamed(named ?? throw new MalformedException("a follower did not name a leader"), Endpoint);
                rounds.HasMetFollower = true;
                return Reconnect($"a follower whose leader is {named}", nowNs);
            }
            if (reply.Code == RoleUnknown)
            {
                state = LinkState.Leaderless;
                core.Deadlines.Set(Alarm, nowNs + ClientNoLeaderWaitMs * Time.NsPerMs);
                return null;
            }
            if (named != null)
                rounds.LeaderNamed(named, Endpoint);
            return BecomeReady(nowNs);
        }

        private News BecomeReady(long nowNs)
        {
            state = LinkState.Ready;
            if (isFirstConnection)
                backoff.Reset();
            isFirstConnection = false;
            readyNs = receivedNs = nowNs;
            SetSilenceDeadline();
            return new LinkReady();
        }

        private News? ReadError(Reply reply, long nowNs)
        {
            Checks.ErrorCode(reply.Code);
            var (name, kindName, closes, _) = Errors[reply.Code];
            var text = ClientCore.Said(reply);
            if (IsReady)
            {
                if (reply.Id != 0)
                    return new ReplyNews(reply);
                if (reply.Code == ErrorNotServing)
                    return NotServing(text, nowNs);
                if (!closes)
                    throw new MalformedException($"{name} without a request");
                return new LinkRefused(reply.Code, text);
            }
            var kind = kindName == "auth" ? ErrorKind.Auth : kindName == "protocol" ? ErrorKind.Protocol : ErrorKind.Connection;
            if (reply.Code == ErrorAuthFailed)
            {
                text += core.Settings.Secret.Length == 0
                    ? " (no secret is set: use option Secret, TICKETING_SECRET or TICKETING_SECRET_FILE)"
                    : " (check option Secret, TICKETING_SECRET or TICKETING_SECRET_FILE)";
            }
            return Drop(new Failure(kind, text), nowNs);
        }

        private News? LeaderMoved(byte[] leader, long nowNs)
        {
            var named = Leader(leader);
            rounds.TryAgain(named);
            rounds.LeaderNamed(named, Endpoint);
            return Reconnect($"the server redirects clients {(named == null ? "elsewhere" : $"to {named}")}", nowNs);
        }

        /// <summary>Parses the leader address reported by a server. Returns null if the address is
        /// empty.</summary>
        private static Endpoint? Leader(byte[] leader)
        {
            if (leader.Length == 0)
                return null;
            return Target.Address(Encoding.UTF8.GetString(leader), 0) ??
                   throw new MalformedException($"the leader \"{Checks.Sanitised(leader)}\" is not host:port");
        }
    }
}
