package io.github.ticketingproject.shedlock;

import io.github.ticketingproject.AcquireOptions;
import io.github.ticketingproject.Ticket;
import io.github.ticketingproject.TicketingClient;
import io.github.ticketingproject.TicketingException;
import io.github.ticketingproject.TicketingException.Kind;
import io.github.ticketingproject.support.Acquiring;
import java.time.Duration;
import java.util.Deque;
import java.util.Objects;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionException;
import java.util.concurrent.ConcurrentLinkedDeque;
import java.util.concurrent.TimeUnit;
import net.javacrumbs.shedlock.core.AbstractSimpleLock;
import net.javacrumbs.shedlock.core.ClockProvider;
import net.javacrumbs.shedlock.core.ExtensibleLockProvider;
import net.javacrumbs.shedlock.core.LockConfiguration;
import net.javacrumbs.shedlock.core.SimpleLock;
import net.javacrumbs.shedlock.support.LockException;

/**
 * A ShedLock provider that keeps its locks in Ticketing. A lock's name is its key, and {@code
 * lockAtMostFor} is its lease. If the server is unavailable, calls throw {@link LockException}.
 */
public final class TicketingLockProvider implements ExtensibleLockProvider {
    /** The tickets that a thread has locked, latest first. Any thread may unlock them. */
    private static final ThreadLocal<Deque<Ticket>> LOCKED =
            ThreadLocal.withInitial(ConcurrentLinkedDeque::new);

    private static final Duration SHORTEST_LEASE = Duration.ofMillis(1);

    /** How long an unlock waits for the ticket that covers the rest of lockAtLeastFor. */
    private static final Duration SUCCESSOR_TIMEOUT = Duration.ofSeconds(5);

    private final TicketingClient client;

    /**
     * Creates a provider.
     *
     * @param client the client, which you must close. Build it with {@code releaseOnClose(false)},
     *     so that closing it doesn't unlock a task that is still running
     */
    public TicketingLockProvider(TicketingClient client) {
        this.client = Objects.requireNonNull(client, "client");
    }

    /**
     * Returns the ticket of the task that this thread is running, for its fencing token and the
     * notice of a loss. Don't release it yourself.
     *
     * @return the ticket of the thread's latest lock
     * @throws IllegalStateException if the thread has no lock
     */
    public static Ticket currentTicket() {
        Ticket ticket = LOCKED.get().peekFirst();
        if (ticket == null) {
            throw new IllegalStateException("this thread is not running a locked task");
        }
        return ticket;
    }

    @Override
    public Optional<SimpleLock> lock(LockConfiguration configuration) {
        Optional<Ticket> ticket;
        try {
            AcquireOptions options = fixed(leaseOf(configuration), Duration.ZERO);
            ticket = Acquiring.acquire(client, configuration.getName(), options);
        } catch (TicketingException | InterruptedException e) {
            throw failure("acquire", configuration, e);
        }
        Deque<Ticket> locked = LOCKED.get();
        ticket.ifPresent(locked::addFirst);
        return ticket.map(granted -> new Lock(configuration, granted, locked));
    }

    private static Duration leaseOf(LockConfiguration configuration) {
        Duration atMost = configuration.getLockAtMostFor();
        return atMost.isZero() ? SHORTEST_LEASE : atMost;
    }

    private static AcquireOptions fixed(Duration lease, Duration wait) {
        return new AcquireOptions().withLease(lease).withAutoExtend(false).withWaitTimeout(wait);
    }

    private static LockException failure(String verb, LockConfiguration lock, Throwable cause) {
        if (cause instanceof InterruptedException) {
            Thread.currentThread().interrupt();
        }
        String why = Objects.requireNonNullElse(cause.getMessage(), "the thread was interrupted");
        return new LockException("could not " + verb + " " + lock.getName() + ": " + why, cause);
    }

    private final class Lock extends AbstractSimpleLock {
        private final Ticket ticket;
        private final Deque<Ticket> locked;

        Lock(LockConfiguration configuration, Ticket ticket, Deque<Ticket> locked) {
            super(configuration);
            this.ticket = ticket;
            this.locked = locked;
        }

        /** Leaves a lost lock valid, because ShedLock still unlocks it when the task ends. */
        @Override
        public Optional<SimpleLock> extend(Duration atMost, Duration atLeast) {
            try {
                return super.extend(atMost, atLeast);
            } catch (LockException e) {
                if (ticket.lostReason().isPresent()) {
                    return Optional.empty();
                }
                throw e;
            }
        }

        @Override
        protected Optional<SimpleLock> doExtend(LockConfiguration configuration) {
            try {
                ticket.extend(leaseOf(configuration));
                return Optional.of(new Lock(configuration, ticket, locked));
            } catch (TicketingException | InterruptedException e) {
                throw failure("extend", configuration, e);
            }
        }

        @Override
        protected void doUnlock() {
            locked.remove(ticket);
            try {
                Duration left = leastLeft();
                if (left.isZero() || ticket.lostReason().isPresent()) {
                    ticket.release();
                } else {
                    keepFor(left);
                }
            } catch (TicketingException e) {
                // The client has logged a loss. Throwing it would replace the task's own exception.
                if (e.kind() != Kind.LOST) {
                    throw failure("release", lockConfiguration, e);
                }
            }
        }

        private Duration leastLeft() {
            Duration left =
                    Duration.between(ClockProvider.now(), lockConfiguration.getLockAtLeastUntil());
            return left.isNegative() ? Duration.ZERO : left;
        }

        /**
         * Leaves the key locked for this long, whatever happens to this process. A lease can't be
         * shortened, so a successor with the right lease queues before the ticket is released. No
         * try overtakes the successor, and it is handed over to nobody, so it just expires.
         */
        private void keepFor(Duration left) {
            CompletableFuture<Ticket> successor =
                    client.acquireAsync(ticket.key(), fixed(left, left.plus(SUCCESSOR_TIMEOUT)));
            CompletableFuture<String> kept = successor.thenApply(Ticket::handOver);
            try {
                client.pingAsync().join(); // The server reads requests in order.
                successor.getNow(null);
            } catch (CompletionException e) {
                successor.cancel(false);
                if (!leastLeft().isZero()) {
                    ticket.handOver(); // It lasts until lockAtMostFor.
                    throw failure("release", lockConfiguration, e.getCause());
                }
            }
            ticket.release();
            kept.exceptionally(error -> null)
                    .completeOnTimeout(null, SUCCESSOR_TIMEOUT.toMillis(), TimeUnit.MILLISECONDS)
                    .join();
        }
    }
}
