package io.github.ticketingproject;

import io.github.ticketingproject.core.Arguments;
import java.lang.System.Logger.Level;
import java.nio.charset.StandardCharsets;
import java.nio.file.InvalidPathException;
import java.nio.file.Path;
import java.util.Objects;
import java.util.function.Supplier;
import java.util.function.UnaryOperator;

/** Reads the client's environment variables. */
record Environment(UnaryOperator<String> variables) {
    /** Returns a variable without surrounding white space, or the fallback if nothing is left. */
    String text(String name, String fallback) {
        String value = variables.apply(name);
        return value == null || value.isBlank() ? fallback : value.strip();
    }

    /** Returns the file that a variable names, or null if the variable is unset. */
    Path path(String name) {
        String value = text(name, null);
        try {
            return value == null ? null : Path.of(value);
        } catch (InvalidPathException e) {
            throw Arguments.invalid(name + " is not a valid path: " + e.getReason());
        }
    }

    /** Returns a supplier of the secret, which is empty if neither of its variables is set. */
    Supplier<byte[]> secret(Log log) {
        String value = secretVariable();
        Path file = value.isEmpty() ? path("TICKETING_SECRET_FILE") : null;
        if (file != null) {
            return SecretFile.follow(file, log);
        }
        byte[] secret = Arguments.secret(value.getBytes(StandardCharsets.UTF_8));
        return () -> secret;
    }

    /** Returns where {@link #secret} takes the secret from, as an error says it. */
    String secretSource() {
        String file = text("TICKETING_SECRET_FILE", null);
        if (file == null) {
            return "TICKETING_SECRET";
        }
        return secretVariable().isEmpty()
                ? "TICKETING_SECRET_FILE " + file
                : "TICKETING_SECRET, which overrides TICKETING_SECRET_FILE";
    }

    /**
     * Refuses a missing prefix, which is null, if TICKETING_KEY_PREFIX is set. Warns if a prefix
     * that isn't empty differs from that variable.
     */
    void checkPrefix(byte[] keyPrefix, Log log) {
        String value = variables.apply("TICKETING_KEY_PREFIX");
        if (value == null || value.isEmpty()) {
            return;
        }
        if (keyPrefix == null) {
            String text =
                    "TICKETING_KEY_PREFIX is %s, but the client doesn't read that variable; pass"
                            + " its value as keyPrefix(), or an empty keyPrefix() to use none";
            throw Arguments.invalid(text.formatted(Arguments.shown(value)));
        }
        String own = new String(keyPrefix, StandardCharsets.UTF_8);
        if (!own.isEmpty() && !own.equals(value)) {
            String text =
                    "TICKETING_KEY_PREFIX is %s, but this client's key prefix is %s; the client"
                            + " doesn't read that variable, so pass its value as keyPrefix()";
            log.write(Level.WARNING, text.formatted(Arguments.shown(value), Arguments.shown(own)));
        }
    }

    private String secretVariable() {
        return Objects.requireNonNullElse(variables.apply("TICKETING_SECRET"), "");
    }
}
