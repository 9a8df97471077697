using System;
using System.Buffers.Binary;
using System.Collections.Generic;
using System.Linq;
using static Ticketing.ConstantsGen;

namespace Ticketing.Wire
{
    /// <summary>Encodes the frames that a client sends after the handshake.</summary>
    internal static class Frames
    {
        /// <summary>Encodes an A frame, which acquires one key.</summary>
        internal static byte[] Acquire(ulong requestId, uint waitMs, uint leaseMs, LockKey key)
        {
            var frame = Begin(OpAcquire, 16, key.Length, requestId);
            PutTimes(frame, waitMs, leaseMs);
            key.Span.CopyTo(frame.AsSpan(HeaderBytes + 16));
            return frame;
        }

        /// <summary>Encodes an M frame, which acquires one key that others may hold too.</summary>
        internal static byte[] AcquireLimited(ulong requestId, uint waitMs, uint leaseMs, ushort limit, LockKey key)
        {
            var frame = Begin(OpAcquireLimited, 18, key.Length, requestId);
            PutTimes(frame, waitMs, leaseMs);
            BinaryPrimitives.WriteUInt16BigEndian(frame.AsSpan(HeaderBytes + 16), limit);
            key.Span.CopyTo(frame.AsSpan(HeaderBytes + 18));
            return frame;
        }

        /// <summary>Encodes a Q frame, which asks who holds a key.</summary>
        internal static byte[] Inspect(ulong requestId, LockKey key)
        {
            var frame = Begin(OpInspect, 8, key.Length, requestId);
            key.Span.CopyTo(frame.AsSpan(HeaderBytes + 8));
            return frame;
        }

        /// <summary>Encodes an S frame, which acquires several keys. The keys must be sorted and
        /// distinct.</summary>
        internal static byte[] AcquireSet(ulong requestId, uint waitMs, uint leaseMs, IReadOnlyList<LockKey> keys)
        {
            var frame = Begin(OpAcquireSet, 16, 1 + keys.Sum(key => 1 + key.Length), requestId);
            PutTimes(frame, waitMs, leaseMs);
            var rest = frame.AsSpan(HeaderBytes + 16);
            rest[0] = (byte)keys.Count;
            rest = rest.Slice(1);
            foreach (var key in keys)
            {
                rest[0] = (byte)key.Length;
                key.Span.CopyTo(rest.Slice(1));
                rest = rest.Slice(1 + key.Length);
            }
            return frame;
        }

        /// <summary>Encodes an R frame, which releases a ticket.</summary>
        internal static byte[] Release(ulong requestId, ulong token, LockKey key) =>
            WithId(OpRelease, requestId, token, 0, key);

        /// <summary>Encodes a C frame, which cancels an acquire.</summary>
        internal static byte[] Cancel(ulong requestId, ulong acquireId, LockKey key) =>
            WithId(OpCancel, requestId, acquireId, 0, key);

        /// <summary>Encodes an X frame, which extends a lease.</summary>
        internal static byte[] Extend(ulong requestId, ulong token, uint leaseMs, LockKey key)
        {
            var frame = WithId(OpExtend, requestId, token, 4, key);
            BinaryPrimitives.WriteUInt32BigEndian(frame.AsSpan(HeaderBytes + 16), leaseMs);
            return frame;
        }

        /// <summary>Encodes a P frame, which checks that the server responds.</summary>
        internal static byte[] Ping(ulong echo) => Begin(OpPing, 8, 0, echo);

        /// <summary>Allocates a frame and writes its header, followed by the id.</summary>
        private static byte[] Begin(byte op, int fixedBytes, int tailBytes, ulong id)
        {
            var frame = new byte[HeaderBytes + fixedBytes + tailBytes];
            frame[0] = op;
            BinaryPrimitives.WriteUInt16BigEndian(frame.AsSpan(1), (ushort)(fixedBytes + tailBytes));
            BinaryPrimitives.WriteUInt64BigEndian(frame.AsSpan(HeaderBytes), id);
            return frame;
        }

        private static byte[] WithId(byte op, ulong requestId, ulong id, int moreBytes, LockKey key)
        {
            var frame = Begin(op, 16 + moreBytes, key.Length, requestId);
            BinaryPrimitives.WriteUInt64BigEndian(frame.AsSpan(HeaderBytes + 8), id);
            key.Span.CopyTo(frame.AsSpan(HeaderBytes + 16 + moreBytes));
            return frame;
        }

        private static void PutTimes(byte[] frame, uint waitMs, uint leaseMs)
        {
            BinaryPrimitives.WriteUInt32BigEndian(frame.AsSpan(HeaderBytes + 8), waitMs);
            BinaryPrimitives.WriteUInt32BigEndian(frame.AsSpan(HeaderBytes + 12), leaseMs);
        }
    }
}
