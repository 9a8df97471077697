package io.github.ticketingproject;

import static io.github.ticketingproject.ClientTest.fails;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertInstanceOf;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import io.github.ticketingproject.TicketingException.Kind;
import io.github.ticketingproject.testing.FakeTicket;
import java.lang.ref.WeakReference;
import java.time.Duration;
import java.time.temporal.ChronoUnit;
import java.util.List;
import java.util.Optional;
import java.util.UUID;
import java.util.concurrent.Callable;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.Future;
import java.util.concurrent.FutureTask;
import java.util.concurrent.TimeUnit;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;
import org.junit.jupiter.params.provider.EnumSource;

/** Tests the timed wait for a loss. */
class AwaitLossTest {
    enum Implementation {
        REAL,
        FAKE,
        OWN
    }

    private static final Duration FOREVER = ChronoUnit.FOREVER.getDuration();
    private static final Optional<LostReason> CLOSED = Optional.of(LostReason.CLOSED);

    private final String key = UUID.randomUUID().toString();
    private final FakeTicket fake = new FakeTicket(1, key);
    private TicketingClient client;

    @BeforeEach
    void connect() throws Exception {
        client = TestServer.shared().client().build();
    }

    /** Loses this test's ticket, whichever implementation it has. */
    @AfterEach
    void lose() {
        client.close();
        fake.lose(LostReason.CLOSED);
    }

    private Ticket ticket(Implementation implementation) throws Exception {
        return switch (implementation) {
            case REAL -> client.acquire(key);
            case FAKE -> fake;
            case OWN -> OwnTicket.around(fake);
        };
    }

    /** A thread that is blocked in a wait by the time that the constructor returns. */
    private static final class Waiter {
        final FutureTask<Optional<LostReason>> outcome;
        final Thread thread;

        Waiter(Callable<Optional<LostReason>> wait) throws Exception {
            outcome = new FutureTask<>(wait);
            thread = Driver.startThread("waiter", outcome);
            TestServer.eventually(
                    "the thread waits",
                    () -> {
                        assertFalse(outcome.isDone(), "the wait has ended early");
                        return thread.getState() == Thread.State.TIMED_WAITING;
                    });
        }
    }

    private static <T> T await(Future<T> future) throws Exception {
        return future.get(TestServer.PATIENCE_S, TimeUnit.SECONDS);
    }

    @ParameterizedTest
    @EnumSource
    void aMillionWaitsKeepUnderAMegabyte(Implementation implementation) throws Exception {
        // A thread's allocation buffer would count as used memory.
        String printed =
                Programs.run("waits-" + implementation, TestServer.shared().url(), "-XX:-UseTLAB");
        List<String> lines = printed.lines().toList();
        assertTrue(Long.parseLong(lines.get(0)) < 1_000_000, lines.get(0) + " bytes are kept");
        assertEquals(CLOSED.toString(), lines.get(1));
    }

    @ParameterizedTest
    @EnumSource
    void aWaitLastsForItsTimeout(Implementation implementation) throws Exception {
        Ticket ticket = ticket(implementation);
        for (Duration timeout : List.of(Duration.ZERO, Duration.ofNanos(25_400_000))) {
            long beganNs = System.nanoTime();
            assertEquals(Optional.empty(), ticket.awaitLoss(timeout));
            assertTrue(System.nanoTime() - beganNs >= timeout.toNanos());
        }
        ticket.release();
    }

    @ParameterizedTest
    @EnumSource
    void aLossEndsEveryWait(Implementation implementation) throws Exception {
        Ticket ticket = ticket(implementation);
        Waiter first = new Waiter(() -> ticket.awaitLoss(FOREVER));
        Waiter second = new Waiter(() -> ticket.awaitLoss(Duration.ofDays(365)));
        lose();
        assertEquals(CLOSED, await(first.outcome));
        assertEquals(CLOSED, await(second.outcome));
        assertEquals(CLOSED, ticket.awaitLoss(Duration.ZERO));
        assertEquals(CLOSED, ticket.awaitLoss(FOREVER));
    }

    @ParameterizedTest
    @EnumSource
    void theFirstWaitMayBeginAfterTheLoss(Implementation implementation) throws Exception {
        Ticket ticket = ticket(implementation);
        lose();
        assertEquals(CLOSED, ticket.awaitLoss(FOREVER));
    }

    @ParameterizedTest
    @EnumSource
    void aReleaseEndsTheWait(Implementation implementation) throws Exception {
        Ticket ticket = ticket(implementation);
        Waiter waiter = new Waiter(() -> ticket.awaitLoss(FOREVER));
        Waiter timed = new Waiter(() -> ticket.awaitLoss(Duration.ofDays(1)));
        ticket.release();
        assertEquals(Optional.empty(), await(waiter.outcome));
        assertEquals(Optional.empty(), await(timed.outcome));
        assertEquals(Optional.empty(), ticket.awaitLoss(FOREVER));
    }

    @ParameterizedTest
    @EnumSource
    void aHandOverEndsTheWait(Implementation implementation) throws Exception {
        Ticket ticket = ticket(implementation);
        Waiter waiter = new Waiter(() -> ticket.awaitLoss(FOREVER));
        String reference = ticket.handOver();
        assertEquals(Optional.empty(), await(waiter.outcome));
        assertEquals(Optional.empty(), ticket.awaitLoss(FOREVER));
        if (implementation == Implementation.REAL) {
            client.adopt(reference, new AcquireOptions()).release();
        }
    }

