package io.github.ticketingproject.core;

import static io.github.ticketingproject.wire.ConstantsGen.*;
import static java.nio.charset.StandardCharsets.UTF_8;

import java.nio.ByteBuffer;
import java.nio.CharBuffer;
import java.util.Optional;
import java.util.regex.Pattern;

/** Makes the label in a client's hello. */
public final class Labels {
    /** Matches a control character, or half a surrogate pair. */
    private static final Pattern NOT_TEXT = Pattern.compile("[\\p{Cc}\\p{Cs}]");

    private static final String ELLIPSIS = "…";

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

    /** Joins a client's name (sanitised and cut to fit), the language and the version. */
    public static byte[] of(String name, String version) {
        return (fitted(cleaned(name), version) + tail(version)).getBytes(UTF_8);
    }

    /** Returns the warning for a name that {@link #of} cuts. */
    public static Optional<String> warningIfCut(String name, String version) {
        String whole = cleaned(name);
        String cut = fitted(whole, version);
        if (cut.equals(whole)) {
            return Optional.empty();
        }
        String text = "the name %s is too long, so others see it as %s; use at most %s bytes";
        return Optional.of(
                text.formatted(Arguments.shown(name), Arguments.shown(cut), room(version)));
    }

    private static String cleaned(String name) {
        return NOT_TEXT.matcher(name).replaceAll("_");
    }

    private static String tail(String version) {
        return ";java/" + version;
    }

    private static int room(String version) {
        return LABEL_BYTES_MAX - tail(version).length();
    }

    private static String fitted(String name, String version) {
        if (name.getBytes(UTF_8).length <= room(version)) {
            return name;
        }
        ByteBuffer head = ByteBuffer.allocate(room(version) - ELLIPSIS.getBytes(UTF_8).length);
        // The encoder stops before the first character that doesn't fit.
        UTF_8.newEncoder().encode(CharBuffer.wrap(name), head, true);
        return UTF_8.decode(head.flip()) + ELLIPSIS;
    }
}
