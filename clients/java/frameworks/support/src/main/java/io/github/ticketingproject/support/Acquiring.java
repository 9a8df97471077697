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
import java.util.HexFormat;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.TimeoutException;

/** Acquires locks for the adapters, and tells a held lock from a server that can't grant it. */
public final class Acquiring {
    private static final long PING_INTERVAL_MS = 1_000;

    private Acquiring() {}

    /**
     * Acquires a lock. A name that is not a valid key, for example because it is too long, becomes
     * {@code sha256:} and its hash.
     *
     * @param client the client
     * @param name the lock's name
     * @param options the lease and the wait timeout
     * @return the ticket, or empty if someone else has the lock
     * @throws TicketingException if no server responds within the reply timeout, even during an
     *     unlimited wait, or if the server's grants are paused
     * @throws InterruptedException if the thread is interrupted
     */
    public static Optional<Ticket> acquire(
            TicketingClient client, String name, AcquireOptions options)
            throws InterruptedException {
        String key = name;
        CompletableFuture<Ticket> granted;
        try {
            granted = client.acquireAsync(key, options);
        } catch (TicketingException invalidKey) { // Any other error arrives in the future.
            key = hashed(name);
            granted = client.acquireAsync(key, options);
        }
        Optional<Ticket> ticket = await(client, granted);
        if (ticket.isPresent() || isTaken(client, key)) {
            return ticket;
        }
        // The holder has just left, or the wait ended during an outage or a pause that is over.
        return await(client, client.acquireAsync(key, options.withWaitTimeout(Duration.ZERO)));
    }

    private static Optional<Ticket> await(TicketingClient client, CompletableFuture<Ticket> granted)
            throws InterruptedException {
        Ticket ticket = null;
        try {
            while (ticket == null) {
                try {
                    ticket = granted.get(PING_INTERVAL_MS, TimeUnit.MILLISECONDS);
                } catch (TimeoutException e) {
                    client.ping(); // The acquire itself would outwait any outage.
                }
            }
            return Optional.of(ticket);
        } catch (ExecutionException e) {
            if (!(e.getCause() instanceof TicketingException failure)) {
                throw new IllegalStateException(e.getCause());
            }
            if (failure.isTimeout()) {
                return Optional.empty();
            }
            throw failure;
        } finally {
            if (ticket == null && !granted.cancel(false)) {
                granted.thenAccept(Ticket::releaseAsync);
            }
        }
    }

    private static boolean isTaken(TicketingClient client, String key) throws InterruptedException {
        Inspection seen;
        try {
            seen = client.inspect(key);
        } catch (TicketingException e) {
            if (e.kind() != Kind.INVALID_ARGUMENT) {
                throw e;
            }
            return false; // The server is too old to tell, so only another try can.
        }
        if (seen.holderCount() == 0 && !seen.pausedFor().isZero()) {
            long pausedMs = seen.pausedFor().toMillis();
            throw new TicketingException(
                    Kind.CONNECTION,
                    "the server has restarted, and grants nothing for " + pausedMs + " ms more");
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
