package io.github.ticketingproject.core;

import static io.github.ticketingproject.wire.ConstantsGen.*;

import io.github.ticketingproject.Event;
import io.github.ticketingproject.Inspection;
import io.github.ticketingproject.Key;
import io.github.ticketingproject.LostReason;
import io.github.ticketingproject.TicketingException.Kind;
import io.github.ticketingproject.wire.Malformed;
import java.lang.System.Logger.Level;
import java.util.Collection;
import java.util.List;
import java.util.function.Consumer;
import java.util.function.Supplier;

/**
 * The client's state machine, which does no I/O. Its inputs are calls, received bytes and the
 * current time. Its outputs are actions for the driver (effects), bytes to write and the next
 * deadline. Only one thread may use it at a time. After each call, the driver sends the bytes from
 * {@link #takeOutput}. It calls {@link #onTime} when {@link #nextNs} is reached.
 */
public final class Core {
    static final long NS_PER_MS = 1_000_000;

    final Settings settings;
    final Effects effects;
    final Deadlines deadlines = new Deadlines();
    final Stalls stalls = new Stalls();
    final Outbox outbox = new Outbox(this);
    final Requests requests = new Requests(this);
    final Tickets tickets = new Tickets(this);
    final Extending extending = new Extending(this);
    final Releasing releasing = new Releasing(this);
    final Opening opening = new Opening(this);
    final Ending ending = new Ending(this);
    final Waits waits = new Waits();
    final Service service;
    final Scout scout;
    final Link link;
    private final Calls calls = new Calls(this);
    private final Replies replies = new Replies(this);

    /**
     * Why the last round of connection attempts failed, or null if the client has connected since
     * then. Only the first failure of an outage is logged as a warning.
     */
    private Failure roundFailure;

    private long lastSerial;
    private int lastHello;

    public Core(Settings settings, Effects effects) {
        this.settings = settings;
        this.effects = effects;
        service = new Service(settings.endpoints(), effects);
        scout = new Scout(this);
        link = new Link(this);
    }

    /**
     * Starts connecting. The call succeeds once a server accepts this client, and fails if no
     * server accepts it in time.
     */
    public void open(Call call, long nowNs) {
        opening.open(call, nowNs);
    }

    public Request acquire(Collection<Key> keys, Terms terms, Call call, long nowNs) {
        return calls.acquire(keys, terms, call, nowNs);
    }

    public Request adopt(String reference, Terms terms, Call call, long nowNs) {
        return calls.adopt(reference, terms, call, nowNs);
    }

    /** Asks for the state of a key, which {@code answer} receives before the call succeeds. */
    public Request inspect(Key key, Consumer<Inspection> answer, Call call, long nowNs) {
        return calls.inspect(key, answer, call, nowNs);
    }

    public Request ping(Call call, long nowNs) {
        return calls.ping(call, nowNs);
    }

    public Request extend(HeldTicket ticket, long leaseMs, Call call, long nowNs) {
        return extending.extend(ticket, leaseMs, call, nowNs);
    }

    public void release(HeldTicket ticket, Call call, long nowNs) {
        releasing.release(ticket, call, nowNs);
    }

    public String handOver(HeldTicket ticket, long nowNs) {
        return extending.handOver(ticket, nowNs);
    }

    /**
     * Cleans up after a cancelled call. If the call's request has already taken effect, it is
     * undone.
     */
    public void abandon(Request request, long nowNs) {
        ending.abandon(request, nowNs);
    }

    /**
     * Registers a listener to be notified if a ticket is lost. If the ticket is already lost, the
     * listener is notified immediately.
     */
    public void listen(HeldTicket ticket, Consumer<LostReason> listener, long nowNs) {
        if (tickets.loseIfOver(ticket, nowNs)) {
            effects.lost(listener, ticket.lostReason);
        } else if (ticket.isHeld()) {
            ticket.listeners.add(listener);
        }
    }

    /** Called when a ticket becomes unreachable from user code. */
    public void outOfReach(HeldTicket ticket, long nowNs) {
        tickets.outOfReach(ticket, nowNs);
    }

    public void close(Call call, long nowNs) {
        ending.close(call, nowNs);
    }

