package io.github.ticketingproject.core;

import static io.github.ticketingproject.core.Alarm.NEVER;
import static io.github.ticketingproject.core.Core.NS_PER_MS;
import static io.github.ticketingproject.wire.ConstantsGen.*;

import io.github.ticketingproject.Event;
import io.github.ticketingproject.Key;
import io.github.ticketingproject.LostReason;
import io.github.ticketingproject.TicketingException.Kind;
import io.github.ticketingproject.core.HeldTicket.State;
import io.github.ticketingproject.core.Request.Purpose;
import java.lang.System.Logger.Level;
import java.time.Duration;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.Iterator;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.TreeMap;
import java.util.function.Consumer;

/** Tracks the tickets that the client holds, and detects when they expire or are lost. */
final class Tickets {
    /**
     * How long to remember an expired ticket, in case the server later reports that it has dropped
     * the ticket.
     */
    private static final long EXPIRED_KEPT_NS = 60_000 * NS_PER_MS;

    private final Core core;

    /**
     * The held tickets, keyed by token, including those whose leases are still being confirmed with
     * the server.
     */
    private final TreeMap<Long, HeldTicket> held = new TreeMap<>(Long::compareUnsigned);

    /** The tickets that have expired here, oldest first. */
    private final Map<Long, HeldTicket> expired = new LinkedHashMap<>();

    /**
     * The tokens that held each key at {@link #indexedNs}. Only the warning about a long wait needs
     * them, so they are not updated for every ticket.
     */
    private final Map<Key, List<Long>> tokensByKey = new HashMap<>();

    private long indexedNs = Long.MIN_VALUE;

    Tickets(Core core) {
        this.core = core;
    }

    /** Returns whether one ticket has held the key ever since the given time. */
    boolean hasHeld(Key key, long sinceNs, long nowNs) {
        if (indexedNs <= sinceNs) {
            indexedNs = nowNs;
            tokensByKey.clear();
            for (HeldTicket ticket : held.values()) {
                for (Key one : ticket.keys) {
                    tokensByKey.computeIfAbsent(one, _ -> new ArrayList<>()).add(ticket.token);
                }
            }
        }
        return tokensByKey.getOrDefault(key, List.of()).stream()
                .map(held::get)
                .anyMatch(one -> one != null && one.isHeld() && one.grantedNs <= sinceNs);
    }

    boolean isEmpty() {
        return held.isEmpty();
    }

    boolean hasToken(long token) {
        return held.containsKey(token);
    }

    /**
     * Returns the held tickets in ascending token order, including those whose leases are still
     * being confirmed with the server.
     */
    List<HeldTicket> inOrder() {
        return new ArrayList<>(held.values());
    }

    /**
     * Returns the acquire requests that were granted but are still waiting for the server to
     * confirm the lease.
     */
    List<Request> confirming() {
        return held.values().stream()
                .filter(ticket -> ticket.acquire != null)
                .map(ticket -> ticket.acquire)
                .toList();
    }

    /**
     * Called when the server grants an acquire request and the caller is still waiting for the
     * result.
     */
    void granted(Request request, long token, long waitedMs, long nowNs) {
        HeldTicket ticket = add(token, request, nowNs);
        long leaseNs = ticket.leaseMs * NS_PER_MS;
        long waitedNs = waitedMs * NS_PER_MS;
        long sumNs = waitedNs + leaseNs;
        if (marginNs(sumNs) * CLIENT_LONG_WAIT_DIVISOR > leaseNs) {
            core.extending.send(ticket, ticket.leaseMs, Purpose.CONFIRMING, nowNs);
            core.deadlines.set(request, request.timeoutAtNs); // The caller is still waiting.
            return;
        }
        // A server with a fast clock overstates the wait, but the lease can't begin in the future.
        long latestNs = nowNs + leaseNs - marginNs(leaseNs);
        ticket.expiresNs = Math.min(request.queuedNs + sumNs - marginNs(sumNs), latestNs);
        ticket.extendNs = nextExtendNs(ticket, Math.min(request.queuedNs + waitedNs, nowNs));
        deliver(ticket, nowNs);
    }

