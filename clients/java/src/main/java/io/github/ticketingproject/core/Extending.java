package io.github.ticketingproject.core;

import static io.github.ticketingproject.core.Alarm.NEVER;
import static io.github.ticketingproject.core.Core.NS_PER_MS;
import static io.github.ticketingproject.wire.ConstantsGen.*;

import io.github.ticketingproject.Event;
import io.github.ticketingproject.LostReason;
import io.github.ticketingproject.TicketingException.Kind;
import io.github.ticketingproject.core.HeldTicket.State;
import io.github.ticketingproject.core.Request.Purpose;
import io.github.ticketingproject.wire.Frames;
import java.time.Duration;

/** Handles explicit lease extensions, automatic renewals and ticket hand-overs. */
final class Extending {
    private final Core core;

    Extending(Core core) {
        this.core = core;
    }

    /**
     * Extends a ticket's lease at the program's request. If an extend request is already in flight,
     * the new request is queued behind it.
     */
    Request extend(HeldTicket ticket, long leaseMs, Call call, long nowNs) {
        Request request = new Request(OP_EXTEND, call, nowNs, core.stalls);
        request.ticket = ticket;
        request.leaseMs = leaseMs;
        Failure failure = notUsable(ticket, nowNs);
        if (failure != null) {
            core.requests.fail(request, failure);
        } else if (ticket.extending != null) {
            ticket.deferred.add(request);
        } else {
            issue(ticket, request, nowNs);
        }
        return request;
    }

    /** Returns why a ticket can't be extended or handed over, or null if it can. */
    private Failure notUsable(HeldTicket ticket, long nowNs) {
        if (core.tickets.markLostIfExpired(ticket, nowNs)) {
            return ticket.lost();
        }
        return ticket.isHeld() ? null : ticket.notHeld();
    }

    void sendAutoExtend(HeldTicket ticket, long nowNs) {
        if (ticket.isHeld()) {
            ticket.lateNs += ExpiryCause.overdueNs(ticket, nowNs);
        }
        ticket.extendNs = NEVER;
        if (ticket.state == State.CONFIRMING) {
            send(ticket, ticket.leaseMs, Purpose.CONFIRMING, nowNs);
        } else {
            long leaseMs = ticket.autoExtend ? ticket.leaseMs : LEASE_MS_MIN;
            send(ticket, leaseMs, Purpose.RENEWAL, nowNs);
        }
    }

    void send(HeldTicket ticket, long leaseMs, Purpose purpose, long nowNs) {
        Request request = new Request(OP_EXTEND, null, nowNs, core.stalls);
        request.ticket = ticket;
        request.leaseMs = leaseMs;
        request.purpose = purpose;
        issue(ticket, request, nowNs);
    }

    private void issue(HeldTicket ticket, Request request, long nowNs) {
        request.id = core.requests.takeId();
        byte[] key = ticket.keys.get(0).toBytes();
        request.frame = Frames.extend(request.id, ticket.token, request.leaseMs, key);
        request.timeoutAtNs = request.calledNs + core.settings.replyTimeoutNs();
        ticket.extending = request;
        core.deadlines.set(request, request.timeoutAtNs);
        core.requests.issue(request, nowNs);
    }

    /** Handles a successful reply to an extend request. */
    void onExtended(Request request, long leaseMs, long nowNs) {
        HeldTicket ticket = request.ticket;
        clearInFlight(ticket, request);
        if (request.settled) {
            sendNextDeferred(ticket, nowNs);
            return;
        }
        if (ticket.state == State.CONFIRMING) {
            core.tickets.updateExpiry(ticket, request.queuedNs, leaseMs);
            core.requests.settle(request);
            core.tickets.deliver(ticket, nowNs);
            return;
        }
        if (core.tickets.markLostIfExpired(ticket, nowNs)) {
            core.requests.fail(request, ticket.lost());
            return;
        }
        if (ticket.isHeld()) {
            core.tickets.updateExpiry(ticket, request.queuedNs, leaseMs);
            Duration left = Duration.ofNanos(Math.max(0, ticket.expiresNs - nowNs));
            core.event(
                    () -> new Event.Extended(Tickets.texts(ticket.shownKeys), ticket.token, left));
        }
        core.requests.settle(request);
        sendNextDeferred(ticket, nowNs);
    }

    /** Handles an extend request that failed because the server no longer has the ticket. */
    void onNotHeld(Request request, long nowNs) {
        HeldTicket ticket = request.ticket;
        clearInFlight(ticket, request);
        if (request.settled) {
            sendNextDeferred(ticket, nowNs);
            return;
        }
        if (ticket.isHeld() || ticket.state == State.CONFIRMING) {
            ticket.isGoneOnServer = true;
            core.tickets.markLost(ticket, LostReason.NOT_HELD);
        }
        core.requests.fail(request, ticket.state == State.LOST ? ticket.lost() : ticket.notHeld());
    }

    /**
     * Handles a failed extend request when the ticket may still be held. Schedules a retry if
     * necessary.
     */
    void onFailed(Request request, Failure failure, long nowNs) {
        HeldTicket ticket = request.ticket;
        core.requests.fail(request, failure);
        if (ticket.extending == request) {
            ticket.extending = null;
            boolean needed = ticket.autoExtend || request.purpose != Purpose.CALLER;
            if (needed && (ticket.isHeld() || ticket.state == State.CONFIRMING)) {
                ticket.extendNs = nowNs + CLIENT_EXTEND_RETRY_MS * NS_PER_MS;
            }
        }
        sendNextDeferred(ticket, nowNs);
    }

    private static void clearInFlight(HeldTicket ticket, Request request) {
        if (ticket.extending == request) {
            ticket.extending = null;
        }
    }

    /** Resumes sending queued extend requests after the in-flight request completes. */
    private void sendNextDeferred(HeldTicket ticket, long nowNs) {
        while (ticket.extending == null && !ticket.deferred.isEmpty()) {
            Request request = ticket.deferred.remove();
            if (request.settled) {
                continue;
            }
            Failure failure = notUsable(ticket, nowNs);
            long timeoutAtNs = request.calledNs + core.settings.replyTimeoutNs();
            if (failure == null && nowNs >= core.stalls.adjustDeadline(request, timeoutAtNs)) {
                String text = "an earlier extend was not answered in time";
                failure = new Failure(Kind.CONNECTION, text);
            }
            if (failure != null) {
                core.requests.fail(request, failure);
            } else {
                issue(ticket, request, nowNs);
            }
        }
        core.tickets.scheduleDeadline(ticket);
    }

    /**
     * Stops managing the ticket immediately, and returns a reference that lets another client adopt
     * it. If an extend request is in flight, the client neither waits for its reply nor resends it.
     */
    String handOver(HeldTicket ticket, long nowNs) {
        Failure failure = notUsable(ticket, nowNs);
        if (failure != null) {
            throw failure.toException();
        }
        core.tickets.remove(ticket, State.HANDED_OVER);
        core.tickets.failExtends(ticket, ticket.notHeld());
        return new Reference(ticket.token, ticket.keys.get(0)).toString();
    }
}
