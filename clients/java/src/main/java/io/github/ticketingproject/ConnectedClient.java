package io.github.ticketingproject;

import io.github.ticketingproject.TicketingException.Kind;
import io.github.ticketingproject.core.Arguments;
import io.github.ticketingproject.core.Call;
import io.github.ticketingproject.core.Core;
import io.github.ticketingproject.core.Failure;
import io.github.ticketingproject.core.HeldTicket;
import io.github.ticketingproject.core.Request;
import io.github.ticketingproject.core.Terms;
import io.github.ticketingproject.wire.ConstantsGen;
import java.util.Collection;
import java.util.List;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Executor;
import java.util.concurrent.atomic.AtomicReference;
import java.util.function.BiFunction;

/** The client implementation created by {@link ClientBuilder}. */
final class ConnectedClient implements TicketingClient {
    private final Driver driver;
    private final Executor executor;
    private final boolean hasKeyPrefix;

    /** Creates a client. If the executor is null, the default executor is used. */
    ConnectedClient(Driver driver, Executor executor, boolean hasKeyPrefix) {
        this.driver = driver;
        this.hasKeyPrefix = hasKeyPrefix;
        this.executor =
                executor == null ? driver.callbacks() : offloading(executor, driver.callbacks());
    }

    Driver driver() {
        return driver;
    }

    /**
     * Keeps the program's executor away from the client's threads, because submitting a task may
     * block.
     */
    private static Executor offloading(Executor executor, Executor fallback) {
        Courier courier = new Courier("ticketing-submit");
        return task -> courier.execute(() -> submit(task, executor, fallback));
    }

    /**
     * Submits a task. If the executor throws or tries to run the task inline, the fallback runs it.
     * An inline task that waited for another future would cause a deadlock.
     */
    private static void submit(Runnable task, Executor executor, Executor fallback) {
        Thread courier = Thread.currentThread();
        try {
            executor.execute(() -> {
                if (Thread.currentThread() == courier) {
                    fallback.execute(task);
                } else {
                    task.run();
                }
            });
        } catch (Throwable _) {
            fallback.execute(task);
        }
    }

    /**
     * Connects to a server. If this fails or is interrupted, the client is closed and its resources
     * are freed.
     */
    void open() throws InterruptedException {
        boolean isOpen = false;
        try {
            driver.call(ConnectedClient::open);
            isOpen = true;
        } finally {
            if (!isOpen) {
                close();
            }
        }
    }

    CompletableFuture<TicketingClient> openAsync() {
        CompletableFuture<TicketingClient> opened = async(this::opened, ConnectedClient::open);
        opened.whenComplete((client, _) -> {
            if (client != this) {
                closeAsync();
            }
        });
        return opened;
    }

    private TicketingClient opened(HeldTicket none, Failure failure) {
        ConnectedTicket.throwIfFailed(none, failure);
        return this;
    }

    /**
     * Starts connecting to a server. Returns null, because connecting does not create a request
     * that could be cancelled.
     */
    private static Request open(Core core, Call call, long nowNs) {
        core.open(call, nowNs);
        return null;
    }

    @Override
    public Ticket acquireKeys(Collection<Key> keys, AcquireOptions options)
            throws InterruptedException {
        return ticket(driver.call(acquiring(keys, options)));
    }

    @Override
    public CompletableFuture<Ticket> acquireKeysAsync(
            Collection<Key> keys, AcquireOptions options) {
        return async(this::ticket, acquiring(keys, options));
    }

    private static Driver.Start acquiring(Collection<Key> keys, AcquireOptions options) {
        if (keys.size() != 1) {
            Arguments.checkSet(options);
        }
        return (core, call, nowNs) -> core.acquire(keys, options.terms(), call, nowNs);
    }

    @Override
    public Optional<Ticket> tryAcquire(String key, AcquireOptions options)
            throws InterruptedException {
        try {
            return Optional.of(ticket(driver.call(trying(key, options))));
        } catch (TicketingException e) {
            if (e.kind() == Kind.HELD) {
                return Optional.empty();
            }
            throw e;
        }
    }

    @Override
    public CompletableFuture<Optional<Ticket>> tryAcquireAsync(String key, AcquireOptions options) {
        return async(
                (held, failure) ->
                        failure != null && failure.kind() == Kind.HELD
                                ? Optional.empty()
                                : Optional.of(ticket(held, failure)),
                trying(key, options));
    }

    private static Driver.Start trying(String key, AcquireOptions options) {
        checkNoWait(options);
        return acquiring(List.of(Key.of(key)), options.withWaitMs(ConstantsGen.WAIT_MS_TRY));
    }

    @Override
    public Ticket adopt(String reference, AcquireOptions options) throws InterruptedException {
        return ticket(driver.call(adopting(reference, options)));
    }

    @Override
    public CompletableFuture<Ticket> adoptAsync(String reference, AcquireOptions options) {
        return async(this::ticket, adopting(reference, options));
    }

    private static Driver.Start adopting(String reference, AcquireOptions options) {
        checkNoWait(options);
        Arguments.checkAdopt(options);
        Terms terms = options.terms();
        return (core, call, nowNs) -> core.adopt(reference, terms, call, nowNs);
    }

    private static void checkNoWait(AcquireOptions options) {
        Arguments.checkNoWait(options.terms().waitMs() != null);
    }

    @Override
    public Inspection inspectKey(Key key) throws InterruptedException {
        AtomicReference<Inspection> answer = new AtomicReference<>();
        driver.call((core, call, nowNs) -> core.inspect(key, answer::set, call, nowNs));
        return answer.get();
    }

    @Override
    public CompletableFuture<Inspection> inspectKeyAsync(Key key) {
        AtomicReference<Inspection> answer = new AtomicReference<>();
        return async(
                (none, failure) -> {
                    ConnectedTicket.throwIfFailed(none, failure);
                    return answer.get();
                },
                (core, call, nowNs) -> core.inspect(key, answer::set, call, nowNs));
    }

    @Override
    public boolean hasKeyPrefix() {
        return hasKeyPrefix;
    }

    @Override
    public void ping() throws InterruptedException {
        driver.call(Core::ping);
    }

    @Override
    public CompletableFuture<Void> pingAsync() {
        return async(ConnectedTicket::throwIfFailed, Core::ping);
    }

    @Override
    public void close() {
        driver.close();
    }

    @Override
    public CompletableFuture<Void> closeAsync() {
        Executor afterLog = task -> driver.callbacks().execute(() -> submitAfterLog(task));
        return new AsyncCall<>(driver, afterLog, ConnectedTicket::throwIfFailed)
                .start((core, call, nowNs) -> {
                    core.close(call, nowNs);
                    return null;
                });
    }

    private void submitAfterLog(Runnable task) {
        try {
            driver.drainLog();
        } catch (InterruptedException _) {
            // An interrupt only ends the wait.
        }
        executor.execute(task);
    }

    private <T> CompletableFuture<T> async(
            BiFunction<HeldTicket, Failure, T> result, Driver.Start start) {
        return new AsyncCall<>(driver, executor, result).start(start);
    }

    private Ticket ticket(HeldTicket held) {
        return ConnectedTicket.of(driver, executor, held);
    }

    private Ticket ticket(HeldTicket held, Failure failure) {
        ConnectedTicket.throwIfFailed(held, failure);
        return ticket(held);
    }
}
