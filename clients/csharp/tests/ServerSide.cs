using System;
using System.Collections.Generic;
using System.Linq;
using Ticketing.Wire;
using static Ticketing.ConstantsGen;

namespace Ticketing.Tests
{
    /// <summary>The scripted server's side of the frames: it reads requests and writes replies.</summary>
    /// <remarks>Values are ulong for integers, byte[] for bytes and text, and byte[][] for keys.</remarks>
    internal static class ServerSide
    {
        // A field with the size 0 takes the rest of the frame.
        private static readonly Layout[] Requests =
        {
            new Layout("hello", OpHello, "version:1 client_id:8 connection:4 client_nonce:16 mac:32 label:0"),
            new Layout("acquire", OpAcquire, "request_id:8 wait_ms:4 lease_ms:4 key:0"),
            new Layout("acquire_set", OpAcquireSet, "request_id:8 wait_ms:4 lease_ms:4 keys:0"),
            new Layout("acquire_limited", OpAcquireLimited, "request_id:8 wait_ms:4 lease_ms:4 limit:2 key:0"),
            new Layout("inspect", OpInspect, "request_id:8 key:0"),
            new Layout("release", OpRelease, "request_id:8 token:8 key:0"),
            new Layout("extend", OpExtend, "request_id:8 token:8 lease_ms:4 key:0"),
            new Layout("cancel", OpCancel, "request_id:8 acquire_id:8 key:0"),
            new Layout("ping", OpPing, "echo:8"),
        };

        private static readonly Layout[] Replies =
        {
            new Layout("welcome", ReplyWelcome, "role:1 keepalive_s:2 fingerprint:32 proof:32 leader:0"),
            new Layout("granted", ReplyGranted, "request_id:8 token:8 waited_ms:4"),
            new Layout("timed_out", ReplyTimedOut, "request_id:8"),
            new Layout("overloaded", ReplyOverloaded, "request_id:8"),
            new Layout("released", ReplyReleased, "request_id:8"),
            new Layout("not_held", ReplyNotHeld, "request_id:8"),
            new Layout("extended", ReplyExtended, "request_id:8 lease_ms:4"),
            new Layout("cancelled", ReplyCancelled, "request_id:8"),
            new Layout("dropped", ReplyDropped, "token:8 reason:1"),
            new Layout("holders", ReplyHolders, "request_id:8 holders:4 waiters:4 paused_ms:4 oldest:0"),
            new Layout("leader", ReplyLeader, "leader:0"),
            new Layout("error", ReplyError, "request_id:8 code:1 text:0"),
            new Layout("ping", ReplyPing, "echo:8"),
        };

        /// <summary>Encodes a whole frame. The values must be exactly the frame's fields.</summary>
        internal static byte[] EncodeReply(string name, IReadOnlyDictionary<string, object> values)
        {
            var layout = Replies.Single(one => one.Name == name);
            if (values.Count != layout.Fields.Length)
                throw new ArgumentException($"{name} has {layout.Fields.Length} fields, not {values.Count}");
            var body = layout.Fields.SelectMany(field => Put(field, values[field.Name])).ToArray();
            return new[] { layout.Op, (byte)(body.Length >> 8), (byte)body.Length }.Concat(body).ToArray();
        }

        /// <summary>Decodes one whole frame into its name and fields.</summary>
        /// <exception cref="MalformedException">A server would refuse the frame.</exception>
        internal static (string Name, Dictionary<string, object> Values) DecodeRequest(byte[] frame)
        {
            var layout = Requests.Single(one => one.Op == frame[0]);
            var length = frame.Length - HeaderBytes;
            var (low, high) = ClientBodyBytes[frame[0]];
            if (length != (frame[1] << 8 | frame[2]) || length < low || length > high)
                throw new MalformedException($"a body of {length} bytes");
            var values = new Dictionary<string, object>();
            var at = HeaderBytes;
            foreach (var field in layout.Fields)
            {
                var size = field.Size == 0 ? frame.Length - at : field.Size;
                values[field.Name] = Get(field, frame.AsSpan(at, size));
                at += size;
            }
            Check(layout.Name, values);
            return (layout.Name, values);
        }

        private static IEnumerable<byte> Put(Field field, object value) =>
            value is ulong number ? BitConverter.GetBytes(number).Take(field.Size).Reverse() : (byte[])value;

        private static object Get(Field field, ReadOnlySpan<byte> bytes)
        {
            if (field.Name == "keys")
                return Keys(bytes);
            if (field.Size == 0 || field.Size > 8)
                return bytes.ToArray();
            ulong number = 0;
            foreach (var value in bytes)
                number = number << 8 | value;
            return number;
        }

        private static byte[][] Keys(ReadOnlySpan<byte> bytes)
        {
            var keys = new byte[bytes[0]][];
            if (keys.Length < SetKeysMin || keys.Length > SetKeysMax)
                throw new MalformedException($"a set of {keys.Length} keys");
            bytes = bytes.Slice(1);
            for (var at = 0; at < keys.Length; at++)
            {
                var length = bytes.IsEmpty ? 0 : bytes[0];
                if (length < KeyBytesMin || length > KeyBytesMax || length >= bytes.Length)
                    throw new MalformedException("a key of a wrong length");
                keys[at] = bytes.Slice(1, length).ToArray();
                if (at > 0 && keys[at - 1].AsSpan().SequenceCompareTo(keys[at]) >= 0)
                    throw new MalformedException("the keys are not strictly rising");
                bytes = bytes.Slice(1 + length);
            }
            return bytes.IsEmpty ? keys : throw new MalformedException("the keys do not fill the body");
        }

        private static void Check(string name, IReadOnlyDictionary<string, object> values)
        {
            int Number(string field) => (int)(ulong)values[field];
            if (values.TryGetValue("lease_ms", out var lease) && ((ulong)lease < LeaseMsMin || (ulong)lease > LeaseMsMax))
                throw new MalformedException($"a lease of {lease} ms");
            if (name == "acquire_limited" && Number("limit") < HolderLimitMin)
                throw new MalformedException($"a limit of {Number("limit")}");
            if (name == "hello")
                Checks.Label((byte[])values["label"]);
        }

        private sealed class Layout
        {
            internal Layout(string name, byte op, string fields)
            {
                Name = name;
                Op = op;
                Fields = fields.Split(' ').Select(field => new Field(field.Split(':'))).ToArray();
            }

            internal string Name { get; }
            internal byte Op { get; }
            internal Field[] Fields { get; }
        }

        private sealed class Field
        {
            internal Field(string[] words)
            {
                Name = words[0];
                Size = int.Parse(words[1]);
            }

            internal string Name { get; }
            internal int Size { get; }
        }
    }
}