    /**
     * Handles the reply to a successful adopt call. The protocol uses an extend request to adopt a
     * ticket.
     */
    void adopted(Request request, long leaseMs, long nowNs) {
        if (hasToken(request.token)) {
            String token = Long.toUnsignedString(request.token);
            core.requests.fail(
                    request,
                    new Failure(Kind.NOT_HELD, "this client already holds token " + token));
            return;
        }
        HeldTicket ticket = add(request.token, request, nowNs);
        updateExpiry(ticket, request.queuedNs, leaseMs);
        deliver(ticket, nowNs);
    }

    private HeldTicket add(long token, Request request, long nowNs) {
        HeldTicket ticket = new HeldTicket(token, request, nowNs);
        request.ticket = ticket;
        held.put(token, ticket);
        return ticket;
    }

    void deliver(HeldTicket ticket, long nowNs) {
        Request request = ticket.acquire;
        ticket.acquire = null;
        if (nowNs >= ticket.expiresNs) {
            ticket.lostReason = LostReason.EXPIRED;
            ticket.expiryCause = ExpiryCause.LATE_GRANT;
            remove(ticket, State.LOST);
            core.requests.fail(request, ticket.lost());
            return;
        }
        ticket.state = State.HELD;
        ticket.grantedNs = nowNs;
        scheduleDeadline(ticket);
        core.event(() ->
                new Event.Granted(
                        texts(ticket.shownKeys),
                        ticket.token,
                        Duration.ofNanos(nowNs - request.calledNs)));
        core.requests.settle(request, ticket, null);
    }

    /** Returns the allowance for clock drift over this duration: 0.2 %, rounded up. */
    private static long marginNs(long sumNs) {
        return (sumNs * CLIENT_EXPIRY_MARGIN_PER_MILLE + 999) / 1000;
    }

    private static long nextExtendNs(HeldTicket ticket, long fromNs) {
        long partNs = ticket.leaseMs * NS_PER_MS / CLIENT_EXTEND_DIVISOR;
        return ticket.autoExtend ? fromNs + partNs : NEVER;
    }

    void updateExpiry(HeldTicket ticket, long queuedNs, long leaseMs) {
        long leftNs = leaseMs * NS_PER_MS;
        ticket.expiresNs = Math.max(ticket.expiresNs, queuedNs + leftNs - marginNs(leftNs));
        ticket.extendNs = nextExtendNs(ticket, queuedNs);
        ticket.lateNs = 0;
        ticket.wasOffline = false;
    }

    /** Records that no server can be reached, so that no expiry is blamed on the program. */
    void onOffline() {
        for (HeldTicket ticket : held.values()) {
            ticket.wasOffline = true;
        }
    }

    void scheduleDeadline(HeldTicket ticket) {
        long expiresNs = ticket.isHeld() ? ticket.expiresNs : NEVER;
        long extendNs = ticket.extending == null ? ticket.extendNs : NEVER;
        long dueNs = Math.min(expiresNs, extendNs);
        if (dueNs != ticket.dueNs) {
            core.deadlines.set(ticket, dueNs);
        }
    }

    /** Called when a ticket needs renewing or has expired. */
    void onDeadline(HeldTicket ticket, long nowNs) {
        if (markLostIfExpired(ticket, nowNs)) {
            return;
        }
        if (nowNs >= ticket.extendNs && ticket.extending == null) {
            core.extending.sendAutoExtend(ticket, nowNs);
        }
        scheduleDeadline(ticket);
    }

    /** Marks the ticket as lost if it has expired. Returns whether the ticket is lost. */
    boolean markLostIfExpired(HeldTicket ticket, long nowNs) {
        if (ticket.isHeld() && nowNs >= ticket.expiresNs) {
            Iterator<HeldTicket> older = expired.values().iterator();
            while (older.hasNext() && ticket.expiresNs - older.next().expiresNs > EXPIRED_KEPT_NS) {
                older.remove();
            }
            expired.put(ticket.token, ticket);
            ticket.expiryCause = ExpiryCause.of(ticket, nowNs);
            markLost(ticket, LostReason.EXPIRED);
        }
        return ticket.state == State.LOST;
    }

