package io.github.ticketingproject.support;

import io.github.ticketingproject.AcquireOptions;
import io.github.ticketingproject.Inspection;
import io.github.ticketingproject.Ticket;
import io.github.ticketingproject.TicketingClient;
import io.github.ticketingproject.TicketingException;
import io.github.ticketingproject.TicketingException.Kind;
import java.nio.charset.StandardCharsets;
import java.security.MessageDigest;
import java.security.NoSuchAlgorithmException;
import java.time.Duration;
import java.time.temporal.ChronoUnit;
import java.util.HexFormat;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.TimeoutException;

/** Acquires locks for the adapters, and tells a held lock from a server that can't grant it. */
public final class Acquiring {
    /** How long a call that doesn't wait for the lock waits for the server, even to connect. */
    public static final Duration ANSWER_TIMEOUT = Duration.ofSeconds(2);

    private static final long PING_INTERVAL_NS = TimeUnit.SECONDS.toNanos(1);

    /** If a thread notices its limit later than this, the program could not run. */
    private static final long STALL_NS = TimeUnit.MILLISECONDS.toNanos(250);

    private final TicketingClient client;
    private final long beganNs = System.nanoTime();
    private long limitNs;
    private boolean excusesStall;

    /**
     * Begins a call.
     *
     * @param client the client
     * @param limit how long the whole call may take
     */
    public Acquiring(TicketingClient client, Duration limit) {
        this.client = client;
        limitNs = TimeUnit.NANOSECONDS.convert(limit);
    }

    /**
     * Leaves time for the answer if the limit passes while the program can't run. A scheduled tick
     * must not use this, because its deadline counts all elapsed time.
     *
     * @return this call
     */
    public Acquiring excusingStall() {
        excusesStall = true;
        return this;
    }

    /**
     * Acquires a lock without a limit of its own, as {@link #take} does.
     *
     * @param client the client
     * @param name the lock's name
     * @param options the lease and the wait timeout
     * @return the ticket, or empty if someone else has the lock
     * @throws InterruptedException if the thread is interrupted
     */
    public static Optional<Ticket> acquire(
            TicketingClient client, String name, AcquireOptions options)
            throws InterruptedException {
        return new Acquiring(client, ChronoUnit.FOREVER.getDuration()).take(name, options);
    }

    /**
     * Acquires a lock. A name that is not a valid key, for example because it is too long, becomes
     * {@code sha256:} and its hash.
     *
     * @param name the lock's name
     * @param options the lease and the wait timeout
     * @return the ticket, or empty if someone else has the lock
     * @throws TicketingException if no server responds within the limit or the reply timeout, even
     *     during an unlimited wait, or if the server's grants are paused
     * @throws InterruptedException if the thread is interrupted
     */
    public Optional<Ticket> take(String name, AcquireOptions options) throws InterruptedException {
        return take(name, options, true);
    }

    /**
     * Tries a lock as {@link #take} does, but accepts a refusal even if the holder has left since.
     * That holder may have done the same work.
     *
     * @param name the lock's name
     * @param options the lease
     * @return the ticket, or empty if someone else had the lock
     * @throws InterruptedException if the thread is interrupted
     */
    public Optional<Ticket> tryOnce(String name, AcquireOptions options)
            throws InterruptedException {
        return take(name, options.withWaitTimeout(Duration.ZERO), false);
    }

    private Optional<Ticket> take(String name, AcquireOptions options, boolean triesAgain)
            throws InterruptedException {
        String key = name;
        CompletableFuture<Ticket> granted;
        try {
            granted = client.acquireAsync(key, options);
        } catch (TicketingException _) { // Any other error arrives in the future.
            key = hashed(name);
            granted = client.acquireAsync(key, options);
        }
        Optional<Ticket> ticket = awaitGrant(granted);
        // The inspection comes first, because it throws if grants are paused.
        if (ticket.isPresent() || isTaken(key) || !triesAgain) {
            return ticket;
        }
        // The holder has just left, or the wait ended during an outage or a pause that is over.
        return awaitGrant(client.acquireAsync(key, options.withWaitTimeout(Duration.ZERO)));
    }

