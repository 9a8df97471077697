package io.github.ticketingproject.core;

import static io.github.ticketingproject.wire.ConstantsGen.*;
import static java.nio.charset.StandardCharsets.ISO_8859_1;
import static java.nio.charset.StandardCharsets.UTF_8;

import java.nio.ByteBuffer;
import java.nio.CharBuffer;
import java.util.regex.Pattern;

/** The label in a client's hello. Protocol version 4 allows only printable ASCII without spaces. */
public record Labels(byte[] ascii, byte[] unicode) {
    private static final Pattern NOT_ASCII = Pattern.compile("[^\\x21-\\x7e]");

    /** Matches a control character, or half a surrogate pair. */
    private static final Pattern NOT_TEXT = Pattern.compile("[\\p{Cc}\\p{Cs}]");

    /** Validates a custom label. Custom labels are intended for tests. */
    public static Labels given(String label) {
        byte[] bytes = label.getBytes(UTF_8);
        if (bytes.length < LABEL_BYTES_MIN
                || bytes.length > LABEL_BYTES_MAX
                || NOT_TEXT.matcher(label).find()) {
            String possible = "1 to " + LABEL_BYTES_MAX + " bytes and no control characters";
            throw Arguments.invalid(
                    "the label must have " + possible + " (got " + Arguments.shown(label) + ")");
        }
        String ascii = NOT_ASCII.matcher(new String(bytes, ISO_8859_1)).replaceAll("_");
        return new Labels(ascii.getBytes(UTF_8), bytes);
    }

    /** Joins a client's name (sanitised and truncated to fit), the language and the version. */
    public static Labels of(String name, String version) {
        byte[] tail = (";java/" + version).getBytes(UTF_8);
        return new Labels(
                joined(NOT_ASCII.matcher(name).replaceAll("_"), tail),
                joined(NOT_TEXT.matcher(name).replaceAll("_"), tail));
    }

    private static byte[] joined(String name, byte[] tail) {
        ByteBuffer head = ByteBuffer.allocate(LABEL_BYTES_MAX - tail.length);
        // The encoder stops before the first character that doesn't fit.
        UTF_8.newEncoder().encode(CharBuffer.wrap(name), head, true);
        return ByteBuffer.allocate(head.position() + tail.length)
                .put(head.flip())
                .put(tail)
                .array();
    }

    byte[] forVersion(int version) {
        return version == PROTOCOL_VERSION_MIN ? ascii : unicode;
    }
}
