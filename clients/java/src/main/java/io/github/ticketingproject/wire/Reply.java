package io.github.ticketingproject.wire;

import static io.github.ticketingproject.wire.ConstantsGen.*;

import java.nio.ByteBuffer;

/**
 * A decoded server frame. The opcode determines which fields are meaningful.
 *
 * @param op the frame's opcode
 * @param id the request id, or the echo value for a ping
 * @param token the token of a granted or dropped ticket
 * @param ms the time spent waiting (in a granted reply) or the lease duration (in an extended
 *     reply)
 * @param code the error code, the drop reason or, in a welcome frame, the server's role
 * @param keepaliveS the keep-alive interval in seconds (welcome frames only)
 * @param fingerprint the cluster's fingerprint (welcome frames only)
 * @param proof the server's proof (welcome frames only)
 * @param tail the leader address, the error message, or what {@link Holders} reads
 */
public record Reply(
        byte op,
        long id,
        long token,
        long ms,
        int code,
        int keepaliveS,
        byte[] fingerprint,
        byte[] proof,
        byte[] tail) {
    private static final byte[] NONE = {};

    /** Parses the body of a frame whose length has already been validated. */
    static Reply read(byte op, ByteBuffer body) {
        return switch (op) {
            case REPLY_WELCOME -> {
                int role = body.get() & 0xFF;
                int keepaliveS = body.getShort() & 0xFFFF;
                byte[] fingerprint = take(body, FINGERPRINT_BYTES);
                yield welcome(role, keepaliveS, fingerprint, take(body, PROOF_BYTES), rest(body));
            }
            case REPLY_LEADER -> of(op, 0, 0, 0, 0, rest(body));
            case REPLY_DROPPED -> of(op, 0, body.getLong(), 0, body.get() & 0xFF, NONE);
            case REPLY_ERROR -> of(op, body.getLong(), 0, 0, body.get() & 0xFF, rest(body));
            case REPLY_GRANTED -> of(op, body.getLong(), body.getLong(), unsigned(body), 0, NONE);
            case REPLY_HOLDERS -> of(op, body.getLong(), 0, 0, 0, rest(body));
            case REPLY_EXTENDED -> of(op, body.getLong(), 0, unsigned(body), 0, NONE);
            default -> of(op, body.getLong(), 0, 0, 0, NONE);
        };
    }

    public static Reply welcome(
            int role, int keepaliveS, byte[] fingerprint, byte[] proof, byte[] leader) {
        return new Reply(REPLY_WELCOME, 0, 0, 0, role, keepaliveS, fingerprint, proof, leader);
    }

    private static Reply of(byte op, long id, long token, long ms, int code, byte[] tail) {
        return new Reply(op, id, token, ms, code, 0, NONE, NONE, tail);
    }

    static long unsigned(ByteBuffer body) {
        return body.getInt() & 0xFFFF_FFFFL;
    }

    private static byte[] rest(ByteBuffer body) {
        return take(body, body.remaining());
    }

    static byte[] take(ByteBuffer body, int length) {
        byte[] taken = new byte[length];
        body.get(taken);
        return taken;
    }
}
