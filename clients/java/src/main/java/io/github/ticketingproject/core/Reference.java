package io.github.ticketingproject.core;

import io.github.ticketingproject.Key;
import io.github.ticketingproject.TicketingException;
import java.io.ByteArrayOutputStream;
import java.util.regex.Matcher;
import java.util.regex.Pattern;

/**
 * The reference that identifies a handed-over ticket. It consists of the token, a colon and the
 * ticket's first key (including any key prefix).
 */
public record Reference(long token, Key key) {
    private static final Pattern FORM =
            Pattern.compile("([1-9][0-9]{0,19}):((?:[A-Za-z0-9._~-]|%[0-9A-Fa-f]{2})+)");

    public static Reference parse(String text) {
        Matcher parts = FORM.matcher(text);
        if (parts.matches()) {
            try {
                return new Reference(
                        Long.parseUnsignedLong(parts.group(1)), Key.of(unescape(parts.group(2))));
            } catch (NumberFormatException | TicketingException _) {
                // The token or the key is too long. Fall through to the error below.
            }
        }
        throw Arguments.invalid(
                "\"" + Arguments.sanitised(text) + "\" is not a reference from handOver()");
    }

    private static byte[] unescape(String text) {
        ByteArrayOutputStream bytes = new ByteArrayOutputStream();
        for (int at = 0; at < text.length(); at++) {
            char letter = text.charAt(at);
            if (letter == '%') {
                bytes.write(Integer.parseInt(text.substring(at + 1, at + 3), 16));
                at += 2;
            } else {
                bytes.write(letter);
            }
        }
        return bytes.toByteArray();
    }

    @Override
    public String toString() {
        StringBuilder text = new StringBuilder(Long.toUnsignedString(token)).append(':');
        for (byte part : key.toBytes()) {
            char letter = (char) (part & 0xFF);
            boolean plain = letter < 128 && Character.isLetterOrDigit(letter);
            if (plain || "-._~".indexOf(letter) >= 0) {
                text.append(letter);
            } else {
                text.append(String.format("%%%02X", (int) letter));
            }
        }
        return text.toString();
    }
}
