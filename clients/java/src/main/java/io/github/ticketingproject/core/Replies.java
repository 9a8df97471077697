package io.github.ticketingproject.core;

import static io.github.ticketingproject.wire.ConstantsGen.*;

import io.github.ticketingproject.Inspection;
import io.github.ticketingproject.LostReason;
import io.github.ticketingproject.TicketingException.Kind;
import io.github.ticketingproject.core.Request.Purpose;
import io.github.ticketingproject.wire.Checks;
import io.github.ticketingproject.wire.Holders;
import io.github.ticketingproject.wire.Malformed;
import io.github.ticketingproject.wire.Reply;
import java.lang.System.Logger.Level;
import java.util.Map;

/** Handles server replies by updating the corresponding request or ticket. */
final class Replies {
    private static final Map<Integer, LostReason> DROP_REASONS =
            Map.of(
                    DROP_LEASE_OVER, LostReason.LEASE_OVER,
                    DROP_OPERATOR, LostReason.OPERATOR,
                    DROP_OTHER_CLIENT, LostReason.OTHER_CLIENT);

    /** Maps the server's error codes for failed requests to the error kinds that callers see. */
    private static final Map<Integer, Kind> REQUEST_ERROR_KINDS =
            Map.of(
                    ERROR_BAD_FRAME, Kind.PROTOCOL,
                    ERROR_LEASE_TOO_LONG, Kind.INVALID_ARGUMENT,
                    ERROR_UPGRADE_PENDING, Kind.INVALID_ARGUMENT,
                    ERROR_FORBIDDEN, Kind.AUTH);

    private final Core core;

    Replies(Core core) {
        this.core = core;
    }

    /** Formats a server error as a human-readable message. */
    static String describeError(Reply error) {
        String name = ERRORS.get(error.code()).name();
        return error.tail().length == 0 ? name : name + ": " + Arguments.sanitised(error.tail());
    }

    /** Handles one reply. Returns true if the client must reconnect. */
    boolean read(Reply reply, long nowNs) throws Malformed {
        switch (reply.op()) {
            case REPLY_GRANTED -> readGranted(reply, nowNs);
            case REPLY_TIMED_OUT -> readTimedOut(reply, nowNs);
            case REPLY_OVERLOADED -> readOverloaded(reply);
            case REPLY_RELEASED -> core.releasing.onReleaseReply(release(reply), true, nowNs);
            case REPLY_NOT_HELD -> readNotHeld(reply, nowNs);
            case REPLY_EXTENDED -> readExtended(reply, nowNs);
            case REPLY_HOLDERS -> readHolders(reply);
            case REPLY_CANCELLED -> readCancelled(reply, nowNs);
            case REPLY_DROPPED -> {
                Checks.dropReason(reply.code());
                core.tickets.dropped(reply.token(), DROP_REASONS.get(reply.code()), nowNs);
            }
            case REPLY_PING ->
                    core.requests.settle(
                            core.requests.takePending(reply.id(), r -> r.op == OP_PING));
            case REPLY_ERROR -> {
                return readError(reply, nowNs);
            }
            default ->
                    throw new Malformed(
                            String.format("unexpected frame %c after the handshake", reply.op()));
        }
        return false;
    }

    private Request release(Reply reply) throws Malformed {
        return core.requests.takePending(reply.id(), r -> r.op == OP_RELEASE);
    }

    private void readGranted(Reply reply, long nowNs) throws Malformed {
        if (reply.token() == 0 || core.tickets.hasToken(reply.token())) {
            String token = Long.toUnsignedString(reply.token());
            throw new Malformed("token " + token + " is not valid for a new ticket");
        }
        Request request = core.requests.takePending(reply.id(), Request::isAcquire);
        core.service.granted(reply.token(), request.sendCount);
        if (request.settled) {
            return; // It was abandoned, and its cancel is on the way.
        }
        if (request.isCancelled) {
            String text =
                    core.ending.reportTimeout(request, nowNs) + ": no server answered in time";
            core.requests.fail(request, new Failure(Kind.TIMEOUT, text));
        } else {
            core.tickets.granted(request, reply.token(), reply.ms(), nowNs);
        }
    }

