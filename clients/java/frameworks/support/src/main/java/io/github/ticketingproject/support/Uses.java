package io.github.ticketingproject.support;

import java.time.Duration;
import java.util.Collections;
import java.util.Set;
import java.util.WeakHashMap;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.TimeUnit;

/** Tracks the locks that still need an adapter's client, so that a shutdown can wait for them. */
public final class Uses {
    private static final Duration CLOSE_TIMEOUT = Duration.ofSeconds(5);

    /** The set is weak, because a program may drop a lock without unlocking it. */
    private final Set<Use> open =
            Collections.synchronizedSet(Collections.newSetFromMap(new WeakHashMap<>()));

    /** Creates an empty set of uses. */
    public Uses() {}

    /** A lock that is being acquired, held or released. Keep a reference until you end it. */
    public final class Use {
        private final CountDownLatch ended = new CountDownLatch(1);
        private final Thread owner;
        private final long earliestEndNs;

        private Use(Thread owner, long earliestEndNs) {
            this.owner = owner;
            this.earliestEndNs = earliestEndNs;
            open.add(this);
        }

        /** Reports that the lock no longer needs the client. */
        public void end() {
            open.remove(this);
            ended.countDown();
        }

        private boolean canEndBy(long deadlineNs) {
            return owner == null
                    ? earliestEndNs - deadlineNs < 0
                    : owner.isAlive() && owner != Thread.currentThread();
        }
    }

    /**
     * Begins a use by the calling thread.
     *
     * @return the use
     */
    public Use begin() {
        return new Use(Thread.currentThread(), 0);
    }

    /**
     * Begins a use that a timer ends.
     *
     * @param endNs when the timer is due, as in {@link System#nanoTime}
     * @return the use
     */
    public Use beginUntil(long endNs) {
        return new Use(null, endNs);
    }

    /** Waits up to 5 s for the uses that can end in that time. An interrupt ends the wait. */
    public void awaitEnd() {
        long deadlineNs = System.nanoTime() + CLOSE_TIMEOUT.toNanos();
        try {
            for (Use use = next(deadlineNs); use != null; use = next(deadlineNs)) {
                long leftNs = deadlineNs - System.nanoTime();
                if (leftNs <= 0 || !use.ended.await(leftNs, TimeUnit.NANOSECONDS)) {
                    return;
                }
            }
        } catch (InterruptedException _) {
            Thread.currentThread().interrupt();
        }
    }

    private Use next(long deadlineNs) {
        synchronized (open) {
            return open.stream().filter(use -> use.canEndBy(deadlineNs)).findAny().orElse(null);
        }
    }
}
