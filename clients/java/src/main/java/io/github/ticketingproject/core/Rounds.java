package io.github.ticketingproject.core;

import io.github.ticketingproject.TicketingException.Kind;
import io.github.ticketingproject.wire.ConstantsGen;
import java.util.ArrayDeque;
import java.util.ArrayList;
import java.util.Deque;
import java.util.HashMap;
import java.util.HashSet;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Set;
import java.util.stream.Collectors;

/**
 * Chooses the next endpoint to try. The last reported leader comes first, followed by the
 * configured endpoints. A host name stands for all of its addresses. If a connection is lost, its
 * endpoint and address move to the end of their lists.
 */
final class Rounds {
    private record FailedAttempt(Endpoint endpoint, String at, Failure failure) {}

    private final List<Endpoint> endpoints;
    private Endpoint leader;
    private Endpoint namedBy;
    private Place lost;
    private final Deque<Place> queue = new ArrayDeque<>();
    private final Set<Place> tried = new HashSet<>();
    private final Set<Endpoint> withSeveralAddresses = new HashSet<>();

    /** The places that have timed out since the last ordinary round began. */
    private final Map<Place, Failure> silent = new HashMap<>();

    private final Map<Place, FailedAttempt> failures = new LinkedHashMap<>();
    private boolean isWelcomed;
    private Endpoint retried;
    private boolean hasMetFollower;
    private int extraRounds;

    Rounds(List<Endpoint> endpoints) {
        this.endpoints = endpoints;
    }

    /** Begins an ordinary round. */
    void begin() {
        extraRounds = 0;
        silent.clear();
        isWelcomed = false;
        fill();
    }

    /**
     * Returns whether the failed round has earned an extra one. Behind a load balancer, another try
     * at the same endpoint may reach the leader.
     */
    boolean hasEarnedExtra() {
        return hasMetFollower
                && extraRounds < ConstantsGen.CLIENT_EXTRA_ROUNDS_MAX
                && !wouldSkipListedLeader();
    }

    /** Returns whether a follower named another endpoint of the URL, which has timed out. */
    private boolean wouldSkipListedLeader() {
        return leader != null
                && !leader.equals(namedBy)
                && endpoints.contains(leader)
                && silent.keySet().stream().anyMatch(place -> place.endpoint().equals(leader));
    }

    void beginExtra() {
        extraRounds++;
        fill();
    }

    private void fill() {
        withSeveralAddresses.clear();
        hasMetFollower = false;
        queue.clear();
        tried.clear();
        failures.clear();
        retried = null;
        if (leader != null) {
            queue.add(Place.of(leader));
        }
        Endpoint last = lost == null ? null : lost.endpoint();
        endpoints.stream()
                .filter(endpoint -> !endpoint.equals(last))
                .map(Place::of)
                .forEach(queue::add);
        if (last != null && endpoints.contains(last)) {
            queue.add(Place.of(last));
        }
    }

    /** Returns the next place to try, or null if this round has tried them all. */
    Place next() {
        while (!queue.isEmpty()) {
            Place next = queue.remove();
            if (!tried.add(next)) {
                continue;
            }
            if (!isSkipped(next)) {
                return next;
            }
            failed(next, silent.get(next));
        }
        return null;
    }

    /** Puts the addresses of a host name at the front of the queue. */
    void resolved(Endpoint endpoint, List<String> addresses) {
        List<Place> places = new ArrayList<>();
        addresses.forEach(address -> places.add(new Place(endpoint, address)));
        // The lost connection may have had another endpoint, if a node had named its address.
        Place last = lost == null ? null : new Place(endpoint, lost.address());
        if (places.remove(last)) {
            places.add(last);
        }
        if (places.size() > 1) {
            withSeveralAddresses.add(endpoint);
        }
        places.reversed().forEach(queue::addFirst);
    }

    boolean hasFurtherAddresses(Endpoint endpoint) {
        return queue.stream()
                .filter(place -> place.endpoint().equals(endpoint) && place.isResolved())
                .anyMatch(place -> !tried.contains(place) && !isSkipped(place));
    }

    private boolean isSkipped(Place place) {
        return extraRounds > 0 && silent.containsKey(place) && !place.endpoint().equals(retried);
    }

    /** Records why an attempt failed. If it was a repetition, the earlier failure is replaced. */
    void failed(Place place, Failure failure) {
        boolean isOneOfSeveral =
                place.address() != null && withSeveralAddresses.contains(place.endpoint());
        String at = isOneOfSeveral ? " (at " + place.address() + ")" : "";
        failures.put(place, new FailedAttempt(place.endpoint(), at, failure));
    }

    /** Makes the attempt that has just failed once more. */
    void repeat(Place place) {
        tried.remove(place);
        queue.addFirst(place);
    }

    void timedOut(Place place, Failure failure) {
        silent.put(place, failure);
    }

    /** Records that the connection to this place was lost. */
    void lost(Place place) {
        lost = place;
    }

    void metFollower() {
        hasMetFollower = true;
    }

    /**
     * Records that the client authenticated a server (leader or follower) during the current round
     * of connection attempts.
     */
    void welcomed() {
        isWelcomed = true;
    }

    /**
     * Records the leader address reported by a server, so that the client tries that address next.
     * The address is null if the server does not know who the leader is.
     */
    void leaderNamed(Endpoint named, Endpoint by) {
        leader = named;
        namedBy = by;
        if (named != null) {
            queue.addFirst(Place.of(named));
        }
    }

    /**
     * Allows an endpoint to be tried again, because a node has just become the leader or learned
     * who the leader is. Only one such retry is allowed per pass through the endpoint list, so that
     * two nodes that redirect to each other can't cause an endless loop.
     */
    void tryAgain(Endpoint endpoint) {
        if (endpoint != null && retried == null) {
            retried = endpoint;
            tried.removeIf(place -> place.endpoint().equals(endpoint));
        }
    }

    /** Stops treating a node as the leader after it refuses to serve requests. */
    void doesNotLead(Endpoint endpoint) {
        if (endpoint.equals(leader)) {
            leader = null;
        }
    }

    /**
     * Returns a failure that lists each endpoint tried in this round and why the client could not
     * connect to it.
     */
    Failure result() {
        String text =
                failures.values().stream()
                        .map(attempt ->
                                attempt.endpoint
                                        + ": "
                                        + attempt.failure.text()
                                        + attempt.at
                                        + hint(attempt))
                        .collect(Collectors.joining("; "));
        if (text.isEmpty()) {
            text = "no endpoint was left to try";
        }
        Throwable cause =
                failures.values().stream()
                        .map(attempt -> attempt.failure.cause())
                        .filter(Objects::nonNull)
                        .reduce((_, last) -> last)
                        .orElse(null);
        if (!isWelcomed
                && failures.values().stream().anyMatch(r -> r.failure.kind() == Kind.AUTH)) {
            return new Failure(Kind.AUTH, "no server accepted this client: " + text, null, cause);
        }
        return new Failure(Kind.CONNECTION, "no server could be reached: " + text, null, cause);
    }

    private String hint(FailedAttempt attempt) {
        if (!attempt.endpoint.equals(leader) || endpoints.contains(attempt.endpoint)) {
            return "";
        }
        return " (named as the leader by "
                + namedBy
                + "; if it can't be reached, check the --advertise setting of that server)";
    }
}
