package io.github.ticketingproject.testing;

import io.github.ticketingproject.AcquireOptions;
import io.github.ticketingproject.Holder;
import io.github.ticketingproject.Inspection;
import io.github.ticketingproject.Key;
import io.github.ticketingproject.LostReason;
import io.github.ticketingproject.Ticket;
import io.github.ticketingproject.TicketingClient;
import io.github.ticketingproject.TicketingException;
import io.github.ticketingproject.TicketingException.Kind;
import io.github.ticketingproject.core.Arguments;
import io.github.ticketingproject.core.Reference;
import io.github.ticketingproject.wire.ConstantsGen;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Collection;
import java.util.Comparator;
import java.util.List;
import java.util.Optional;
import java.util.OptionalInt;
import java.util.concurrent.CompletableFuture;
import java.util.function.Supplier;
import java.util.stream.Stream;

/**
 * A fake client that needs no server. Its locks are not shared with other instances, and it never
 * waits for a key. Acquiring a key without room for another holder fails immediately, with the kind
 * {@code HELD} if the timeout is 0 and {@code TIMEOUT} otherwise.
 *
 * <p>Its tokens count up from 1,800,000,000,000,000,001. They are as large as real ones, so a test
 * fails if it keeps one in a 32-bit column or a double.
 */
public final class FakeClient implements TicketingClient {
    private static final long FIRST_TOKEN = 1_800_000_000_000_000_001L;

    private final List<FakeTicket> tickets = new ArrayList<>();
    private boolean isClosed;

    /** Creates a fake client with no tickets. */
    public FakeClient() {}

    /**
     * Returns every ticket that this client has granted, oldest first.
     *
     * @return the tickets, including those that are no longer held
     */
    public synchronized List<FakeTicket> tickets() {
        return List.copyOf(tickets);
    }

    @Override
    public Ticket acquire(String key, AcquireOptions options) throws InterruptedException {
        throwIfInterrupted();
        return TicketingClient.super.acquire(key, options);
    }

    @Override
    public Ticket acquireSet(Collection<String> keys, AcquireOptions options)
            throws InterruptedException {
        throwIfInterrupted();
        return TicketingClient.super.acquireSet(keys, options);
    }

    @Override
    public Optional<Ticket> tryAcquire(String key) throws InterruptedException {
        throwIfInterrupted();
        return TicketingClient.super.tryAcquire(key);
    }

    private static void throwIfInterrupted() throws InterruptedException {
        if (Thread.interrupted()) {
            throw new InterruptedException();
        }
    }

    @Override
    public synchronized Ticket acquireKeys(Collection<Key> keys, AcquireOptions options) {
        if (keys.size() != 1) {
            Arguments.checkSet(options);
        }
        List<Key> sorted = Arguments.distinct(keys);
        throwIfClosed();
        OptionalInt limit =
                options.shared() ? OptionalInt.empty() : OptionalInt.of(options.limit().orElse(1));
        for (Key key : sorted) {
            if (!hasRoom(holdersOf(key), limit)) {
                boolean isTry = options.waitTimeout().equals(Optional.of(Duration.ZERO));
                String text = Arguments.visible(List.of(key).toString()) + " is held";
                throw isTry
                        ? new TicketingException(Kind.HELD, text)
                        : TicketingException.timeoutEndedByServer(text);
            }
        }
        return enter(new FakeTicket(FIRST_TOKEN + tickets.size(), sorted, sorted, limit, options));
    }

    private static boolean hasRoom(List<Holder> holders, OptionalInt limit) {
        return Stream.concat(Stream.of(limit), holders.stream().map(Holder::limit))
                .allMatch(one -> one.isEmpty() || holders.size() < one.getAsInt());
    }

    private List<Holder> holdersOf(Key key) {
        return tickets.stream()
                .filter(ticket -> ticket.locks(key))
                .map(FakeTicket::asHolder)
                .sorted(Comparator.comparing(Holder::token, Long::compareUnsigned))
                .toList();
    }

