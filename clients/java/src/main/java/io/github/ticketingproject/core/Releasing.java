package io.github.ticketingproject.core;

import static io.github.ticketingproject.core.Core.NS_PER_MS;
import static io.github.ticketingproject.wire.ConstantsGen.*;

import io.github.ticketingproject.Event;
import io.github.ticketingproject.LostReason;
import io.github.ticketingproject.core.HeldTicket.State;
import io.github.ticketingproject.wire.Frames;
import java.lang.System.Logger.Level;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;

/** Releases tickets. */
final class Releasing {
    private final Core core;

    Releasing(Core core) {
        this.core = core;
    }

    /**
     * Releases the ticket. Releasing it again gives the same result. {@code call} may be null if no
     * caller needs the result.
     */
    void release(HeldTicket ticket, Call call, long nowNs) {
        boolean isLost = core.tickets.markLostIfExpired(ticket, nowNs);
        if (ticket.release != null && ticket.release.settled) {
            core.settle(call, null, ticket.releaseFailure);
        } else if (ticket.release != null && core.requests.has(ticket.release)) {
            addCall(ticket, call);
            core.link.start(nowNs); // After an auth error, the link may be idle.
        } else if (isLost && (ticket.isGoneOnServer || core.ending.hasEnded())) {
            core.settle(call, null, ticket.lost());
        } else if (ticket.state == State.HANDED_OVER) {
            core.settle(call, null, null);
        } else {
            addCall(ticket, call);
            send(ticket, nowNs);
        }
    }

    private static void addCall(HeldTicket ticket, Call call) {
        if (call != null) {
            ticket.releaseCalls.add(call);
        }
    }

    private void send(HeldTicket ticket, long nowNs) {
        if (ticket.state == State.LOST) {
            core.tickets.forgetExpired(ticket.token);
            core.ending.onLostTicketReleased(ticket);
            ticket.releaseFailure = ticket.lost();
        } else {
            core.tickets.remove(ticket, State.RELEASING);
            // If an extend request is already in flight, let it finish. The server receives it
            // before the release request and answers it normally.
            core.tickets.failDeferred(ticket, ticket.notHeld());
        }
        Request request = new Request(OP_RELEASE, null, nowNs, core.stalls);
        request.ticket = ticket;
        request.leaseMs = ticket.leaseMs;
        ticket.release = request;
        request.id = core.requests.takeId();
        request.frame = Frames.release(request.id, ticket.token, ticket.keys.get(0).toBytes());
        long leastNs = nowNs + CLIENT_RELEASE_BOUND_MS_MIN * NS_PER_MS;
        request.timeoutAtNs =
                Math.min(
                        Math.max(ticket.expiresNs, leastNs),
                        nowNs + core.settings.replyTimeoutNs());
        core.deadlines.set(request, request.timeoutAtNs);
        core.requests.issue(request, nowNs);
    }

    /**
     * Handles the reply to a release request. If the request was resent and the reply is "not
     * held", the client assumes that an earlier attempt released the ticket.
     */
    void onReleaseReply(Request request, boolean released, long nowNs) {
        if (request.settled) {
            return;
        }
        if (released || request.sendCount > 1) {
            completeRelease(request, null, nowNs);
            return;
        }
        if (request.ticket.lostReason == null) {
            request.ticket.lostReason = LostReason.NOT_HELD;
        }
        completeRelease(request, request.ticket.lost(), nowNs);
    }

    /** Stops waiting for the reply to a release request. The request stays queued. */
    void onReleaseTimeout(Request request, long nowNs) {
        if (request.ticket.releaseFailure == null) {
            String text =
                    "the release of "
                            + request.ticket.named()
                            + " is not answered yet: it stays queued";
            core.effects.log(Level.WARNING, text);
        }
        completeRelease(request, null, nowNs);
    }

    /**
     * Completes the release and notifies all callers waiting for it. A ticket that was already lost
     * stays marked as lost.
     */
    void completeRelease(Request request, Failure failure, long nowNs) {
        HeldTicket ticket = request.ticket;
        core.requests.settle(request);
        if (ticket.releaseFailure == null) {
            ticket.releaseFailure = failure;
        }
        if (ticket.state == State.RELEASING) {
            ticket.state = State.RELEASED;
            if (ticket.releaseFailure == null) {
                Duration held = Duration.ofNanos(nowNs - ticket.grantedNs);
                core.event(() ->
                        new Event.Released(Tickets.texts(ticket.shownKeys), ticket.token, held));
            }
        }
        notifyReleaseWaiters(ticket, ticket.releaseFailure);
    }

    /**
     * Completes the calls that are waiting for a ticket's release. The release request itself may
     * remain pending.
     */
    void notifyReleaseWaiters(HeldTicket ticket, Failure failure) {
        List<Call> calls = ticket.releaseCalls;
        ticket.releaseCalls = new ArrayList<>();
        calls.forEach(call -> core.settle(call, null, failure));
    }
}
