package io.github.ticketingproject.core;

/**
 * An endpoint, and the IP address at which to try it. The address is null for a Unix socket, and
 * for a host name that has yet to be resolved.
 */
record Place(Endpoint endpoint, String address) {
    static Place of(Endpoint endpoint) {
        return new Place(endpoint, endpoint.hasName() ? null : endpoint.host());
    }

    /** Returns whether the address came from a look-up. */
    boolean isResolved() {
        return address != null && endpoint.hasName();
    }

    boolean isName() {
        return address == null && endpoint.host() != null;
    }
}
