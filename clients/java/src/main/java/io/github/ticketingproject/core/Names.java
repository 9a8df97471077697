package io.github.ticketingproject.core;

import static io.github.ticketingproject.core.Core.NS_PER_MS;
import static io.github.ticketingproject.wire.ConstantsGen.*;

import java.util.HashMap;
import java.util.List;
import java.util.Map;

/**
 * Remembers the addresses of host names, so that a failover doesn't need the name server. Runs at
 * most one look-up for each name. Its timer starts the look-ups in the background.
 */
final class Names extends Alarm {
    /** What the client knows about one host name. */
    private static final class Name {
        /** The addresses from the last look-up that succeeded. */
        List<String> answer = List.of();

        /** Whether the answer is from the latest look-up, and no other is running. */
        boolean isFresh;

        /** When the running look-up began, or NEVER if there is none. */
        long beganNs = NEVER;

        /** The endpoint whose attempt stopped waiting for the running look-up, or null. */
        Endpoint skipped;

        /** Whether a look-up has ended since the client last lost its connection. */
        boolean hasEnded;
    }

    private final Core core;
    private final List<String> listed;
    private final Map<String, Name> names = new HashMap<>();
    private boolean isTrusted;
    private boolean hasRoundFailed;
    private boolean wasSlow;

    /** Whether the next refresh includes the names that have an answer. */
    private boolean refreshesAll;

    Names(Core core) {
        this.core = core;
        List<Endpoint> endpoints = core.settings.endpoints();
        listed = endpoints.stream().filter(Endpoint::hasName).map(Endpoint::host).toList();
    }

    // Look-ups.

    /** Returns how long an attempt waits for a look-up. */
    long limitMs() {
        return isTrusted ? CLIENT_RESOLVE_FRESH_MS : CLIENT_RESOLVE_TIMEOUT_MS;
    }

    /** Starts a look-up unless one is running, and returns until when to wait for it. */
    long lookUp(String host, long nowNs) {
        start(host, false, nowNs);
        long sinceNs = isTrusted ? name(host).beganNs : nowNs;
        return Math.max(nowNs, sinceNs + limitMs() * NS_PER_MS);
    }

    private void start(String host, boolean isBackground, long nowNs) {
        Name name = name(host);
        if (name.beganNs == NEVER) {
            name.beganNs = nowNs;
            name.isFresh = false;
            core.effects.lookUp(host, isBackground);
        }
    }

    /** Returns whether the client expects the end of a look-up of this name. */
    boolean isRunning(String host) {
        return name(host).beganNs != NEVER;
    }

    /** Records that an attempt has stopped waiting for its look-up. */
    void skip(Endpoint endpoint) {
        name(endpoint.host()).skipped = endpoint;
    }

    /**
     * Records the end of a look-up, however late. A failed one has no addresses. If an attempt
     * skipped the look-up, and it has a new address, returns that attempt's endpoint, or else null.
     */
    Endpoint ended(String host, List<String> addresses, long nowNs) {
        Name name = name(host);
        wasSlow |= nowNs - name.beganNs > CLIENT_REFRESH_FIRST_MS * NS_PER_MS;
        Endpoint skipped = name.answer.containsAll(addresses) ? null : name.skipped;
        name.isFresh = !addresses.isEmpty();
        if (name.isFresh) {
            name.answer = addresses;
        }
        name.beganNs = NEVER;
        name.skipped = null;
        name.hasEnded = true;
        return skipped;
    }

    /**
     * Returns whether a skipped look-up may still answer in time, so that no round has failed. Only
     * each name's first look-up counts, or a slow name server would hide an outage for ever.
     */
    boolean awaitsAnswer(long nowNs) {
        long oldestNs = nowNs - CLIENT_RESOLVE_TIMEOUT_MS * NS_PER_MS;
        return names.values().stream()
                .anyMatch(
                        name -> name.skipped != null && !name.hasEnded && name.beganNs > oldestNs);
    }

    /** Stops expecting the running look-ups, because an error may have swallowed their reports. */
    void recover() {
        lost();
        for (Name name : names.values()) {
            name.beganNs = NEVER;
            name.skipped = null;
        }
    }

    // Kept addresses.

    /**
     * Returns whether kept addresses may be used. Only a cluster's fingerprint vouches for them.
     */
    boolean isTrusted() {
        return isTrusted;
    }

    /** Stops the use of kept addresses until the client is served again. */
    void distrust() {
        isTrusted = false;
    }

    /** Returns a name's last answer, which is empty if it has had none. */
    List<String> answer(String host) {
        return name(host).answer;
    }

    /** Returns whether a place has an address that its name's latest look-up didn't give. */
    boolean isKept(Place place) {
        if (!place.isResolved()) {
            return false;
        }
        Name name = name(place.endpoint().host());
        return !(name.isFresh && name.answer.contains(place.address()));
    }

    // The connection, and look-ups in the background.

    /** Records that a server has accepted the client. */
    void served(int role, long nowNs) {
        isTrusted = role == ROLE_LEADER;
        for (Name name : names.values()) {
            name.skipped = null;
        }
        if (!isTrusted) {
            core.deadlines.clear(this);
        } else if (!listed.isEmpty() && dueNs == NEVER) {
            scheduleRefresh(wasSlow, nowNs);
        }
    }

    /** Records that the connection to that server has ended. */
    void lost() {
        hasRoundFailed = false;
        for (Name name : names.values()) {
            name.hasEnded = false;
        }
    }

    void onRoundFailed() {
        hasRoundFailed = true;
    }

    /** Returns whether a round has failed since the client last lost its connection. */
    boolean hasRoundFailed() {
        return hasRoundFailed;
    }

    /** Looks up the URL's names in the background. This is what the timer does. */
    void refresh(long nowNs) {
        for (String host : listed) {
            if (refreshesAll || answer(host).isEmpty()) {
                start(host, !core.link.awaits(host), nowNs);
            }
        }
        scheduleRefresh(true, nowNs);
    }

    private void scheduleRefresh(boolean ofAll, long nowNs) {
        refreshesAll = ofAll;
        long delayMs = ofAll ? CLIENT_REFRESH_MS : CLIENT_REFRESH_FIRST_MS;
        core.deadlines.set(this, nowNs + delayMs * NS_PER_MS);
    }

    private Name name(String host) {
        return names.computeIfAbsent(host, _ -> new Name());
    }
}
