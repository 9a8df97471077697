package io.github.ticketingproject.core;

import static io.github.ticketingproject.wire.ConstantsGen.OP_RELEASE;

import java.io.ByteArrayOutputStream;
import java.util.ArrayList;
import java.util.List;

/** The frames waiting to be written to the current connection. */
final class Outbox {
    /** A request or a connection-level frame. */
    private record Item(Request request, byte[] frame) {}

    private final Core core;
    private final List<Item> waiting = new ArrayList<>();

    /** The releases whose only copy is on this connection, and hasn't been counted. */
    private final List<Request> uncounted = new ArrayList<>();

    Outbox(Core core) {
        this.core = core;
    }

    boolean isEmpty() {
        return waiting.isEmpty();
    }

    void clear() {
        waiting.clear();
        uncounted.clear();
    }

    /** Counts the copies on a lapsed connection after all, because a server may still read them. */
    void countLapsedCopies() {
        for (Request request : uncounted) {
            request.sendCount = 1;
        }
    }

    void add(Request request) {
        waiting.add(new Item(request, request.frame));
    }

    void add(byte[] frame) {
        waiting.add(new Item(null, frame));
    }

    /** Requeues all unanswered requests for a new connection, in id order. */
    void resendPending(List<Request> pending, long nowNs) {
        for (Request request : pending) {
            request.queuedNs = nowNs;
            add(request);
        }
    }

    /** Removes and returns the pending output, and marks the requests that it contains as sent. */
    byte[] take(long nowNs) {
        ByteArrayOutputStream output = new ByteArrayOutputStream();
        boolean hasRequests = false;
        for (Item item : waiting) {
            Request request = item.request;
            if (request != null) {
                if (request.settled && !request.isCleanup()) {
                    continue; // Abandoned before it was sent on this connection.
                }
                hasRequests = true;
                if (countsAsSent(request, nowNs)) {
                    request.sendCount++;
                } else {
                    uncounted.add(request);
                }
                request.sentSerial = core.link.serial();
            }
            output.writeBytes(item.frame);
        }
        waiting.clear();
        if (output.size() > 0) {
            core.link.onWrite(hasRequests, nowNs);
        }
        return output.toByteArray();
    }

    /**
     * After a stall, the driver may write before it has read the end of the connection. If a
     * release's first copy counted then, "not held" for the next copy would pass for success
     * (REQ-RESEND-RELEASED), and hide the loss of the ticket.
     */
    private boolean countsAsSent(Request request, long nowNs) {
        return request.op != OP_RELEASE || request.sendCount > 0 || !core.link.hasLapsed(nowNs);
    }
}