    /** Ends the client after an error that may have left it inconsistent. Sends nothing. */
    public void crashed(Throwable cause, long nowNs) {
        ending.finish(Failure.ofCrash(cause), LostReason.CLOSED, nowNs);
    }

    /**
     * Makes the client usable again after an error that may have stopped it halfway through a
     * change. Fails all calls, and reports all tickets as lost. Their holders may still be working,
     * so the tickets are not released.
     */
    public void recover(Failure failure, long nowNs) {
        boolean wasReady = link.isReady();
        link.reset();
        requests.recount();
        if (wasReady) {
            connectionLost(failure.text(), nowNs);
        }
        opening.settle(failure);
        ending.refused(failure, nowNs);
        tickets.endAll(LostReason.CLOSED, true);
        link.rest(isUndoing() ? nowNs + CLIENT_BACKOFF_MS_MIN * NS_PER_MS : Alarm.NEVER);
    }

    /**
     * Takes a time in which the client could not run off its timeouts, and leaves time to read what
     * has arrived. Leases are unaffected. Each request catches up when its own alarm fires, so the
     * cost doesn't depend on the number of calls.
     */
    public void stalled(long stallNs, long nowNs) {
        long lostNs = stalls.add(stallNs, nowNs);
        opening.stalled(lostNs);
        link.stalled(lostNs, nowNs);
        deadlines.postpone(scout, lostNs);
    }

    /** Returns whether a release or cancel request is unanswered. */
    public boolean isUndoing() {
        return requests.isUndoing();
    }

    /** Reconnects without delay if {@link #isUndoing}, and returns whether that is so. */
    public boolean hurry(long nowNs) {
        if (isUndoing()) {
            link.hurry(nowNs);
        }
        return isUndoing();
    }

    /** Called when the driver has found a host name's addresses. */
    public void resolved(long serial, List<String> addresses, long nowNs) {
        if (scout.owns(serial)) {
            scout.resolved(addresses, nowNs);
        } else {
            heed(link.resolved(serial, addresses, nowNs), nowNs);
        }
    }

    /** Called when the client's connection is established, with the secret as it is now. */
    public void connected(long serial, byte[] secret) {
        link.connected(serial, secret);
    }

    /** Processes bytes received on a connection. */
    public void receive(long serial, byte[] data, int length, long nowNs) {
        if (scout.owns(serial)) {
            Endpoint leader = scout.receive(data, length, nowNs);
            if (leader != null) {
                heed(link.leaveSilentLeader(leader, nowNs), nowNs);
            }
            return;
        }
        News news = link.receive(serial, data, length, nowNs);
        while (news != null) {
            heed(news, nowNs);
            news = link.next(nowNs);
        }
        ending.finishCloseIfAnswered(nowNs);
    }

    /** Handles a closed or broken connection, or a failed connection attempt. */
    public void disconnected(long serial, Failure failure, long nowNs) {
        if (scout.owns(serial)) {
            scout.tryNext(nowNs);
        } else {
            heed(link.disconnected(serial, failure, nowNs), nowNs);
        }
    }

    /**
     * Returns the time at which {@link #onTime} must next be called, or {@link Long#MAX_VALUE} if
     * there is no deadline.
     */
    public long nextNs() {
        return deadlines.nextNs();
    }

    /** Handles all expired deadlines, earliest first. */
    public void onTime(long nowNs) {
        for (Alarm due = deadlines.popDue(nowNs); due != null; due = deadlines.popDue(nowNs)) {
            if (due instanceof Request request) {
                ending.due(request, nowNs);
            } else if (due instanceof HeldTicket ticket) {
                tickets.due(ticket, nowNs);
            } else if (due == link) {
                heed(link.due(nowNs), nowNs);
            } else if (due == scout) {
                scout.tryNext(nowNs);
            } else {
                ending.tickClose(nowNs);
            }
        }
    }

    public boolean hasOutput() {
        return !outbox.isEmpty();
    }

    /** Removes and returns the bytes waiting to be written. */
    public byte[] takeOutput(long nowNs) {
        return outbox.take(nowNs);
    }

    /** Returns the number by which the driver will know a new connection or lookup. */
    long takeSerial() {
        return ++lastSerial;
    }

