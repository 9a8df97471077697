package io.github.ticketingproject;

import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.concurrent.locks.ReentrantLock;
import java.util.function.LongSupplier;

/**
 * A monotonic clock that includes time spent suspended, because leases keep running while the
 * machine sleeps. Java's clock pauses during suspension, so on Linux this class periodically
 * corrects it using the system uptime. On other platforms, it uses Java's clock unchanged.
 */
final class Clock {
    private static final long CHECK_EACH_NS = 250_000_000L;

    /**
     * If the system uptime gets ahead of Java's clock by more than this threshold, we assume that
     * the machine was suspended. Smaller gaps may just be due to the low resolution of the uptime
     * counter.
     */
    private static final long NOTICEABLE_NS = 1_000_000_000L;

    private static final Path UPTIME = Path.of("/proc/uptime");
    private static final Clock SHARED = new Clock(System::nanoTime, Clock::uptimeNs);

    private final LongSupplier fine;
    private final LongSupplier coarse;
    private final ReentrantLock checking = new ReentrantLock();
    private final long originNs;
    private final long aheadNs;
    private volatile long checkedNs;
    private volatile long sleptNs;

    Clock(LongSupplier fine, LongSupplier coarse) {
        this.fine = fine;
        this.coarse = coarse;
        originNs = fine.getAsLong();
        aheadNs = coarse.getAsLong();
    }

    /** Returns the nanoseconds elapsed since an arbitrary origin. The value never decreases. */
    static long nowNs() {
        return SHARED.now();
    }

    long now() {
        long sinceNs = fine.getAsLong() - originNs;
        if (sinceNs - checkedNs >= CHECK_EACH_NS && checking.tryLock()) {
            try {
                checkedNs = sinceNs;
                long upNs = coarse.getAsLong() - aheadNs;
                // Read the clock again. If this thread was descheduled after the first reading, the
                // delay could be mistaken for a system suspend.
                long missedNs = upNs - (fine.getAsLong() - originNs);
                if (missedNs > sleptNs + NOTICEABLE_NS) {
                    sleptNs = missedNs;
                }
            } finally {
                checking.unlock();
            }
        }
        return sinceNs + sleptNs;
    }

    /** Returns the system uptime, including time spent suspended, or 0 if it is unavailable. */
    private static long uptimeNs() {
        try {
            String text = Files.readString(UPTIME);
            return (long) (Double.parseDouble(text.substring(0, text.indexOf(' '))) * 1e9);
        } catch (IOException | RuntimeException | OutOfMemoryError _) {
            return 0;
        }
    }
}
