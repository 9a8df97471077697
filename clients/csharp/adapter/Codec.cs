using System;
using System.Collections.Generic;
using System.Linq;
using Ticketing.Wire;
using static Ticketing.ConstantsGen;

namespace Ticketing.Adapter
{
    /// <summary>Encodes and decodes all client and server frames. Only tests and the adapter need
    /// this.</summary>
    /// <remarks>Values are ulong for integers, byte[] for bytes and text, and byte[][] for keys.</remarks>
    internal static class Codec
    {
        /// <summary>The field layout for each frame type. If the last field's size is given as 0, that field
        /// has a variable length.</summary>
        private static readonly Dictionary<string, Layout[]> Frames = new Dictionary<string, Layout[]>
        {
            ["client"] = new[]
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
            },
            ["server"] = new[]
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
            },
        };

        /// <summary>Encodes a complete frame, including its header.</summary>
        /// <exception cref="MalformedException">A value is missing or out of bounds.</exception>
        internal static byte[] Encode(string direction, string name, IReadOnlyDictionary<string, object> values)
        {
            var layout = Frames[direction].FirstOrDefault(one => one.Name == name) ??
                         throw new MalformedException($"a {direction} sends no frame {name}");
            if (values.Count != layout.Fields.Length)
                throw new MalformedException($"{name} has {layout.Fields.Length} fields, not {values.Count}");
            var body = layout.Fields.SelectMany(field =>
                Put(field, values.TryGetValue(field.Name, out var value) ? value : "nothing")).ToArray();
            if (body.Length > ushort.MaxValue)
                throw new MalformedException($"a body of {body.Length} bytes");
            var frame = new[] { layout.Op, (byte)(body.Length >> 8), (byte)body.Length }.Concat(body).ToArray();
            Decode(direction, frame); // Rejects out-of-range values.
            return frame;
        }

        /// <summary>Decodes one complete frame into its name and fields.</summary>
        /// <exception cref="MalformedException">The frame violates the protocol.</exception>
        internal static (string Name, Dictionary<string, object> Values) Decode(string direction, byte[] frame)
        {
            var layout = frame.Length == 0 ? null : Frames[direction].FirstOrDefault(one => one.Op == frame[0]);
            if (layout == null || frame.Length < HeaderBytes)
                throw new MalformedException("there is no whole header of a frame");
            var length = frame.Length - HeaderBytes;
            var (low, high) = (direction == "client" ? ClientBodyBytes : ServerBodyBytes)[frame[0]];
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
            Check(direction, layout.Name, values);
            return (layout.Name, values);
        }

        private static IEnumerable<byte> Put(Field field, object value)
        {
            switch (value)
            {
                case ulong number when field.Size > 0 && field.Size <= 8 && (field.Size == 8 || number >> 8 * field.Size == 0):
                    return BitConverter.GetBytes(number).Take(field.Size).Reverse();
                case byte[] bytes when field.Size == 0 ? field.Name != "keys" : field.Size == bytes.Length && field.Size > 8:
                    return bytes;
                case byte[][] keys when field.Name == "keys" && keys.Length < 256 && keys.All(key => key.Length < 256):
                    return new[] { (byte)keys.Length }.Concat(keys.SelectMany(key => key.Prepend((byte)key.Length)));
                default:
                    throw new MalformedException($"{field.Name} does not fit");
            }
        }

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

        private static void Check(string direction, string name, IReadOnlyDictionary<string, object> values)
        {
            int Number(string field) => (int)(ulong)values[field];
            if (direction == "client" && values.TryGetValue("lease_ms", out var lease) &&
                ((ulong)lease < LeaseMsMin || (ulong)lease > LeaseMsMax))
                throw new MalformedException($"a lease of {lease} ms");
            if (name == "acquire_limited" && Number("limit") < HolderLimitMin)
                throw new MalformedException($"a limit of {Number("limit")}");
            if (name == "hello" && Number("version") >= Checks.SharingVersion)
                Checks.Label((byte[])values["label"]);
            else if (name == "hello" && ((byte[])values["label"]).Any(value => value < 0x21 || value > 0x7E))
                throw new MalformedException("the label is not printable ASCII without spaces");
            else if (name == "holders")
                Reply.ParseHolders((byte[])values["oldest"]);
            else if (name == "welcome")
                Checks.Welcome(Number("role"), Number("keepalive_s"));
            else if (name == "dropped")
                Checks.DropReason(Number("reason"));
            else if (name == "error")
                Checks.ErrorCode(Number("code"));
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
