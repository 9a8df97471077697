package io.github.ticketingproject.shedlock;

import io.github.ticketingproject.support.Uses;
import io.github.ticketingproject.support.Uses.Use;

/**
 * Keeps the swap of a task's ticket for its successor apart from the client's close. That close
 * cancels the successor but delivers the task's release, which would end the minimum hold early.
 */
final class Swaps {
    private final Uses running = new Uses();
    private volatile boolean isStopped;

    /** Runs a swap and returns true, unless swaps have been stopped. */
    boolean tryRun(Runnable swap) {
        Use use = running.begin(); // Before the check, so that a stop can't miss this swap.
        try {
            if (isStopped) {
                return false;
            }
            swap.run();
            return true;
        } finally {
            use.end();
        }
    }

    /** Refuses further swaps, and waits for those that have begun. */
    void stop() {
        isStopped = true;
        running.awaitEnd();
    }
}