    /** Returns the connection number for a hello. The link and the scout share the sequence. */
    int takeHelloNumber() {
        return ++lastHello;
    }

    Failure roundFailure() {
        return roundFailure;
    }

    void settle(Call call, HeldTicket ticket, Failure failure) {
        if (call != null) {
            effects.settled(call, ticket, failure);
        }
    }

    void event(Supplier<Event> event) {
        if (settings.observed()) {
            effects.event(event.get());
        }
    }

    /**
     * Handles a notification from the connection manager, such as a server reply or a change in
     * connection state.
     */
    private void heed(News news, long nowNs) {
        if (news instanceof News.Reply received) {
            heedReply(received, nowNs);
        } else if (news instanceof News.Ready) {
            connected(nowNs);
        } else if (news instanceof News.Down down) {
            connectionLost(down.reason(), nowNs);
            link.again(nowNs);
        } else if (news instanceof News.Refused refused) {
            connectionRefused(refused, nowNs);
        } else if (news instanceof News.RoundOver over) {
            roundFailed(over.failure(), nowNs);
        }
    }

    private void heedReply(News.Reply received, long nowNs) {
        News next = null;
        try {
            if (replies.read(received.reply(), nowNs)) {
                next = link.notServing(Replies.said(received.reply()), nowNs);
            }
        } catch (Malformed e) {
            next = link.broke(e, nowNs);
        }
        heed(next, nowNs);
    }

    /**
     * Resends unanswered requests, then checks with the server that the held tickets are still
     * valid.
     */
    private void connected(long nowNs) {
        String address = link.endpoint().toString();
        roundFailure = null;
        effects.log(Level.DEBUG, "connected to " + address);
        event(() -> new Event.Connected(address));
        opening.settle(null);
        List<Request> unanswered = requests.inOrder();
        outbox.addAgain(unanswered, nowNs);
        unanswered.forEach(request -> ending.failIfServerIsTooOld(request, nowNs));
        tickets.afterReconnect(nowNs);
    }

    private void connectionLost(String reason, long nowNs) {
        String address = link.endpoint().toString();
        effects.log(Level.DEBUG, "disconnected from " + address + ": " + reason);
        event(() -> new Event.Disconnected(address, reason));
        requests.forgetGivenUp();
        ending.endWaitsThatAreOver(nowNs);
    }

    /**
     * Called when every endpoint has been tried without success. After an authentication error, the
     * client keeps retrying only while release or cancel requests are pending. Otherwise, it stays
     * disconnected until the program makes another call.
     */
    private void roundFailed(Failure failure, long nowNs) {
        boolean isAuth = failure.kind() == Kind.AUTH;
        if (!isAuth) {
            link.again(nowNs);
        }
        if (opening.isUnderWay()) {
            opening.roundFailed(failure, nowNs);
            return;
        }
        effects.log(
                roundFailure == null && ending.closedBecause() == null
                        ? Level.WARNING
                        : Level.DEBUG,
                failure.text());
        roundFailure = failure;
        ending.roundFailed();
        if (isAuth) {
            ending.refused(failure, nowNs);
            boolean undo = requests.hasSomethingToUndo(nowNs);
            link.rest(undo ? nowNs + CLIENT_AUTH_RETRY_MS * NS_PER_MS : Alarm.NEVER);
        }
    }

    /** Handles an error that the server sends before closing the connection. */
    private void connectionRefused(News.Refused refused, long nowNs) {
        String text = refused.text();
        if (refused.code() == ERROR_TAKEN_OVER) {
            effects.log(Level.WARNING, text);
            ending.finish(
                    new Failure(Kind.CLOSED, "a newer client took over: " + text),
                    LostReason.TAKEN_OVER,
                    nowNs);
            return;
        }
        if (refused.code() == ERROR_BAD_FRAME) {
            ending.settleUnanswered(new Failure(Kind.PROTOCOL, text), nowNs);
        } else if (refused.code() == ERROR_AUTH_FAILED) {
            ending.refused(new Failure(Kind.AUTH, text), nowNs);
        }
        if (!ending.hasEnded()) {
            heed(link.reconnect(text, nowNs), nowNs);
        }
    }
}
