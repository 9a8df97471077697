package io.github.ticketingproject.adapter;

import static io.github.ticketingproject.wire.ConstantsGen.*;

import io.github.ticketingproject.Inspection;
import io.github.ticketingproject.wire.Checks;
import io.github.ticketingproject.wire.Frames;
import io.github.ticketingproject.wire.Greeting;
import io.github.ticketingproject.wire.Holders;
import io.github.ticketingproject.wire.Malformed;
import io.github.ticketingproject.wire.Proofs;
import io.github.ticketingproject.wire.Reply;
import io.github.ticketingproject.wire.ReplyReader;
import java.util.Arrays;
import java.util.Map;

/** Implements the harness's codec commands using the client's own encoders and decoders. */
final class Codec {
    private static final Map<Byte, String> PLAIN =
            Map.of(
                    REPLY_TIMED_OUT, "timed_out",
                    REPLY_OVERLOADED, "overloaded",
                    REPLY_RELEASED, "released",
                    REPLY_NOT_HELD, "not_held",
                    REPLY_CANCELLED, "cancelled");

    private Codec() {}

    /** Executes one of the harness's codec commands. Returns null for any other command. */
    static Answer answer(String verb, Fields fields) {
        try {
            return switch (verb) {
                case "encode" ->
                        fields.word("dir", "").equals("client")
                                ? Answer.ok().with("wire", encode(fields))
                                : Answer.unsupported();
                case "decode" ->
                        fields.word("dir", "").equals("server")
                                ? decode(fields)
                                : Answer.unsupported();
                case "mac" -> Answer.ok().with("mac", mac(fields));
                case "proof" -> Answer.ok().with("proof", proof(fields));
                case "nonce" ->
                        Answer.ok()
                                .with(
                                        "nonce",
                                        Proofs.clientNonce(
                                                fields.bytes("seed"), fields.number("connection")));
                default -> null;
            };
        } catch (Malformed _) {
            return Answer.error("malformed");
        }
    }

    private static byte[] encode(Fields fields) {
        String frame = fields.word("frame", "");
        if (frame.equals("hello")) {
            return hello(fields);
        }
        if (frame.equals("ping")) {
            return Frames.ping(fields.number("echo"));
        }
        long id = fields.number("request_id");
        long wait = fields.number("wait_ms", 0);
        long lease = fields.number("lease_ms", 0);
        long token = fields.number("token", 0);
        return switch (frame) {
            case "acquire" -> Frames.acquire(id, wait, lease, fields.bytes("key"));
            case "acquire_limited" ->
                    Frames.acquireLimited(
                            id, wait, lease, (int) fields.number("limit"), fields.bytes("key"));
            case "inspect" -> Frames.inspect(id, fields.bytes("key"));
            case "acquire_set" -> Frames.acquireSet(id, wait, lease, fields.list("keys"));
            case "release" -> Frames.release(id, token, fields.bytes("key"));
            case "extend" -> Frames.extend(id, token, lease, fields.bytes("key"));
            case "cancel" -> Frames.cancel(id, fields.number("acquire_id"), fields.bytes("key"));
            default -> throw new IllegalArgumentException("no frame of a client: " + frame);
        };
    }

    /**
     * Encodes a hello frame, using the MAC from the harness request instead of the computed one.
     */
    private static byte[] hello(Fields fields) {
        byte[] label = fields.bytes("label");
        byte[] frame = Proofs.hello(new byte[0], new byte[0], identity(fields), label);
        int macAt = frame.length - label.length - CLIENT_MAC_BYTES;
        System.arraycopy(fields.bytes("mac"), 0, frame, macAt, CLIENT_MAC_BYTES);
        return frame;
    }

    private static byte[] identity(Fields fields) {
        return Proofs.identity(
                (int) fields.number("version"),
                fields.number("client_id"),
                (int) fields.number("connection"),
                fields.bytes("client_nonce"));
    }

    private static byte[] mac(Fields fields) {
        return Proofs.clientMac(
                fields.bytes("secret"),
                fields.bytes("greeting"),
                identity(fields),
                fields.bytes("label"));
    }

    private static byte[] proof(Fields fields) {
        Reply welcome =
                Reply.welcome(
                        (int) fields.number("role"),
                        (int) fields.number("keepalive_s"),
                        fields.bytes("fingerprint"),
                        new byte[0],
                        fields.bytes("leader"));
        return Proofs.serverProof(
                fields.bytes("secret"),
                fields.bytes("greeting"),
                fields.bytes("client_nonce"),
                welcome);
    }

    private static Answer decode(Fields fields) throws Malformed {
        byte[] wire = fields.bytes("wire");
        if (fields.word("frame", "").equals("greeting")) {
            Greeting greeting = Greeting.read(wire);
            return Answer.ok()
                    .with("frame", "greeting")
                    .with("min_version", greeting.minVersion())
                    .with("max_version", greeting.maxVersion())
                    .with("mode", greeting.mode())
                    .with("slot", greeting.slot())
                    .with("nonce", greeting.nonce());
        }
        ReplyReader reader = new ReplyReader();
        reader.add(wire, 0, wire.length);
        Reply reply = reader.next();
        if (reply == null || reader.next() != null) {
            throw new Malformed("not one whole frame");
        }
        return describe(reply);
    }

    private static Answer describe(Reply reply) throws Malformed {
        return switch (reply.op()) {
            case REPLY_WELCOME -> {
                Checks.welcome(reply.code(), reply.keepaliveS());
                yield Answer.ok()
                        .with("frame", "welcome")
                        .with("role", reply.code())
                        .with("keepalive_s", reply.keepaliveS())
                        .with("fingerprint", reply.fingerprint())
                        .with("proof", reply.proof())
                        .with("leader", reply.tail());
            }
            case REPLY_LEADER -> Answer.ok().with("frame", "leader").with("leader", reply.tail());
            case REPLY_DROPPED -> {
                Checks.dropReason(reply.code());
                yield Answer.ok()
                        .with("frame", "dropped")
                        .with("token", reply.token())
                        .with("reason", reply.code());
            }
            case REPLY_ERROR -> {
                Checks.errorCode(reply.code());
                yield replyAnswer("error", reply)
                        .with("code", reply.code())
                        .with("text", reply.tail());
            }
            case REPLY_GRANTED ->
                    replyAnswer("granted", reply)
                            .with("token", reply.token())
                            .with("waited_ms", reply.ms());
            case REPLY_EXTENDED -> replyAnswer("extended", reply).with("lease_ms", reply.ms());
            case REPLY_HOLDERS -> {
                byte[] tail = reply.tail();
                Inspection seen = Holders.read(tail);
                yield replyAnswer("holders", reply)
                        .with("holders", seen.holderCount())
                        .with("waiters", seen.waiterCount())
                        .with("paused_ms", seen.pausedFor().toMillis())
                        .with("oldest", Arrays.copyOfRange(tail, 3 * Integer.BYTES, tail.length));
            }
            case REPLY_PING -> Answer.ok().with("frame", "ping").with("echo", reply.id());
            default -> replyAnswer(PLAIN.get(reply.op()), reply);
        };
    }

    private static Answer replyAnswer(String frame, Reply reply) {
        return Answer.ok().with("frame", frame).with("request_id", reply.id());
    }
}
