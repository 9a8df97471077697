package io.github.ticketingproject.core;

import static io.github.ticketingproject.core.Core.NS_PER_MS;
import static io.github.ticketingproject.wire.ConstantsGen.*;

import io.github.ticketingproject.wire.Malformed;
import java.util.ArrayList;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.function.Predicate;

/** Assigns request ids and tracks unanswered requests. */
final class Requests {
    private final Core core;

    /**
     * The unanswered requests, keyed by id. Insertion order is also id order, because each request
     * is assigned its id just before it is added.
     */
    private final Map<Long, Request> pending = new LinkedHashMap<>();

    /** How many of the unanswered requests are release or cancel requests. */
    private int pendingCleanups;

    private long lastId;

    Requests(Core core) {
        this.core = core;
    }

    /** Returns the next request id. The sequence continues across connections. */
    long takeId() {
        return ++lastId;
    }

    /** Returns the unanswered requests in ascending id order. */
    List<Request> inOrder() {
        return new ArrayList<>(pending.values());
    }

    /** Removes and returns all unanswered requests in ascending id order. */
    List<Request> takeAll() {
        List<Request> all = inOrder();
        pending.clear();
        pendingCleanups = 0;
        return all;
    }

    boolean awaitsReply() {
        return !pending.isEmpty();
    }

    boolean hasPendingCleanup() {
        return pendingCleanups > 0;
    }

    boolean has(Request request) {
        return pending.containsKey(request.id);
    }

    /** Corrects the count after an error that may have come between the table and the count. */
    void recount() {
        pendingCleanups = (int) pending.values().stream().filter(Request::isCleanup).count();
    }

    /** Queues a request, which is sent as soon as a connection is ready. */
    void issue(Request request, long nowNs) {
        pending.put(request.id, request);
        if (request.isCleanup()) {
            pendingCleanups++;
        }
        if (core.link.isReady()) {
            request.queuedNs = nowNs;
            core.outbox.add(request);
        } else {
            core.link.start(nowNs);
        }
    }

    /**
     * Discards abandoned requests after a disconnect, because their replies can no longer arrive.
     */
    void dropAbandoned() {
        pending.values().removeIf(request -> request.settled && !request.isCleanup());
    }

    /** Removes a request from the table, and returns it, or null if it isn't there. */
    Request forget(long id) {
        Request request = pending.remove(id);
        if (request != null && request.isCleanup()) {
            pendingCleanups--;
        }
        return request;
    }

    /** Finds the request that a reply belongs to, without removing it from the table. */
    Request match(long id, Predicate<Request> fits) throws Malformed {
        Request request = pending.get(id);
        if (request == null || request.sentSerial != core.link.serial() || !fits.test(request)) {
            throw new Malformed("unexpected reply to request " + Long.toUnsignedString(id));
        }
        return request;
    }

    /** Removes and returns the request that a reply belongs to. */
    Request takePending(long id, Predicate<Request> fits) throws Malformed {
        Request request = match(id, fits);
        forget(id);
        core.link.onReply();
        core.deadlines.clear(request);
        return request;
    }

    /**
     * Delivers a request's result to its caller. Does nothing if the request already has a result.
     */
    void settle(Request request, HeldTicket ticket, Failure failure) {
        if (request.settled) {
            return;
        }
        request.settled = true;
        if (request.hasWaitedLong) {
            core.waits.end(request);
        }
        core.deadlines.clear(request);
        core.settle(request.call, ticket, failure);
        request.call = null;
    }

    void settle(Request request) {
        settle(request, null, null);
    }

    void fail(Request request, Failure failure) {
        settle(request, null, failure);
    }

    /** Discards an abandoned request, unless its reply may still arrive on this connection. */
    void withdraw(Request request) {
        boolean mayBeAnswered = request.sendCount > 0 && request.sentSerial == core.link.serial();
        if (!mayBeAnswered || !core.link.isReady()) {
            forget(request.id);
        }
    }

    /**
     * Returns whether any release or cancel requests still need to be sent after an authentication
     * error. Before checking, this method discards any request whose ticket must already have
     * expired on the server.
     */
    boolean pruneExpiredCleanups(long nowNs) {
        for (Request request : inOrder()) {
            // A stall can postpone a release's timeout. Until then, a close must find the request.
            boolean isUnsettledRelease = request.op == OP_RELEASE && !request.settled;
            if (!isUnsettledRelease && nowNs >= cleanupExpiresNs(request)) {
                forget(request.id);
            }
        }
        return !pending.isEmpty();
    }

    private static long cleanupExpiresNs(Request request) {
        long leaseMs = Math.max(request.leaseMs, CLIENT_AUTH_RETRY_FOR_MS_MIN);
        long untilNs = request.calledNs + leaseMs * NS_PER_MS;
        // If the ticket was extended, its remaining time may be longer than its original lease.
        return request.ticket == null ? untilNs : Math.max(untilNs, request.ticket.expiresNs);
    }
}
