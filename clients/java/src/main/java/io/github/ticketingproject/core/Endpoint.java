package io.github.ticketingproject.core;

import java.util.regex.Pattern;

/**
 * A server address: either a host and port, or a Unix socket path. The host is null for a Unix
 * socket, and the path is null for a TCP address.
 */
public record Endpoint(String host, int port, String path) {
    private static final String OCTET = "(25[0-5]|2[0-4]\\d|1\\d\\d|[1-9]?\\d)";
    private static final Pattern IPV4 = Pattern.compile(OCTET + "(\\." + OCTET + "){3}");

    /** Returns whether the host has to be looked up. */
    boolean hasName() {
        return host != null && !host.contains(":") && !IPV4.matcher(host).matches();
    }

    @Override
    public String toString() {
        if (path != null) {
            return "unix:" + path;
        }
        return (host.contains(":") ? "[" + host + "]" : host) + ":" + port;
    }
}