    /**
     * Waits for the server's answer, and cancels the request if none comes.
     *
     * @param request the request
     * @param <T> the answer's type
     * @return the answer
     * @throws TicketingException if the request fails, or the limit is reached first
     * @throws InterruptedException if the thread is interrupted
     */
    public <T> T answer(CompletableFuture<T> request) throws InterruptedException {
        try {
            return request.get(leftNs(), TimeUnit.NANOSECONDS);
        } catch (TimeoutException _) {
            if (leftNs() > 0) {
                return answer(request);
            }
            long limitMs = TimeUnit.NANOSECONDS.toMillis(limitNs);
            throw new TicketingException(
                    Kind.CONNECTION, "no answer from a server within " + limitMs + " ms");
        } catch (ExecutionException e) {
            throw e.getCause() instanceof TicketingException failure
                    ? failure
                    : new IllegalStateException(e.getCause());
        } finally {
            request.cancel(false);
        }
    }

    /**
     * Throws if the server grants nothing at present.
     *
     * @param seen the state of any key
     * @throws TicketingException if the server's grants are paused
     */
    public static void checkNotPaused(Inspection seen) {
        if (!seen.pausedFor().isZero()) {
            long pausedMs = seen.pausedFor().toMillis();
            throw new TicketingException(
                    Kind.CONNECTION,
                    "the server has restarted, and grants nothing for " + pausedMs + " ms more");
        }
    }

    private long leftNs() {
        long leftNs = limitNs - (System.nanoTime() - beganNs);
        if (excusesStall && leftNs < -STALL_NS) {
            excusesStall = false;
            long graceNs = Math.min(-leftNs, ANSWER_TIMEOUT.toNanos());
            limitNs += graceNs - leftNs;
            return graceNs;
        }
        return leftNs;
    }

    private Optional<Ticket> awaitGrant(CompletableFuture<Ticket> granted)
            throws InterruptedException {
        Ticket ticket = null;
        try {
            while (!endsSoon(granted) && leftNs() > 0) {
                answer(client.pingAsync()); // The acquire itself would outwait any outage.
            }
            ticket = answer(granted);
            return Optional.of(ticket);
        } catch (TicketingException e) {
            // A timeout has a cause if the client couldn't connect, so nobody needs to be asked.
            if (e.isTimeout() && e.getCause() == null) {
                return Optional.empty();
            }
            throw e;
        } finally {
            if (ticket == null && !granted.cancel(false)) {
                granted.thenAccept(Ticket::releaseAsync);
            }
        }
    }

    private boolean endsSoon(CompletableFuture<Ticket> granted) throws InterruptedException {
        try {
            granted.get(Math.min(PING_INTERVAL_NS, leftNs()), TimeUnit.NANOSECONDS);
            return true;
        } catch (ExecutionException | TimeoutException _) {
            return granted.isDone();
        }
    }

    private boolean isTaken(String key) throws InterruptedException {
        Inspection seen;
        try {
            seen = answer(client.inspectAsync(key));
        } catch (UnsupportedOperationException _) {
            seen = client.inspect(key); // A program's own client may have only this form.
        }
        if (seen.holderCount() == 0) {
            checkNotPaused(seen);
        }
        return seen.holderCount() + seen.waiterCount() > 0;
    }

    private static String hashed(String name) {
        try {
            byte[] bytes = name.getBytes(StandardCharsets.UTF_8);
            byte[] hash = MessageDigest.getInstance("SHA-256").digest(bytes);
            return "sha256:" + HexFormat.of().formatHex(hash);
        } catch (NoSuchAlgorithmException impossible) {
            throw new IllegalStateException(impossible); // Every Java platform has SHA-256.
        }
    }
}
