package io.github.ticketingproject.shedlock;

import io.github.ticketingproject.AcquireOptions;
import io.github.ticketingproject.Ticket;
import io.github.ticketingproject.TicketingClient;
import io.github.ticketingproject.TicketingException;
import io.github.ticketingproject.TicketingException.Kind;
import io.github.ticketingproject.support.Uses.Use;
import java.time.Duration;
import java.util.OptionalLong;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionException;
import java.util.concurrent.TimeUnit;

/**
 * Keeps a finished task's key locked for the rest of lockAtLeastFor, and then releases it. In the
 * meantime the ticket is handed over to nobody, so that closing the client leaves it alone.
 */
final class MinimumHold {
    /** How long the lease outlasts the hold, so that the release arrives before it runs out. */
    static final Duration RELEASE_MARGIN = Duration.ofMillis(500);

    /** How long an unlock waits for the ticket that covers the hold. */
    private static final Duration SUCCESSOR_TIMEOUT = Duration.ofSeconds(5);

    private static final Duration RETRY_DELAY = Duration.ofMillis(100);

    private final TicketingClient client;
    private final Swaps swaps;
    private final long endNs;
    private final Use use;

    MinimumHold(TicketingClient client, Swaps swaps, long endNs, Use use) {
        this.client = client;
        this.swaps = swaps;
        this.endNs = endNs;
        this.use = use;
    }

    /**
     * Takes over the task's ticket. If this process ends, the lease must free the key soon after
     * the hold. A lease can't be shortened, so a successor with the right lease queues before the
     * ticket is released. No try overtakes the successor.
     *
     * <p>If the successor may not be next in the queue, or the provider is closed, the task's
     * ticket covers the hold. If this process then ends, the key stays locked until lockAtMostFor.
     */
    void keep(Ticket ticket) {
        if (ticket.lostReason().isPresent() || !confirmsWaiters(ticket.key(), 0)) {
            releaseAtEnd(ticket);
            return;
        }
        Duration lease = left().plus(RELEASE_MARGIN);
        AcquireOptions options = fixed(lease).withWaitTimeout(lease.plus(SUCCESSOR_TIMEOUT));
        CompletableFuture<Ticket> successor = client.acquireAsync(ticket.key(), options);
        boolean isNext = confirmsWaiters(ticket.key(), 1) && !successor.isCompletedExceptionally();
        if (!isNext || !swaps.tryRun(() -> swap(ticket, successor))) {
            if (!successor.cancel(false)) {
                successor.thenAccept(this::releaseAtEnd);
            }
            releaseAtEnd(ticket);
        }
    }

    private void swap(Ticket ticket, CompletableFuture<Ticket> successor) {
        CompletableFuture<Void> kept =
                successor.thenAccept(this::releaseAtEnd).exceptionally(this::giveUp);
        ticket.release();
        kept.completeOnTimeout(null, SUCCESSOR_TIMEOUT.toMillis(), TimeUnit.MILLISECONDS).join();
    }

    /**
     * Returns whether the server counts this many waiters after all earlier requests. Without
     * inspect, the reply to a ping has to do, although it can overtake the successor's refusal.
     */
    private boolean confirmsWaiters(String key, long expected) {
        try {
            OptionalLong waiters = countWaiters(key);
            if (waiters.isPresent()) {
                return waiters.getAsLong() == expected;
            }
            client.pingAsync().join();
            return true;
        } catch (CompletionException _) {
            return false;
        }
    }

    /** Returns nothing if the program's own client has no inspect. */
    private OptionalLong countWaiters(String key) {
        try {
            return OptionalLong.of(client.inspectAsync(key).join().waiterCount());
        } catch (UnsupportedOperationException _) {
            return OptionalLong.empty();
        }
    }

    static AcquireOptions fixed(Duration lease) {
        return new AcquireOptions().withLease(lease).withAutoExtend(false);
    }

    private Duration left() {
        return Duration.ofNanos(Math.max(0, endNs - System.nanoTime()));
    }

    void releaseAtEnd(Ticket ticket) {
        try {
            String reference = ticket.handOver();
            runAfter(left(), () -> release(reference));
        } catch (TicketingException e) {
            // If a close has caused the loss, a release now would free the key before its time.
            runAfter(left(), ticket::releaseAsync);
            use.end();
            throw e;
        }
    }

    private static void runAfter(Duration delay, Runnable task) {
        CompletableFuture.delayedExecutor(delay.toNanos(), TimeUnit.NANOSECONDS, Runnable::run)
                .execute(task);
    }

    private void release(String reference) {
        client.adoptAsync(reference, fixed(RELEASE_MARGIN.multipliedBy(2)))
                .whenComplete((ticket, error) -> {
                    if (ticket != null) {
                        ticket.releaseAsync(); // Closing the client still delivers it.
                        use.end();
                    } else if (error instanceof TicketingException failure
                            && failure.kind() == Kind.CONNECTION) {
                        runAfter(RETRY_DELAY, () -> release(reference));
                    } else {
                        giveUp(error);
                    }
                });
    }

    /** The ticket is gone or the client is closed, so nothing is left to release. */
    private Void giveUp(Throwable error) {
        use.end();
        return null;
    }
}