    /**
     * After a reconnect, sends an extend request for each held ticket, in token order. Skips
     * tickets that already have an extend request in flight.
     */
    void revalidateTickets(long nowNs) {
        for (HeldTicket ticket : inOrder()) {
            if (!markLostIfExpired(ticket, nowNs) && ticket.extending == null) {
                core.extending.sendAutoExtend(ticket, nowNs);
                scheduleDeadline(ticket);
            }
        }
    }

    /**
     * Stops renewing a ticket that the program no longer references, unless the ticket still has a
     * listener.
     */
    void onUnreachable(HeldTicket ticket, long nowNs) {
        if (markLostIfExpired(ticket, nowNs) || !ticket.isHeld()) {
            return;
        }
        ticket.wasRenewedUntilUnreachable |= ticket.autoExtend;
        ticket.autoExtend = false;
        ticket.extendNs = NEVER;
        scheduleDeadline(ticket);
        long leftMs = (ticket.expiresNs - nowNs) / NS_PER_MS;
        core.effects.log(
                Level.WARNING,
                "the ticket for "
                        + ticket.named()
                        + " was dropped without a release: it is no longer renewed and ends in "
                        + leftMs
                        + " ms");
    }

    /**
     * Handles the server's notification that a ticket expired or was released by someone else.
     * Unknown tokens are ignored.
     */
    void dropped(long token, LostReason reason, long nowNs) {
        HeldTicket ticket = held.get(token);
        if (ticket != null) {
            ticket.isGoneOnServer = true;
            if (reason == LostReason.LEASE_OVER && ticket.isHeld()) {
                ticket.expiryCause = ExpiryCause.of(ticket, nowNs);
            }
            markLost(ticket, reason);
        } else if ((ticket = expired.remove(token)) != null) {
            ticket.isGoneOnServer = true;
        }
    }

    void forgetExpired(long token) {
        expired.remove(token);
    }

    /** Marks the ticket as lost, fails its pending calls and notifies its listeners. */
    void markLost(HeldTicket ticket, LostReason reason) {
        ticket.lostReason = reason;
        Failure failure = ticket.lost();
        if (ticket.acquire != null) {
            remove(ticket, State.LOST);
            core.requests.fail(ticket.acquire, failure);
            ticket.acquire = null;
            failExtends(ticket, failure);
            return;
        }
        if (reason != LostReason.CLOSED) { // The program closed the client: it needs no warning.
            core.effects.log(Level.WARNING, failure.text());
        }
        core.event(() -> new Event.Lost(texts(ticket.shownKeys), ticket.token, reason));
        remove(ticket, State.LOST);
        failExtends(ticket, failure);
    }

    /** Fails the pending extend requests for a ticket that is no longer held. */
    void failExtends(HeldTicket ticket, Failure failure) {
        if (ticket.extending != null) {
            core.requests.fail(ticket.extending, failure);
            core.requests.withdraw(ticket.extending);
            ticket.extending = null;
        }
        failDeferred(ticket, failure);
    }

    /** Fails the extend requests that are queued behind the one in flight. */
    void failDeferred(HeldTicket ticket, Failure failure) {
        ticket.deferred.forEach(request -> core.requests.fail(request, failure));
        ticket.deferred.clear();
    }

    /** Removes the ticket from the table of held tickets and sets its new state. */
    void remove(HeldTicket ticket, State state) {
        // Listeners come first. If memory runs out here, the ticket is still found after the crash.
        if (state == State.LOST) {
            for (Consumer<LostReason> listener : ticket.listeners) {
                core.effects.lost(listener, ticket.lostReason);
            }
        }
        ticket.state = state;
        if (ticket.onEnd != null) {
            ticket.onEnd.run();
        }
        held.remove(ticket.token);
        ticket.extendNs = NEVER;
        core.deadlines.clear(ticket);
        ticket.listeners = new ArrayList<>();
    }

    /**
     * Marks all tickets as lost because the client is shutting down. If {@code areReleasedLater} is
     * true, the client can still send release requests for them afterwards.
     */
    void markAllLost(LostReason reason, boolean areReleasedLater) {
        for (HeldTicket ticket : inOrder()) {
            ticket.isGoneOnServer = !areReleasedLater;
            markLost(ticket, reason);
        }
    }

    static List<String> texts(List<Key> keys) {
        return keys.stream().map(Key::toString).toList();
    }
}
