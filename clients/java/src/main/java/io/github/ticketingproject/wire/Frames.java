package io.github.ticketingproject.wire;

import static io.github.ticketingproject.wire.ConstantsGen.*;

import java.nio.ByteBuffer;
import java.util.List;

/** Encodes the frames that a client sends after the handshake. */
public final class Frames {
    private Frames() {}

    static ByteBuffer begin(byte op, int bodyBytes) {
        return ByteBuffer.allocate(HEADER_BYTES + bodyBytes).put(op).putShort((short) bodyBytes);
    }

    public static byte[] acquire(long requestId, long waitMs, long leaseMs, byte[] key) {
        return begin(OP_ACQUIRE, 16 + key.length)
                .putLong(requestId)
                .putInt((int) waitMs)
                .putInt((int) leaseMs)
                .put(key)
                .array();
    }

    public static byte[] acquireLimited(
            long requestId, long waitMs, long leaseMs, int limit, byte[] key) {
        return begin(OP_ACQUIRE_LIMITED, 18 + key.length)
                .putLong(requestId)
                .putInt((int) waitMs)
                .putInt((int) leaseMs)
                .putShort((short) limit)
                .put(key)
                .array();
    }

    public static byte[] inspect(long requestId, byte[] key) {
        return begin(OP_INSPECT, 8 + key.length).putLong(requestId).put(key).array();
    }

    /** Encodes a request to acquire a set of keys. The keys must be sorted and distinct. */
    public static byte[] acquireSet(long requestId, long waitMs, long leaseMs, List<byte[]> keys) {
        int tail = 1 + keys.stream().mapToInt(key -> 1 + key.length).sum();
        ByteBuffer frame =
                begin(OP_ACQUIRE_SET, 16 + tail)
                        .putLong(requestId)
                        .putInt((int) waitMs)
                        .putInt((int) leaseMs)
                        .put((byte) keys.size());
        keys.forEach(key -> frame.put((byte) key.length).put(key));
        return frame.array();
    }

    public static byte[] release(long requestId, long token, byte[] key) {
        return twoIds(OP_RELEASE, requestId, token, key);
    }

    public static byte[] cancel(long requestId, long acquireId, byte[] key) {
        return twoIds(OP_CANCEL, requestId, acquireId, key);
    }

    private static byte[] twoIds(byte op, long first, long second, byte[] key) {
        return begin(op, 16 + key.length).putLong(first).putLong(second).put(key).array();
    }

    public static byte[] extend(long requestId, long token, long leaseMs, byte[] key) {
        return begin(OP_EXTEND, 20 + key.length)
                .putLong(requestId)
                .putLong(token)
                .putInt((int) leaseMs)
                .put(key)
                .array();
    }

    public static byte[] ping(long echo) {
        return begin(OP_PING, 8).putLong(echo).array();
    }
}
