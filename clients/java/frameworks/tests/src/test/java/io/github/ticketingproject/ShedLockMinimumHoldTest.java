package io.github.ticketingproject;

import static org.assertj.core.api.Assertions.assertThat;

import io.github.ticketingproject.TicketingException.Kind;
import io.github.ticketingproject.shedlock.TicketingLockProvider;
import java.lang.reflect.InvocationHandler;
import java.lang.reflect.Proxy;
import java.time.Duration;
import java.time.Instant;
import java.util.HashMap;
import java.util.Map;
import java.util.concurrent.Callable;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Executor;
import java.util.concurrent.TimeUnit;
import net.javacrumbs.shedlock.core.LockConfiguration;
import net.javacrumbs.shedlock.core.SimpleLock;
import org.junit.jupiter.api.AutoClose;
import org.junit.jupiter.api.Test;

/** A task's ticket may be released early only if its successor is next in the queue. */
class ShedLockMinimumHoldTest {
    private static final String KEY = "report";
    private static final Duration MAX_LEASE = Duration.ofHours(1);
    private static final Duration TEN_MINUTES = Duration.ofMinutes(10);

    @AutoClose private final TestServer server = new TestServer("--max-lease", "1h");
    @AutoClose private final TicketingClient client = server.defaultClient().build();
    @AutoClose private final TicketingClient other = server.client().build();

    /** Runs in place of a method of the provider's client. */
    private interface Interceptor {
        Object around(Callable<Object> call) throws Exception;
    }

    private final Map<String, Interceptor> interceptors = new HashMap<>();
    private TicketingLockProvider provider;
    private long tasksToken;

    ShedLockMinimumHoldTest() throws Exception {}

    private SimpleLock lock(Duration atLeast) {
        InvocationHandler handler =
                (_, method, arguments) ->
                        interceptors
                                .getOrDefault(method.getName(), Callable::call)
                                .around(() -> method.invoke(client, arguments));
        Class<?>[] types = {TicketingClient.class};
        Object intercepted = Proxy.newProxyInstance(getClass().getClassLoader(), types, handler);
        provider = new TicketingLockProvider((TicketingClient) intercepted);
        SimpleLock lock =
                provider.lock(new LockConfiguration(Instant.now(), KEY, MAX_LEASE, atLeast))
                        .orElseThrow();
        tasksToken = TicketingLockProvider.currentTicket().token();
        return lock;
    }

    private void queueAnotherClient() throws Exception {
        other.acquireAsync(KEY);
        server.expectWaiters(1);
    }

    private void hideTheSuccessorsFailure() {
        interceptors.put(
                "acquireAsync",
                call -> {
                    var withoutFailure = new CompletableFuture<Object>();
                    ((CompletableFuture<?>) call.call()).thenAccept(withoutFailure::complete);
                    return withoutFailure;
                });
    }

    private void assertTheTaskHoldsTheKey() throws Exception {
        assertThat(client.inspect(KEY).holders())
                .extracting(Holder::token)
                .containsExactly(tasksToken);
    }

    @Test
    void aHoldOfTheLongestLeaseSurvivesALateRefusal() throws Exception {
        SimpleLock lock = lock(MAX_LEASE);
        hideTheSuccessorsFailure();
        lock.unlock();
        assertThat(other.tryAcquire(KEY)).isEmpty();
    }

    @Test
    void anotherClientsWaiterDoesNotEndTheHold() throws Exception {
        SimpleLock lock = lock(TEN_MINUTES);
        queueAnotherClient();
        lock.unlock();
        assertTheTaskHoldsTheKey();
        server.expectWaiters(1);
    }

    @Test
    void aWaiterJustAheadOfTheSuccessorDoesNotEndTheHold() throws Exception {
        SimpleLock lock = lock(TEN_MINUTES);
        interceptors.put(
                "acquireAsync",
                call -> {
                    queueAnotherClient();
                    return call.call();
                });
        lock.unlock();
        assertTheTaskHoldsTheKey();
        server.expectWaiters(1);
    }