    @ParameterizedTest
    @CsvSource({"REAL, true", "REAL, false", "FAKE, true", "FAKE, false"})
    void aLoopOfTimedWaitsEndsWithTheTicket(Implementation implementation, boolean isReleased)
            throws Exception {
        Ticket ticket = ticket(implementation);
        assertEquals(Optional.empty(), ticket.awaitLoss(Duration.ZERO));
        if (isReleased) {
            ticket.release();
        } else {
            ticket.handOver();
        }
        assertEquals(Optional.empty(), ticket.awaitLoss(Duration.ofDays(1)));
        fails(Kind.NOT_HELD, () -> ticket.awaitLoss(Duration.ofDays(1)));
        fails(Kind.NOT_HELD, () -> ticket.awaitLoss(Duration.ZERO));
        assertEquals(Optional.empty(), ticket.awaitLoss(FOREVER));
        Thread.currentThread().interrupt();
        assertThrows(InterruptedException.class, () -> ticket.awaitLoss(Duration.ZERO));
    }

    @ParameterizedTest
    @EnumSource
    void anInterruptEndsOnlyItsOwnWait(Implementation implementation) throws Exception {
        Ticket ticket = ticket(implementation);
        Waiter interrupted = new Waiter(() -> ticket.awaitLoss(FOREVER));
        Waiter other = new Waiter(() -> ticket.awaitLoss(FOREVER));
        interrupted.thread.interrupt();
        Exception error = assertThrows(ExecutionException.class, () -> await(interrupted.outcome));
        assertInstanceOf(InterruptedException.class, error.getCause());
        lose();
        assertEquals(CLOSED, await(other.outcome));
    }

    @ParameterizedTest
    @EnumSource
    void anEarlierInterruptIsThrownEvenAfterALoss(Implementation implementation) throws Exception {
        Ticket ticket = ticket(implementation);
        for (int i = 0; i < 2; i++) {
            Thread.currentThread().interrupt();
            assertThrows(InterruptedException.class, () -> ticket.awaitLoss(Duration.ZERO));
            assertFalse(Thread.interrupted());
            lose();
        }
    }

    @ParameterizedTest
    @EnumSource
    void badTimeoutsAreRefused(Implementation implementation) throws Exception {
        Ticket ticket = ticket(implementation);
        fails(Kind.INVALID_ARGUMENT, () -> ticket.awaitLoss(Duration.ofNanos(-1)));
        assertThrows(NullPointerException.class, () -> ticket.awaitLoss(null));
    }

    @Test
    void anExpiryWithoutAServerEndsTheWait() throws Exception {
        try (Relay relay = new Relay(TestServer.shared());
                TicketingClient cutOff = relay.client().build()) {
            Ticket ticket = cutOff.acquire(key, new AcquireOptions().withLease(TestServer.UNIT));
            relay.cut();
            assertTrue(ticket.awaitLoss(FOREVER).isPresent());
        }
    }

    @Test
    void aCrashOfTheClientEndsTheWait() throws Exception {
        try (TestServer server = new TestServer();
                TicketingClient crashing = server.client().build()) {
            Ticket ticket = crashing.acquire(key);
            Waiter waiter = new Waiter(() -> ticket.awaitLoss(FOREVER));
            TestServer.failThread(crashing, new InternalError("a test"));
            assertEquals(CLOSED, await(waiter.outcome));
        }
    }

    @Test
    void aCallbackAndTheEventHookMayWait() throws Exception {
        CompletableFuture<Ticket> acquired = new CompletableFuture<>();
        FutureTask<Optional<LostReason>> inHook =
                new FutureTask<>(() -> acquired.get().awaitLoss(FOREVER));
        FutureTask<Optional<LostReason>> inCallback =
                new FutureTask<>(() -> acquired.get().awaitLoss(FOREVER));
        try (TicketingClient hooked =
                TestServer.shared().client().onEvent(_ -> inHook.run()).build()) {
            // The key is held, so the callback is attached before the grant.
            Ticket first = client.acquire(key);
            hooked.acquireAsync(key)
                    .thenAccept(ticket -> {
                        acquired.complete(ticket);
                        inCallback.run();
                    });
            first.release();
            await(acquired);
            hooked.ping();
        }
        assertEquals(CLOSED, await(inHook));
        assertEquals(CLOSED, await(inCallback));
    }

    @Test
    void aWaitKeepsItsTicketAliveOnlyWhileItLasts() throws Exception {
        CompletableFuture<WeakReference<Ticket>> seen = new CompletableFuture<>();
        Waiter waiter =
                new Waiter(() -> {
                    Ticket ticket = client.acquire(key);
                    seen.complete(new WeakReference<>(ticket));
                    return ticket.awaitLoss(FOREVER);
                });
        WeakReference<Ticket> ticket = await(seen);
        System.gc();
        assertFalse(ticket.refersTo(null));
        waiter.thread.interrupt();
        TestServer.eventually(
                "the ticket is collected",
                () -> {
                    System.gc();
                    return ticket.refersTo(null);
                });
    }
}
