package io.github.ticketingproject;

import io.github.ticketingproject.core.Call;
import io.github.ticketingproject.core.Failure;
import io.github.ticketingproject.core.HeldTicket;
import io.github.ticketingproject.core.Request;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Executor;
import java.util.function.BiFunction;

/**
 * A call that delivers its result through a future. The program can abandon the call by cancelling
 * the future or completing it manually. If an abandoned call acquires a ticket, the client releases
 * the ticket.
 */
final class AsyncCall<T> implements Call {
    private final CompletableFuture<T> future = new CompletableFuture<>();
    private final Driver driver;
    private final Executor executor;
    private final BiFunction<HeldTicket, Failure, T> result;
    private volatile boolean isSettled;
    private volatile Request request;

    /**
     * Creates a call. The {@code result} function converts the call's outcome into the future's
     * value, or throws to fail the future.
     */
    AsyncCall(Driver driver, Executor executor, BiFunction<HeldTicket, Failure, T> result) {
        this.driver = driver;
        this.executor = executor;
        this.result = result;
    }

    CompletableFuture<T> start(Driver.Start start) {
        try {
            request = driver.begin(start, this);
        } catch (TicketingException e) {
            if (e.kind() == TicketingException.Kind.INVALID_ARGUMENT) {
                throw e;
            }
            future.completeExceptionally(e);
            return future;
        }
        future.whenComplete((_, _) -> {
            if (!isSettled) {
                driver.abandon(this, request);
            }
        });
        return future;
    }

    @Override
    public void settled(HeldTicket ticket, Failure failure) {
        executor.execute(completion(ticket, failure));
    }

    /**
     * Returns a task that completes the future. The ticket object is created before the task runs,
     * in case the executor discards the task. If that happens, the object is garbage-collected and
     * the client stops renewing the lease.
     */
    private Runnable completion(HeldTicket ticket, Failure failure) {
        try {
            T value = result.apply(ticket, failure);
            return () -> complete(value);
        } catch (TicketingException e) {
            return () -> {
                isSettled = true;
                future.completeExceptionally(e);
            };
        }
    }

    private void complete(T value) {
        isSettled = true;
        if (!future.complete(value)) {
            driver.abandon(this, request); // The program completed the future first.
        }
    }
}
