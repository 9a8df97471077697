package io.github.ticketingproject.core;

import io.github.ticketingproject.Key;
import java.util.HashMap;
import java.util.Map;

/** Counts the calls that have waited long for each key, so that a backlog causes one warning. */
final class Waits {
    private final Map<Key, Integer> counts = new HashMap<>();

    /** Adds a call, and returns whether it is the only one for its first key. */
    boolean begin(Request request) {
        request.hasWaitedLong = true;
        return counts.merge(request.keys.get(0), 1, Integer::sum) == 1;
    }

    /** Removes a call that has its result. */
    void end(Request request) {
        counts.computeIfPresent(request.keys.get(0), (_, count) -> count == 1 ? null : count - 1);
    }
}