    @Test
    void aWaiterIsNotMistakenForARefusedSuccessor() throws Exception {
        SimpleLock lock = lock(TEN_MINUTES);
        interceptors.put(
                "acquireAsync",
                _ -> {
                    queueAnotherClient();
                    return CompletableFuture.failedFuture(
                            new TicketingException(Kind.OVERLOADED, "no room"));
                });
        lock.unlock();
        assertTheTaskHoldsTheKey();
    }

    @Test
    void aWaiterGetsTheKeyAfterTheHold() throws Exception {
        SimpleLock lock = lock(TestServer.UNIT);
        queueAnotherClient();
        lock.unlock();
        server.expectWaiters(0);
        assertThat(server.leasesRunOut()).isZero();
    }

    @Test
    void aTaskThatEndsWhileItsClientClosesKeepsItsHold() throws Exception {
        SimpleLock lock = lock(TEN_MINUTES);
        client.closeAsync();
        lock.unlock();
        client.close();
        assertThat(other.tryAcquire(KEY)).isEmpty();
    }

    @Test
    void aTaskWithoutAHoldFreesItsKeyWhileItsClientCloses() throws Exception {
        SimpleLock lock = lock(Duration.ZERO);
        client.closeAsync();
        lock.unlock();
        server.expectEmpty();
    }

    @Test
    void aCloseThatCancelsTheSuccessorDoesNotEndTheHold() throws Exception {
        SimpleLock lock = lock(TEN_MINUTES);
        interceptors.put(
                "acquireAsync",
                call -> {
                    Object successor = call.call();
                    client.closeAsync();
                    return successor;
                });
        lock.unlock();
        client.close();
        assertThat(other.tryAcquire(KEY)).isEmpty();
    }

    @Test
    void aShutdownJustBeforeTheSwapDoesNotEndTheHold() throws Exception {
        SimpleLock lock = lock(TEN_MINUTES);
        hideTheSuccessorsFailure();
        interceptors.put(
                "inspectAsync",
                call -> {
                    var answer = (CompletableFuture<?>) call.call();
                    if (((Inspection) answer.join()).waiterCount() == 1) {
                        provider.close();
                        client.closeAsync();
                    }
                    return answer;
                });
        lock.unlock();
        client.close();
        assertThat(other.tryAcquire(KEY)).isEmpty();
    }

    @Test
    void closingTheProviderWaitsForASwapThatHasBegun() throws Exception {
        SimpleLock lock = lock(TEN_MINUTES); // The provider doesn't wait for this thread's lock.
        var granted = new CompletableFuture<Object>();
        Executor late =
                CompletableFuture.delayedExecutor(TestServer.UNIT.toNanos(), TimeUnit.NANOSECONDS);
        CompletableFuture<Object> delivered = granted.thenApplyAsync(ticket -> ticket, late);
        interceptors.put(
                "acquireAsync",
                call -> {
                    ((CompletableFuture<?>) call.call()).thenAccept(granted::complete);
                    return delivered;
                });
        Thread.ofVirtual().start(lock::unlock);
        assertThat(granted).succeedsWithin(TestServer.PATIENCE_S, TimeUnit.SECONDS);
        provider.close();
        assertThat(delivered).isDone();
    }

    @Test
    void aRefusedInspectionDoesNotEndTheHold() throws Exception {
        SimpleLock lock = lock(TEN_MINUTES);
        var refusal = new TicketingException(Kind.INVALID_ARGUMENT, "upgrade_pending");
        interceptors.put("inspectAsync", _ -> CompletableFuture.failedFuture(refusal));
        lock.unlock();
        assertTheTaskHoldsTheKey();
    }

    @Test
    void aClientWithoutInspectStillShortensTheLease() throws Exception {
        SimpleLock lock = lock(TEN_MINUTES);
        interceptors.put(
                "inspectAsync",
                _ -> {
                    throw new UnsupportedOperationException();
                });
        lock.unlock();
        assertThat(other.inspect(KEY).holders().getFirst().remaining())
                .isBetween(Duration.ofMinutes(5), TEN_MINUTES.plusMillis(500));
    }
}
