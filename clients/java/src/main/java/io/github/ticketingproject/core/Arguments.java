package io.github.ticketingproject.core;

import static io.github.ticketingproject.wire.ConstantsGen.*;

import io.github.ticketingproject.AcquireOptions;
import io.github.ticketingproject.Key;
import io.github.ticketingproject.TicketingException;
import io.github.ticketingproject.TicketingException.Kind;
import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.util.Collection;
import java.util.List;
import java.util.TreeSet;
import java.util.concurrent.TimeUnit;
import java.util.regex.Matcher;
import java.util.regex.Pattern;
import java.util.stream.Collectors;

/**
 * Validates arguments before anything is sent. Error messages state the problem, the offending
 * value and the allowed values.
 */
public final class Arguments {
    private static final Pattern HIDDEN = Pattern.compile("[\\p{Cc}\\p{Cf}\\p{Zl}\\p{Zp}]");

    private static final Duration LONGEST = Duration.ofMillis(WAIT_MS_MAX);

    /** The shortest of the usual ways to say "no limit". */
    private static final Duration UNLIMITED = Duration.ofNanos(Long.MAX_VALUE);

    private Arguments() {}

    public static TicketingException invalid(String text) {
        return new TicketingException(Kind.INVALID_ARGUMENT, text);
    }

    public static void checkKeyLength(int length, int prefixLength) {
        if (length == 0) {
            throw invalid("the key is empty: it must have 1 to " + KEY_BYTES_MAX + " bytes");
        }
        if (prefixLength + length > KEY_BYTES_MAX) {
            String counted = prefixLength == 0 ? "" : " with its prefix";
            String given = "the key has " + (prefixLength + length) + " bytes" + counted;
            throw invalid(given + ": the limit is " + KEY_BYTES_MAX);
        }
    }

    /** Refuses a wait timeout for a call that never waits for a key. */
    public static void checkNoWait(boolean hasWaitTimeout) {
        if (hasWaitTimeout) {
            throw invalid("this call does not wait for a key: leave out the wait timeout");
        }
    }

    public static void checkLimit(int limit, boolean shared) {
        if (limit < 1 || limit > HOLDER_LIMIT_MAX) {
            throw invalid("the limit must be 1 to " + HOLDER_LIMIT_MAX + " (got " + limit + ")");
        }
        if (shared) {
            throw invalid("a reader has no limit: set either a limit or shared, not both");
        }
    }

    /** Refuses a limit or sharing for a set of keys. */
    public static void checkSet(AcquireOptions options) {
        if (options.limit().isPresent() || options.shared()) {
            throw invalid("a set of keys is always exclusive: leave out the limit and shared");
        }
    }

    /** Refuses the options that only an acquire can follow. */
    public static void checkAdopt(AcquireOptions options) {
        if (options.limit().isPresent() || options.shared()) {
            throw invalid("an adopted ticket keeps its limit: leave out the limit and shared");
        }
    }

    /** Returns the keys, deduplicated and sorted. */
    public static List<Key> distinct(Collection<Key> keys) {
        List<Key> sorted = List.copyOf(new TreeSet<>(keys));
        if (sorted.isEmpty() || sorted.size() > SET_KEYS_MAX) {
            String given = "the set has " + sorted.size() + " different keys";
            throw invalid(given + ": it must have 1 to " + SET_KEYS_MAX);
        }
        return sorted;
    }

    /** Returns the key with the prefix added, as it is sent to the server. */
    static Key prefixed(byte[] prefix, Key key) {
        if (prefix.length == 0) {
            return key;
        }
        byte[] bytes = key.toBytes();
        checkKeyLength(bytes.length, prefix.length);
        byte[] sent = new byte[prefix.length + bytes.length];
        System.arraycopy(prefix, 0, sent, 0, prefix.length);
        System.arraycopy(bytes, 0, sent, prefix.length, bytes.length);
        return Key.of(sent);
    }

    public static byte[] keyPrefix(String prefix) {
        byte[] bytes = prefix.isEmpty() ? new byte[0] : Key.of(prefix).toBytes();
        if (bytes.length >= KEY_BYTES_MAX) {
            String most = "the limit is " + (KEY_BYTES_MAX - 1) + ", to leave room for a key";
            throw invalid("the key prefix has " + bytes.length + " bytes: " + most);
        }
        return bytes;
    }

    /** Converts a duration to milliseconds, rounding up. */
    public static long wholeMs(String name, Duration duration) {
        checkNotNegative(name, duration);
        if (duration.compareTo(LONGEST) > 0) {
            throw invalid(name + " must be at most " + LONGEST + " (got " + duration + ")");
        }
        return duration.plusNanos(999_999).toMillis();
    }

    /** Converts a timeout like {@link #wholeMs}, and "no limit" to the protocol's largest value. */
    public static long timeoutMs(String name, Duration timeout) {
        return timeout.compareTo(UNLIMITED) >= 0 ? WAIT_MS_FOREVER : wholeMs(name, timeout);
    }

    /** Converts a timeout that is never sent to a server, and so has no upper limit. */
    public static long saturatedNs(String name, Duration timeout) {
        checkNotNegative(name, timeout);
        return TimeUnit.NANOSECONDS.convert(timeout);
    }

    private static void checkNotNegative(String name, Duration duration) {
        if (duration.isNegative()) {
            throw invalid(name + " must not be negative (got " + duration + ")");
        }
    }

    /** Checks that a duration is positive and converts it to milliseconds, rounding up. */
    public static long positiveMs(String name, Duration duration) {
        return wholeMs(name, notZero(name, duration));
    }

    public static Duration notZero(String name, Duration duration) {
        if (duration.isZero()) {
            throw invalid(name + " must be greater than 0 (got 0)");
        }
        return duration;
    }

    /** Validates a secret. Error messages never reveal any part of it. */
    public static byte[] secret(byte[] secret) {
        if (secret.length > SECRET_BYTES_MAX) {
            String given = "the secret has " + secret.length + " bytes";
            throw invalid(given + ": the limit is " + SECRET_BYTES_MAX);
        }
        for (byte part : secret) {
            if (part == 0 || part == '\r' || part == '\n') {
                throw invalid("the secret contains a NUL or a line break");
            }
        }
        return secret.clone();
    }

    /**
     * Sanitises untrusted text by replacing everything except printable ASCII with question marks.
     */
    public static String sanitised(String text) {
        return text.replaceAll("[^\\x20-\\x7e]", "?");
    }

    static String sanitised(byte[] text) {
        return sanitised(new String(text, StandardCharsets.ISO_8859_1));
    }

    /** Formats keys for use in a message. */
    static String quoted(Collection<Key> keys) {
        return keys.stream().map(key -> shown(key.toString())).collect(Collectors.joining(", "));
    }

    /** Puts a text in quotation marks for use in a message. */
    public static String shown(String text) {
        return '"' + visible(text.replace("\\", "\\\\").replace("\"", "\\\"")) + '"';
    }

    /** Escapes the characters that could hide, reorder or break the text of a message. */
    public static String visible(String text) {
        return HIDDEN.matcher(text)
                .replaceAll(found -> Matcher.quoteReplacement(escaped(found.group())));
    }

    private static String escaped(String text) {
        return text.chars()
                .mapToObj(unit -> String.format("\\u%04x", unit))
                .collect(Collectors.joining());
    }
}
