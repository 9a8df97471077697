package io.github.ticketingproject.wire;

import static io.github.ticketingproject.wire.ConstantsGen.*;

import io.github.ticketingproject.Holder;
import io.github.ticketingproject.Inspection;
import java.nio.BufferUnderflowException;
import java.nio.ByteBuffer;
import java.nio.charset.CharacterCodingException;
import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.OptionalInt;

/** Decodes the answer to an inspect request. */
public final class Holders {
    private Holders() {}

    /** Parses the part of a holders frame that follows the request id. */
    public static Inspection read(byte[] tail) throws Malformed {
        ByteBuffer body = ByteBuffer.wrap(tail);
        long holderCount = Reply.unsigned(body);
        long waiterCount = Reply.unsigned(body);
        Duration pausedFor = Duration.ofMillis(Reply.unsigned(body));
        List<Holder> oldest = new ArrayList<>();
        try {
            while (body.hasRemaining()) {
                oldest.add(holder(body));
            }
        } catch (BufferUnderflowException _) {
            throw new Malformed("the last holder is incomplete");
        }
        if (oldest.size() > INSPECT_HOLDERS_MAX) {
            throw new Malformed("more than " + INSPECT_HOLDERS_MAX + " holders are listed");
        }
        return new Inspection(List.copyOf(oldest), holderCount, waiterCount, pausedFor);
    }

    private static Holder holder(ByteBuffer body) throws Malformed {
        long token = body.getLong();
        int limit = body.getShort() & 0xFFFF;
        if (limit == 0) {
            throw new Malformed("a holder has the limit 0");
        }
        return new Holder(
                token,
                limit == HOLDER_LIMIT_SHARED ? OptionalInt.empty() : OptionalInt.of(limit),
                Duration.ofMillis(Reply.unsigned(body)),
                label(Reply.take(body, body.get() & 0xFF)));
    }

    private static String label(byte[] bytes) throws Malformed {
        String label;
        try {
            label = StandardCharsets.UTF_8.newDecoder().decode(ByteBuffer.wrap(bytes)).toString();
        } catch (CharacterCodingException _) {
            throw new Malformed("a holder's label is not UTF-8");
        }
        if (bytes.length > LABEL_BYTES_MAX || label.chars().anyMatch(Character::isISOControl)) {
            throw new Malformed("a holder's label is too long or has a control character");
        }
        return label;
    }
}