    private void readCancelled(Reply reply, long nowNs) throws Malformed {
        Request cancel = core.requests.takePending(reply.id(), r -> r.op == OP_CANCEL);
        Request acquire = core.requests.forget(cancel.acquireId);
        if (acquire != null && !acquire.settled) {
            String text = core.ending.reportTimeout(acquire, nowNs);
            core.requests.fail(acquire, Failure.ofServerTimeout(text));
        }
    }

    private void readTimedOut(Reply reply, long nowNs) throws Malformed {
        Request request = core.requests.takePending(reply.id(), Request::isAcquire);
        if (request.settled) {
            return;
        }
        if (request.waitMs == WAIT_MS_TRY) {
            String text =
                    Arguments.quoted(request.shownKeys)
                            + " is not available: it has a holder, a waiter is ahead, or grants are"
                            + " paused";
            core.requests.fail(request, new Failure(Kind.HELD, text));
        } else {
            String text = core.ending.reportTimeout(request, nowNs);
            core.requests.fail(request, Failure.ofServerTimeout(text));
        }
    }

    private void readHolders(Reply reply) throws Malformed {
        Inspection inspection = Holders.read(reply.tail());
        Request request = core.requests.takePending(reply.id(), r -> r.op == OP_INSPECT);
        request.answer.accept(inspection);
        core.requests.settle(request);
    }

    private void readOverloaded(Reply reply) throws Malformed {
        Request request = core.requests.takePending(reply.id(), Request::isAcquire);
        String keys = Arguments.quoted(request.shownKeys);
        String text = "the server has no room for " + keys + " now";
        core.requests.fail(request, new Failure(Kind.OVERLOADED, text));
    }

    private void readNotHeld(Reply reply, long nowNs) throws Malformed {
        Request request =
                core.requests.takePending(reply.id(), r -> r.op == OP_RELEASE || r.op == OP_EXTEND);
        if (request.op == OP_RELEASE) {
            core.releasing.onReleaseReply(request, false, nowNs);
        } else if (request.purpose == Purpose.ADOPTING) {
            String token = Long.toUnsignedString(request.token);
            String text =
                    "no ticket with token " + token + " holds " + Arguments.quoted(request.keys);
            core.requests.fail(request, new Failure(Kind.NOT_HELD, text));
        } else {
            core.extending.onNotHeld(request, nowNs);
        }
    }

    private void readExtended(Reply reply, long nowNs) throws Malformed {
        Request request = core.requests.takePending(reply.id(), r -> r.op == OP_EXTEND);
        if (request.purpose != Purpose.ADOPTING) {
            core.extending.onExtended(request, reply.ms(), nowNs);
        } else if (!request.settled) {
            core.tickets.adopted(request, reply.ms(), nowNs);
        }
    }

    private boolean readError(Reply reply, long nowNs) throws Malformed {
        if (reply.code() == ERROR_NOT_SERVING) {
            core.requests.match(reply.id(), _ -> true); // It had no effect and is resent.
            return true;
        }
        Kind kind = REQUEST_ERROR_KINDS.get(reply.code());
        if (kind == null) {
            String name = ERRORS.get(reply.code()).name();
            throw new Malformed(name + " about request " + Long.toUnsignedString(reply.id()));
        }
        Request request = core.requests.takePending(reply.id(), _ -> true);
        Failure failure = new Failure(kind, describeError(reply));
        if (request.op == OP_RELEASE) {
            if (!request.settled) {
                core.releasing.completeRelease(request, failure, nowNs);
            }
        } else if (request.op == OP_EXTEND && request.ticket != null) {
            if (reply.code() == ERROR_FORBIDDEN && request.purpose != Purpose.CALLER) {
                logRefusedRenewal(request.ticket, failure);
            }
            core.extending.onFailed(request, failure, nowNs);
        } else {
            core.requests.fail(request, failure);
        }
        return reply.code() == ERROR_BAD_FRAME;
    }

    /** Says why a ticket is going to expire. */
    private void logRefusedRenewal(HeldTicket ticket, Failure failure) {
        if (!ticket.isRefusalLogged) {
            ticket.isRefusalLogged = true;
            String keys = Arguments.quoted(ticket.shownKeys);
            String text = "could not renew the ticket for " + keys + ": " + failure.text();
            core.effects.log(Level.WARNING, text);
        }
    }
}
