package io.github.ticketingproject.core;

import static io.github.ticketingproject.wire.ConstantsGen.*;
import static java.nio.charset.StandardCharsets.UTF_8;

import java.nio.ByteBuffer;
import java.nio.CharBuffer;
import java.util.regex.Pattern;

/** Makes the label in a client's hello. */
public final class Labels {
    /** Matches a control character, or half a surrogate pair. */
    private static final Pattern NOT_TEXT = Pattern.compile("[\\p{Cc}\\p{Cs}]");

    private Labels() {}

    /** Validates a custom label. Custom labels are intended for tests. */
    public static byte[] given(String label) {
        byte[] bytes = label.getBytes(UTF_8);
        if (bytes.length < LABEL_BYTES_MIN
                || bytes.length > LABEL_BYTES_MAX
                || NOT_TEXT.matcher(label).find()) {
            String possible = "1 to " + LABEL_BYTES_MAX + " bytes and no control characters";
            throw Arguments.invalid(
                    "the label must have " + possible + " (got " + Arguments.shown(label) + ")");
        }
        return bytes;
    }

    /** Joins a client's name (sanitised and truncated to fit), the language and the version. */
    public static byte[] of(String name, String version) {
        byte[] tail = (";java/" + version).getBytes(UTF_8);
        String text = NOT_TEXT.matcher(name).replaceAll("_");
        ByteBuffer head = ByteBuffer.allocate(LABEL_BYTES_MAX - tail.length);
        // The encoder stops before the first character that doesn't fit.
        UTF_8.newEncoder().encode(CharBuffer.wrap(text), head, true);
        return ByteBuffer.allocate(head.position() + tail.length)
                .put(head.flip())
                .put(tail)
                .array();
    }
}
