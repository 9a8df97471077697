using System;
using System.Buffers.Binary;
using System.Collections.Generic;
using static Ticketing.ConstantsGen;

namespace Ticketing.Wire
{
    /// <summary>A decoded server frame. The opcode determines which properties are meaningful.</summary>
    internal sealed class Reply
    {
        private static readonly byte[] Nothing = Array.Empty<byte>();

        internal byte Op { get; set; }

        /// <summary>The request id. In a reply to a ping, this is the value that the server echoed
        /// back.</summary>
        internal ulong Id { get; set; }

        /// <summary>The token of a granted or dropped ticket.</summary>
        internal ulong Token { get; set; }

        /// <summary>A duration in milliseconds: the time spent waiting (in a "granted" reply) or the length
        /// of the lease (in an "extended" reply).</summary>
        internal uint Ms { get; set; }

        /// <summary>The error code, the reason a ticket was dropped, or the server's role, depending on the
        /// frame type.</summary>
        internal byte Code { get; set; }

        internal ushort KeepaliveS { get; set; }
        internal byte[] Fingerprint { get; set; } = Nothing;
        internal byte[] Proof { get; set; } = Nothing;

        /// <summary>The leader's address or an error message, depending on the frame type.</summary>
        internal byte[] Tail { get; set; } = Nothing;

        internal Inspection? Inspection { get; set; }

        /// <summary>Parses a frame whose length has already been validated.</summary>
        internal static Reply Parse(ReadOnlySpan<byte> frame)
        {
            var reply = new Reply { Op = frame[0] };
            var body = frame.Slice(HeaderBytes);
            switch (reply.Op)
            {
                case ReplyWelcome:
                    reply.Code = body[0];
                    reply.KeepaliveS = BinaryPrimitives.ReadUInt16BigEndian(body.Slice(1));
                    reply.Fingerprint = body.Slice(3, FingerprintBytes).ToArray();
                    reply.Proof = body.Slice(3 + FingerprintBytes, ProofBytes).ToArray();
                    reply.Tail = body.Slice(3 + FingerprintBytes + ProofBytes).ToArray();
                    break;
                case ReplyLeader:
                    reply.Tail = body.ToArray();
                    break;
                case ReplyDropped:
                    reply.Token = BinaryPrimitives.ReadUInt64BigEndian(body);
                    reply.Code = body[8];
                    break;
                default:
                    reply.Id = BinaryPrimitives.ReadUInt64BigEndian(body);
                    ParseRest(reply, body.Slice(8));
                    break;
            }
            return reply;
        }

        private static void ParseRest(Reply reply, ReadOnlySpan<byte> rest)
        {
            if (reply.Op == ReplyGranted)
            {
                reply.Token = BinaryPrimitives.ReadUInt64BigEndian(rest);
                reply.Ms = BinaryPrimitives.ReadUInt32BigEndian(rest.Slice(8));
            }
            else if (reply.Op == ReplyExtended)
            {
                reply.Ms = BinaryPrimitives.ReadUInt32BigEndian(rest);
            }
            else if (reply.Op == ReplyError)
            {
                reply.Code = rest[0];
                reply.Tail = rest.Slice(1).ToArray();
            }
            else if (reply.Op == ReplyHolders)
            {
                reply.Inspection = new Inspection(ParseHolders(rest.Slice(12)), BinaryPrimitives.ReadUInt32BigEndian(rest),
                                                  BinaryPrimitives.ReadUInt32BigEndian(rest.Slice(4)),
                                                  BinaryPrimitives.ReadUInt32BigEndian(rest.Slice(8)));
            }
        }

        /// <summary>Parses the entries at the end of a "holders" reply.</summary>
        /// <exception cref="MalformedException">An entry is invalid, or there are too many.</exception>
        private static IReadOnlyList<Holder> ParseHolders(ReadOnlySpan<byte> rest)
        {
            const int fixedBytes = 15; // The token, the limit, the remaining time and the label's length.
            var holders = new List<Holder>();
            while (!rest.IsEmpty)
            {
                if (holders.Count == InspectHoldersMax)
                    throw new MalformedException($"more than {InspectHoldersMax} holders are listed");
                if (rest.Length < fixedBytes || rest.Length < fixedBytes + rest[fixedBytes - 1])
                    throw new MalformedException("a holder is cut off");
                var limit = BinaryPrimitives.ReadUInt16BigEndian(rest.Slice(8));
                if (limit == 0)
                    throw new MalformedException("a holder has a limit of 0");
                var label = rest.Slice(fixedBytes, rest[fixedBytes - 1]);
                holders.Add(new Holder(BinaryPrimitives.ReadUInt64BigEndian(rest), limit,
                                       BinaryPrimitives.ReadUInt32BigEndian(rest.Slice(10)), Checks.Label(label)));
                rest = rest.Slice(fixedBytes + label.Length);
            }
            return holders;
        }
    }

    /// <summary>Splits the server's byte stream into replies. At most one incomplete frame is buffered
    /// between reads.</summary>
    internal sealed class ReplyReader
    {
        private ReadOnlyMemory<byte> data;
        private bool isBorrowed;

        /// <summary>Adds received bytes. They must not be modified until <see cref="Next"/> returns
        /// null.</summary>
        internal void Add(ReadOnlyMemory<byte> more)
        {
            isBorrowed = data.IsEmpty;
            data = isBorrowed ? more : Bytes.Join(data.Span, more.ToArray());
        }

        /// <summary>Returns the next complete frame, or null if there is none yet.</summary>
        /// <exception cref="MalformedException">The data violates the protocol.</exception>
        internal Reply? Next()
        {
            var size = data.IsEmpty ? 0 : FrameSize(data.Span);
            if (size == 0 || size > data.Length)
            {
                if (isBorrowed)
                    data = data.ToArray();
                isBorrowed = false;
                return null;
            }
            var reply = Reply.Parse(data.Span.Slice(0, size));
            data = data.Slice(size);
            return reply;
        }

        /// <summary>Returns the size of the first frame, or 0 if its header is incomplete.</summary>
        private static int FrameSize(ReadOnlySpan<byte> bytes)
        {
            if (!ServerBodyBytes.TryGetValue(bytes[0], out var bounds))
                throw new MalformedException($"op 0x{bytes[0]:x2} is unknown");
            if (bytes.Length < HeaderBytes)
                return 0;
            int length = BinaryPrimitives.ReadUInt16BigEndian(bytes.Slice(1));
            if (length < bounds.Low || length > bounds.High)
            {
                throw new MalformedException(
                    $"a body of {length} bytes, but {(char)bytes[0]} needs {bounds.Low} to {bounds.High}");
            }
            return HeaderBytes + length;
        }
    }
}