    /** Reports the holders of a key. Nobody waits, and every holder has the label {@code fake}. */
    @Override
    public synchronized Inspection inspectKey(Key key) {
        throwIfClosed();
        List<Holder> holders = holdersOf(key);
        List<Holder> oldest = holders.stream().limit(ConstantsGen.INSPECT_HOLDERS_MAX).toList();
        return new Inspection(oldest, holders.size(), 0, Duration.ZERO);
    }

    @Override
    public Inspection inspect(String key) throws InterruptedException {
        throwIfInterrupted();
        return TicketingClient.super.inspect(key);
    }

    @Override
    public CompletableFuture<Inspection> inspectKeyAsync(Key key) {
        return async(() -> inspectKey(key));
    }

    private Ticket enter(FakeTicket ticket) {
        tickets.add(ticket);
        return ticket;
    }

    @Override
    public Optional<Ticket> tryAcquire(String key, AcquireOptions options) {
        Arguments.checkNoWait(options.waitTimeout().isPresent());
        try {
            return Optional.of(
                    acquireKeys(List.of(Key.of(key)), options.withWaitTimeout(Duration.ZERO)));
        } catch (TicketingException e) {
            if (e.kind() == Kind.HELD) {
                return Optional.empty();
            }
            throw e;
        }
    }

    /**
     * Takes over a ticket that was handed over. A reference that this client did not issue is
     * accepted, because it may come from another fake.
     */
    @Override
    public synchronized Ticket adopt(String reference, AcquireOptions options) {
        Arguments.checkNoWait(options.waitTimeout().isPresent());
        Arguments.checkAdopt(options);
        Reference parsed = Reference.parse(reference);
        throwIfClosed();
        List<Key> keys = List.of(parsed.key());
        List<Key> locked = keys;
        OptionalInt limit = OptionalInt.of(1);
        for (FakeTicket before : tickets) {
            if (before.token() == parsed.token() && before.rawKeys().contains(parsed.key())) {
                locked = before.passOn();
                limit = before.asHolder().limit();
            }
        }
        if (locked.isEmpty()) {
            throw new TicketingException(
                    Kind.NOT_HELD, Arguments.shown(reference) + " is not there to adopt");
        }
        return enter(new FakeTicket(parsed.token(), keys, locked, limit, options));
    }

    @Override
    public synchronized void ping() {
        throwIfClosed();
    }

    @Override
    public synchronized void close() {
        isClosed = true;
        tickets.forEach(ticket -> ticket.lose(LostReason.CLOSED));
    }

    private void throwIfClosed() {
        if (isClosed) {
            throw new TicketingException(Kind.CLOSED, "the client is closed");
        }
    }

    @Override
    public CompletableFuture<Ticket> acquireKeysAsync(
            Collection<Key> keys, AcquireOptions options) {
        return async(() -> acquireKeys(keys, options));
    }

    @Override
    public CompletableFuture<Optional<Ticket>> tryAcquireAsync(String key, AcquireOptions options) {
        return async(() -> tryAcquire(key, options));
    }

    @Override
    public CompletableFuture<Ticket> adoptAsync(String reference, AcquireOptions options) {
        return async(() -> adopt(reference, options));
    }

    @Override
    public CompletableFuture<Void> pingAsync() {
        return async(() -> {
            ping();
            return null;
        });
    }

    @Override
    public CompletableFuture<Void> closeAsync() {
        return async(() -> {
            close();
            return null;
        });
    }

    /** Runs the body synchronously and returns its outcome as a completed future. */
    static <T> CompletableFuture<T> async(Supplier<T> body) {
        try {
            return CompletableFuture.completedFuture(body.get());
        } catch (TicketingException e) {
            if (e.kind() == Kind.INVALID_ARGUMENT) {
                throw e;
            }
            return CompletableFuture.failedFuture(e);
        }
    }
}
