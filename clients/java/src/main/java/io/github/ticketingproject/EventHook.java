package io.github.ticketingproject;

import java.lang.System.Logger.Level;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.function.Consumer;

/**
 * Calls the program's event hook on a dedicated thread, so that a slow hook can't hold up the rest
 * of the client.
 */
final class EventHook {
    /** How long the client keeps delivering events after it is closed. */
    private static final long AFTER_CLOSE_NS = 1_000_000_000L;

    private final Consumer<? super Event> hook;
    private final Log log;
    private final Courier courier = new Courier("ticketing-events");
    private volatile boolean hasGivenUp;
    private final AtomicInteger dropped = new AtomicInteger();
    private volatile long deadlineNs = Long.MAX_VALUE;

    EventHook(Consumer<? super Event> hook, Log log) {
        this.hook = hook;
        this.log = log;
    }

    /** Queues an event without blocking. */
    void offer(Event event) {
        if (courier.isFull()) {
            if (dropped.getAndIncrement() == 0) {
                log.write(
                        Level.WARNING,
                        "the event hook is too slow: events are dropped until it catches up");
            }
            return;
        }
        int missed = dropped.getAndSet(0);
        if (missed > 0) {
            log.write(
                    Level.WARNING, "the event hook has caught up; it missed " + missed + " events");
        }
        try {
            courier.execute(() -> deliver(event));
        } catch (OutOfMemoryError _) {
            // An event is no reason to give up the client's tickets.
        }
    }

    /** Allows the hook one more second to take the queued events. */
    void end() {
        deadlineNs = Clock.nowNs() + AFTER_CLOSE_NS;
    }

    private void deliver(Event event) {
        if (Clock.nowNs() > deadlineNs) {
            if (!hasGivenUp) {
                hasGivenUp = true;
                log.write(
                        Level.WARNING,
                        "the event hook is too slow: the last events before the close are lost");
            }
            return;
        }
        try {
            hook.accept(event);
        } catch (Throwable e) { // Even after an error, the hook gets the next event.
            log.write(Level.ERROR, "the event hook failed at " + event, e);
        }
    }
}
