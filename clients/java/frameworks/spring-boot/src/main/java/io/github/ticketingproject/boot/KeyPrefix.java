package io.github.ticketingproject.boot;

import java.util.regex.Matcher;
import java.util.regex.Pattern;

/**
 * Refuses a prefix with quotes or white space around it, which a properties file keeps.
 *
 * <p>Such an instance would lock other keys than its peers. Trimming the prefix is no cure, because
 * it would change the keys of an application during a rollout.
 */
final class KeyPrefix {
    private static final Pattern QUOTED = Pattern.compile("(?s)([\"']).*\\1");
    private static final Pattern PADDED =
            Pattern.compile("\\A\\s|\\s\\z", Pattern.UNICODE_CHARACTER_CLASS);
    private static final Pattern UNUSUAL_SPACE =
            Pattern.compile("[\\s&&[^ ]]", Pattern.UNICODE_CHARACTER_CLASS);

    private KeyPrefix() {}

    static String checked(String prefix) {
        if (QUOTED.matcher(prefix).matches()) {
            throw refusal(prefix, "must not be in quotes (got %s)");
        }
        if (PADDED.matcher(prefix).find()) {
            throw refusal(prefix, "must not begin or end with white space (got \"%s\")");
        }
        return prefix;
    }

    private static IllegalArgumentException refusal(String prefix, String rule) {
        boolean isVariable = prefix.equals(System.getenv("TICKETING_KEY_PREFIX"));
        String text =
                "ticketing.key-prefix%s %s: every character becomes part of the keys. Correcting the"
                        + " prefix changes the keys, so stop all instances that use it first";
        return new IllegalArgumentException(
                text.formatted(
                        isVariable ? " (TICKETING_KEY_PREFIX)" : "",
                        rule.formatted(visible(prefix))));
    }

    private static String visible(String prefix) {
        return UNUSUAL_SPACE
                .matcher(prefix)
                .replaceAll(found ->
                        Matcher.quoteReplacement(
                                "\\u%04x".formatted(found.group().codePointAt(0))));
    }
}
