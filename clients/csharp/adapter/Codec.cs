using System;
using System.Collections.Generic;
using System.Linq;
using System.Text;
using Ticketing.Wire;
using static Ticketing.ConstantsGen;

namespace Ticketing.Adapter
{
    /// <summary>Runs the client's own encoders and decoders on fields that have the spec's names.</summary>
    /// <remarks>Values are ulong for integers, byte[] for bytes and text, and byte[][] for keys.</remarks>
    internal static class Codec
    {
        internal static byte[] EncodeRequest(string name, IReadOnlyDictionary<string, object> values)
        {
            ulong Long(string field) => (ulong)values[field];
            uint Int(string field) => (uint)Long(field);
            ulong Id() => Long("request_id");
            LockKey Key() => (byte[])values["key"];
            LockKey[] Keys() => ((byte[][])values["keys"]).Select(key => (LockKey)key).ToArray();
            return name switch
            {
                "hello" => EncodeHello(values),
                "acquire" => Frames.Acquire(Id(), Int("wait_ms"), Int("lease_ms"), Key()),
                "acquire_set" => Frames.AcquireSet(Id(), Int("wait_ms"), Int("lease_ms"), Keys()),
                "acquire_limited" => Frames.AcquireLimited(Id(), Int("wait_ms"), Int("lease_ms"), (ushort)Long("limit"), Key()),
                "inspect" => Frames.Inspect(Id(), Key()),
                "release" => Frames.Release(Id(), Long("token"), Key()),
                "extend" => Frames.Extend(Id(), Long("token"), Int("lease_ms"), Key()),
                "cancel" => Frames.Cancel(Id(), Long("acquire_id"), Key()),
                "ping" => Frames.Ping(Long("echo")),
                _ => throw new ArgumentException($"a client sends no {name}"),
            };
        }

        /// <summary>Returns the MAC that the client puts into its hello.</summary>
        internal static byte[] Mac(IReadOnlyDictionary<string, object> values)
        {
            var (frame, macAt) = HelloFrame(values, (byte[])values["secret"], (byte[])values["greeting"]);
            return frame.AsSpan(macAt, ClientMacBytes).ToArray();
        }

        /// <summary>Decodes one whole frame, and checks its values as the core does.</summary>
        /// <exception cref="MalformedException">The frame violates the protocol.</exception>
        internal static (string Name, Dictionary<string, object> Values) DecodeReply(byte[] frame)
        {
            var reader = new ReplyReader();
            reader.Add(frame);
            var reply = reader.Next();
            if (reply == null || reader.Next() != null)
                throw new MalformedException("not one whole frame");
            if (reply.Op == ReplyWelcome)
                Checks.Welcome(reply.Code, reply.KeepaliveS);
            else if (reply.Op == ReplyDropped)
                Checks.DropReason(reply.Code);
            else if (reply.Op == ReplyError)
                Checks.ErrorCode(reply.Code);
            return Describe(reply);
        }

        private static byte[] EncodeHello(IReadOnlyDictionary<string, object> values)
        {
            // The client computes the MAC itself, but these vectors have an arbitrary one.
            var (frame, macAt) = HelloFrame(values, Array.Empty<byte>(), Array.Empty<byte>());
            ((byte[])values["mac"]).CopyTo(frame, macAt);
            return frame;
        }

        private static (byte[] Frame, int MacAt) HelloFrame(
            IReadOnlyDictionary<string, object> values, byte[] secret, byte[] greeting)
        {
            var label = (byte[])values["label"];
            var hello = new Hello((byte)(ulong)values["version"], (ulong)values["client_id"], (uint)(ulong)values["connection"],
                                  (byte[])values["client_nonce"], label);
            var frame = hello.Frame(secret, greeting);
            return (frame, frame.Length - label.Length - ClientMacBytes);
        }

        private static (string, Dictionary<string, object>) Describe(Reply reply)
        {
            var id = ("request_id", reply.Id);
            ulong code = reply.Code, ms = reply.Ms;
            var seen = reply.Inspection!;
            return reply.Op switch
            {
                ReplyWelcome => Named("welcome", ("role", code), ("keepalive_s", (ulong)reply.KeepaliveS),
                                      ("fingerprint", reply.Fingerprint), ("proof", reply.Proof), ("leader", reply.Tail)),
                ReplyGranted => Named("granted", id, ("token", reply.Token), ("waited_ms", ms)),
                ReplyTimedOut => Named("timed_out", id),
                ReplyOverloaded => Named("overloaded", id),
                ReplyReleased => Named("released", id),
                ReplyNotHeld => Named("not_held", id),
                ReplyCancelled => Named("cancelled", id),
                ReplyExtended => Named("extended", id, ("lease_ms", ms)),
                ReplyHolders => Named("holders", id, ("holders", (ulong)seen.HolderCount), ("waiters", (ulong)seen.WaiterCount),
                                      ("paused_ms", Ms(seen.PausedFor)), ("oldest", seen.Holders.SelectMany(Entry).ToArray())),
                ReplyDropped => Named("dropped", ("token", reply.Token), ("reason", code)),
                ReplyLeader => Named("leader", ("leader", reply.Tail)),
                ReplyError => Named("error", id, ("code", code), ("text", reply.Tail)),
                ReplyPing => Named("ping", ("echo", reply.Id)),
                _ => throw new InvalidOperationException($"the client accepted op {reply.Op}"),
            };
        }

        private static (string, Dictionary<string, object>) Named(string name, params (string Name, object Value)[] values) =>
            (name, values.ToDictionary(one => one.Name, one => one.Value));

        /// <summary>Rebuilds a holder's part of the field "oldest", whose bytes the client doesn't keep.</summary>
        private static IEnumerable<byte> Entry(Holder holder)
        {
            var label = Encoding.UTF8.GetBytes(holder.Label);
            return Bytes.Join(BigEndian(holder.Token, 8), BigEndian((ulong)(holder.Limit ?? HolderLimitShared), 2),
                              BigEndian(Ms(holder.Remaining), 4), BigEndian((ulong)label.Length, 1), label);
        }

        private static ulong Ms(TimeSpan time) => (ulong)(time.Ticks / TimeSpan.TicksPerMillisecond);

        private static byte[] BigEndian(ulong number, int size) =>
            Enumerable.Range(1, size).Select(at => (byte)(number >> 8 * (size - at))).ToArray();
    }
}
