package io.github.ticketingproject.core;

import io.github.ticketingproject.wire.ConstantsGen;
import java.net.Inet6Address;
import java.nio.ByteBuffer;
import java.nio.charset.CharacterCodingException;
import java.nio.charset.StandardCharsets;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.List;
import java.util.Locale;
import java.util.regex.Matcher;
import java.util.regex.Pattern;

/**
 * Parses server URLs. Error messages never include any part of the URL that could be a password. If
 * the scheme is unsupported, they show only the scheme, because a password could be anywhere else
 * in the URL.
 */
public final class Urls {
    private static final String FORMS =
            ": use ticketing://host:port, ticketing://host:port,host:port, ticketings://host:port"
                    + " (TLS) or ticketing+unix:///path";
    private static final Pattern HOST = Pattern.compile("[A-Za-z0-9._-]+");
    private static final Pattern ADDRESS =
            Pattern.compile("(?:\\[([0-9A-Fa-f:.]+)]|([A-Za-z0-9._-]+))(?::([0-9]{1,5}))?");

    private static final Pattern WITH_SCHEME = Pattern.compile("(?s)([A-Za-z0-9+._-]+)://(.*)");

    /** In the POSIX locale, Java reads each of the three bytes of a variable's mark as U+FFFD. */
    private static final Pattern BYTE_ORDER_MARK = Pattern.compile("^(?:\\uFEFF|\\uFFFD{3})");

    private static final Pattern QUOTE = Pattern.compile("[\"'`\\u2018\\u2019\\u201C\\u201D]");

    private Urls() {}

    /** A parsed URL: its endpoints, in order, and whether to use TLS. */
    public record Target(List<Endpoint> endpoints, boolean tls) {}

    public static Target parse(String given) {
        String url = BYTE_ORDER_MARK.matcher(given.strip()).replaceFirst("").strip();
        if (QUOTE.matcher(url).lookingAt()) {
            throw Arguments.invalid("the URL is in quotes: remove them");
        }
        Matcher parts = WITH_SCHEME.matcher(url);
        if (!parts.matches()) {
            throw Arguments.invalid("the URL does not begin with a scheme" + FORMS);
        }
        String scheme = parts.group(1).toLowerCase(Locale.ROOT);
        if (!List.of("ticketing", "ticketings", "ticketing+unix").contains(scheme)) {
            throw Arguments.invalid("the URL begins with " + scheme + "://" + FORMS);
        }
        String rest = parts.group(2);
        if (rest.contains("?") || rest.contains("#")) {
            throw Arguments.invalid("the URL has a query or a fragment" + FORMS);
        }
        if (scheme.equals("ticketing+unix")) {
            return new Target(List.of(new Endpoint(null, 0, unixPath(rest))), false);
        }
        return new Target(endpoints(rest, scheme), scheme.equals("ticketings"));
    }

    private static List<Endpoint> endpoints(String text, String scheme) {
        if (text.contains("@")) {
            throw Arguments.invalid(
                    "the URL contains a user or password: set the secret with the option secret()"
                            + " or in TICKETING_SECRET");
        }
        List<Endpoint> endpoints = new ArrayList<>();
        int number = 0;
        for (String spaced : text.split(",", -1)) {
            number++;
            String part = bareAddress(spaced.strip(), number, scheme);
            Endpoint endpoint = address(part, ConstantsGen.DEFAULT_PORT);
            if (endpoint == null) {
                throw Arguments.invalid(wrongAddress(number, part));
            }
            if (!endpoints.contains(endpoint)) {
                endpoints.add(endpoint);
            }
        }
        return endpoints;
    }

    /** Returns an address without its repeated scheme and its final slash. */
    private static String bareAddress(String part, int number, String scheme) {
        Matcher again = WITH_SCHEME.matcher(part);
        boolean isRepeated = number > 1 && again.matches();
        if (isRepeated && !again.group(1).equalsIgnoreCase(scheme)) {
            String advice = " must begin with " + scheme + ":// like the first, or have no scheme";
            throw Arguments.invalid("the URL mixes schemes: address " + number + advice);
        }
        String address = (isRepeated ? again.group(2) : part).replaceFirst("/$", "").strip();
        if (address.contains("/")) {
            throw Arguments.invalid("the URL has a path" + FORMS);
        }
        return address;
    }

    private static String wrongAddress(int number, String part) {
        String host = part.split(":", 2)[0];
        String named = HOST.matcher(host).matches() ? " (" + host + ")" : "";
        String address = "address " + number + " of the URL";
        if (part.isEmpty()) {
            return address + " is empty";
        }
        if (part.chars().anyMatch(Character::isWhitespace)) {
            return address + " contains white space: separate addresses with commas";
        }
        boolean mayBeIpv6 = part.indexOf(':') != part.lastIndexOf(':') && !part.startsWith("[");
        String hint = mayBeIpv6 ? "; put IPv6 addresses in brackets" : "";
        return address + named + " is not host:port with a port from 1 to 65535" + hint;
    }

    /**
     * Parses {@code host:port} or {@code [IPv6 address]:port}, returning null if the text is
     * invalid. The port is optional unless {@code defaultPort} is 0.
     */
    static Endpoint address(String text, int defaultPort) {
        Matcher parts = ADDRESS.matcher(text);
        if (!parts.matches()) {
            return null;
        }
        String v6 = parts.group(1);
        if (v6 != null && !isIpv6(v6)) {
            return null;
        }
        int port = parts.group(3) == null ? defaultPort : Integer.parseInt(parts.group(3));
        String host = v6 != null ? v6 : parts.group(2);
        return port >= 1 && port <= 65_535 ? new Endpoint(host, port, null) : null;
    }

    private static boolean isIpv6(String text) {
        try {
            Inet6Address.ofLiteral(text);
            return true;
        } catch (IllegalArgumentException _) {
            return false;
        }
    }

    private static String unixPath(String text) {
        if (text.startsWith("~") || text.startsWith("$")) {
            String advice = " in the URL: write the socket's full path";
            throw Arguments.invalid("nothing expanded the " + text.charAt(0) + advice);
        }
        String path = null;
        try {
            ByteBuffer bytes = ByteBuffer.wrap(unescape(text));
            path = StandardCharsets.UTF_8.newDecoder().decode(bytes).toString();
        } catch (CharacterCodingException | IllegalArgumentException _) {
            // Ignore the error here; the check below rejects the invalid path.
        }
        if (path == null || !path.startsWith("/") || path.length() < 2 || path.contains("\0")) {
            throw Arguments.invalid("the URL has no absolute path: use ticketing+unix:///path");
        }
        return path;
    }

    private static byte[] unescape(String text) {
        byte[] given = text.getBytes(StandardCharsets.UTF_8);
        ByteBuffer bytes = ByteBuffer.allocate(given.length);
        for (int at = 0; at < given.length; at++) {
            if (given[at] != '%') {
                bytes.put(given[at]);
                continue;
            }
            if (at + 2 >= given.length) {
                throw new IllegalArgumentException("an escape is cut off");
            }
            String digits = new String(given, at + 1, 2, StandardCharsets.ISO_8859_1);
            bytes.put((byte) Integer.parseUnsignedInt(digits, 16));
            at += 2;
        }
        return Arrays.copyOf(bytes.array(), bytes.position());
    }
}
