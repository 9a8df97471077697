package io.github.ticketingproject;

import java.lang.System.Logger;
import java.lang.System.Logger.Level;
import java.util.concurrent.atomic.AtomicInteger;

/** Passes log lines to the program's logger on a separate thread, because a logger may block. */
final class Log {
    private final Courier courier = new Courier("ticketing-log");
    private final AtomicInteger dropped = new AtomicInteger();
    private volatile Logger logger;

    /** Wraps a logger. If the logger is null, the platform logger is looked up on first use. */
    Log(Logger logger) {
        this.logger = logger;
    }

    void write(Level level, String text) {
        write(level, text, null);
    }

    void write(Level level, String text, Throwable cause) {
        if (courier.isFull()) {
            dropped.incrementAndGet();
            return;
        }
        try {
            courier.execute(() -> {
                writeToLogger(level, text, cause);
                int missed = dropped.getAndSet(0);
                if (missed > 0) {
                    writeToLogger(
                            Level.WARNING,
                            "the logger is too slow: " + missed + " lines were dropped",
                            null);
                }
            });
        } catch (OutOfMemoryError _) {
            // A log line is no reason to stop the client.
        }
    }

    /** Waits until the logger has every line, but not beyond a {@link System#nanoTime}. */
    void drain(long deadlineNs) throws InterruptedException {
        courier.drain(deadlineNs);
    }

    private void writeToLogger(Level level, String text, Throwable cause) {
        try {
            if (logger == null) {
                logger = System.getLogger("io.github.ticketingproject");
            }
            if (level.getSeverity() >= Level.WARNING.getSeverity() && isSilencedByExit()) {
                System.err.println("Ticketing: " + text);
            }
            logger.log(level, text, cause);
        } catch (Throwable _) {
            // A failing logger must not break the client, and there is nowhere to report the
            // failure.
        }
    }

    /** java.util.logging removes its handlers while the program's shutdown hooks still run. */
    private boolean isSilencedByExit() {
        if (!"java.logging".equals(logger.getClass().getModule().getName())) {
            return false;
        }
        try {
            Runtime.getRuntime().removeShutdownHook(Thread.currentThread());
            return false;
        } catch (IllegalStateException _) {
            return true; // Only this refusal shows that the program is exiting.
        }
    }
}
