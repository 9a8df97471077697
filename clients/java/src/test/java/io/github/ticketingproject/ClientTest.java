package io.github.ticketingproject;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertInstanceOf;
import static org.junit.jupiter.api.Assertions.assertSame;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import io.github.ticketingproject.TicketingException.Kind;
import java.net.ConnectException;
import java.time.Duration;
import java.util.List;
import java.util.Optional;
import java.util.Queue;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ConcurrentLinkedQueue;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.TimeoutException;
import java.util.concurrent.atomic.AtomicBoolean;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.function.Executable;

/** End-to-end tests of the client against a real server. */
class ClientTest {
    private static final Duration MINUTE = Duration.ofMinutes(1);

    static TicketingException fails(Kind kind, Executable body) {
        TicketingException error = assertThrows(TicketingException.class, body);
        assertEquals(kind, error.kind(), error.getMessage());
        return error;
    }

    /**
     * Runs the body under a lease that soon expires. If even the grant is late, tries a longer
     * lease.
     */
    static <T> T withBriefTicket(TicketingClient client, String key, TicketBody<T, Exception> body)
            throws Exception {
        AtomicBoolean granted = new AtomicBoolean();
        TicketBody<T, Exception> noting =
                ticket -> {
                    granted.set(true);
                    return body.run(ticket);
                };
        for (Duration lease = TestServer.UNIT.dividedBy(4); ; lease = lease.multipliedBy(2)) {
            try {
                AcquireOptions fixed = new AcquireOptions().withLease(lease).withAutoExtend(false);
                return client.withTicket(key, fixed, noting);
            } catch (TicketingException e) {
                if (granted.get() || e.kind() != Kind.LOST) {
                    throw e;
                }
            }
        }
    }

    @Test
    void ticketsAreHeldAndReleased() throws Exception {
        TestServer server = TestServer.shared();
        try (TicketingClient client = server.client().keyPrefix("app/").build();
                TicketingClient other = server.client().build()) {
            AcquireOptions options = new AcquireOptions().withLease(MINUTE);
            Ticket ticket = client.acquire("k", options);
            assertEquals(List.of("k"), ticket.keys());
            assertEquals(MINUTE, ticket.lease());
            assertTrue(ticket.remaining().compareTo(MINUTE) < 0);
            assertEquals(Optional.empty(), other.tryAcquire("app/k"));
            AcquireOptions impatient = options.withWaitTimeout(Duration.ofMillis(1));
            fails(Kind.TIMEOUT, () -> client.acquire("k", impatient));
            fails(Kind.HELD, () -> client.acquire("k", options.withWaitTimeout(Duration.ZERO)));
            ticket.extend(Duration.ofHours(1));
            assertTrue(ticket.remaining().compareTo(Duration.ofMinutes(50)) > 0);
            ticket.release();
            ticket.release();
            assertEquals(Duration.ZERO, ticket.remaining());
            fails(Kind.NOT_HELD, () -> ticket.extend(MINUTE));
            client.ping();
        }
        server.expectEmpty();
    }

    @Test
    void aFutureAcquiresASet() throws Exception {
        try (TicketingClient client = TestServer.shared().client().build();
                Ticket ticket =
                        client.acquireSetAsync(List.of("f2", "f1"), new AcquireOptions()).get()) {
            assertEquals(List.of("f1", "f2"), ticket.keys());
        }
    }

    @Test
    void setsAreHandedOver() throws Exception {
        TestServer server = TestServer.shared();
        try (TicketingClient client = server.client().build();
                TicketingClient other = server.client().build()) {
            Ticket ticket = client.acquireSet(List.of("s2", "s1", "s2"));
            assertEquals(List.of("s1", "s2"), ticket.keys());
            String reference = ticket.handOver();
            Ticket adopted = other.adopt(reference, new AcquireOptions());
            assertEquals(ticket.token(), adopted.token());
            adopted.release();
            fails(Kind.NOT_HELD, () -> client.adopt(reference, new AcquireOptions()));
        }
    }

    /**
     * REQ-SCOPE-NOMASK: if the ticket is lost and the body also throws, the caller gets the body's
     * exception, with the loss attached as a suppressed exception.
     */
    @Test
    void aLostTicketIsReported() throws Exception {
        try (TicketingClient client = TestServer.shared().client().build()) {
            TicketBody<String, Exception> untilLost =
                    ticket -> ticket.lost().toCompletableFuture().get().name();
            TicketingException lost =
                    fails(Kind.LOST, () -> withBriefTicket(client, "lost", untilLost));
            assertTrue(lost.lostReason().isPresent());
            Exception own = new Exception("the body's own");
            TicketBody<Void, Exception> failing =
                    ticket -> {
                        untilLost.run(ticket);
                        throw own;
                    };
            assertSame(
                    own,
                    assertThrows(Exception.class, () -> withBriefTicket(client, "lost", failing)));
            assertInstanceOf(TicketingException.class, own.getSuppressed()[0]);
            assertEquals(7, client.<Integer, RuntimeException>withTicket("lost", _ -> 7));
        }
    }

    @Test
    void aTicketAndItsErrorNameTheCauseOfAnExpiry() throws Exception {
        String cause = "its lease ended, and automatic renewal (autoExtend) is off";
        TicketBody<Void, Exception> untilLost =
                ticket -> {
                    ticket.awaitLoss(MINUTE);
                    assertEquals(Optional.of(cause), ticket.lostCause());
                    return null;
                };
        try (TicketingClient client = TestServer.shared().client().build()) {
            String text =
                    fails(Kind.LOST, () -> withBriefTicket(client, "cause", untilLost))
                            .getMessage();
            assertTrue(text.endsWith(": " + cause), text);
        }
    }

    @Test
    void futuresLeaveTheQueueHoweverTheyEnd() throws Exception {
        TestServer server = TestServer.shared();
        try (TicketingClient client = server.client().buildAsync().get()) {
            Ticket ticket = client.acquireAsync("future").get();
            assertEquals(Optional.empty(), tryAsync(client, "future"));
            CompletableFuture<Ticket> cancelled = client.acquireAsync("future");
            CompletableFuture<Ticket> late =
                    client.acquireAsync("future").orTimeout(1, TimeUnit.MILLISECONDS);
            server.expectWaiters(1);
            cancelled.cancel(true);
            ExecutionException error = assertThrows(ExecutionException.class, late::get);
            assertInstanceOf(TimeoutException.class, error.getCause());
            server.expectWaiters(0);
            ticket.extendAsync(MINUTE).get();
            ticket.releaseAsync().get();
            // A future's callbacks may block, because they don't run on the client's threads.
            client.acquireAsync("future").thenAccept(Ticket::release).get();
            client.pingAsync().get();
            client.closeAsync().get();
        }
        server.expectEmpty();
    }

    private static Optional<Ticket> tryAsync(TicketingClient client, String key) throws Exception {
        return client.tryAcquireAsync(key, new AcquireOptions()).get();
    }

    @Test
    void anInterruptAbortsAWaitButNotARelease() throws Exception {
        TestServer server = TestServer.shared();
        try (TicketingClient client = server.client().build()) {
            Ticket ticket = client.acquire("interrupt");
            Thread.currentThread().interrupt();
            assertThrows(InterruptedException.class, () -> client.acquire("interrupt"));
            Thread.currentThread().interrupt();
            ticket.release();
            assertTrue(Thread.interrupted());
            client.acquire("interrupt").release();
        }
        server.expectEmpty();
    }

    @Test
    void aGarbageCollectedTicketExpiresWithItsLease() throws Exception {
        SilentLogger log = new SilentLogger();
        try (TicketingClient client = TestServer.shared().client().logger(log).build()) {
            AcquireOptions renewed =
                    new AcquireOptions().withLease(TestServer.UNIT.multipliedBy(5));
            Ticket kept = client.acquire("kept", renewed);
            client.acquire("forgotten", renewed);
            TestServer.eventually(
                    "the ticket is missed",
                    () -> {
                        System.gc();
                        return log.lines.stream().anyMatch(line -> line.contains("was dropped"));
                    });
            client.acquire("forgotten").release();
            assertEquals(Optional.empty(), kept.lostReason());
            kept.release();
        }
    }

    /**
     * REQ-EVENT-APART: an event hook does not hold up the client, even if the hook is slow and
     * throws exceptions.
     */
    @Test
    void aSlowAndFailingHookStillGetsEveryEvent() throws Exception {
        Queue<String> seen = new ConcurrentLinkedQueue<>();
        CountDownLatch mayGoOn = new CountDownLatch(1);
        ClientBuilder builder = TestServer.shared().client();
        builder.onEvent(event -> {
            try {
                mayGoOn.await();
            } catch (InterruptedException _) {
                seen.add("interrupted");
            }
            seen.add(event.getClass().getSimpleName());
            throw new IllegalStateException("the hook fails");
        });
        try (TicketingClient client = builder.build()) {
            client.acquire("hook").release();
            mayGoOn.countDown();
        }
        TestServer.eventually("all events came", () -> seen.size() == 3);
        assertEquals(List.of("Connected", "Granted", "Released"), List.copyOf(seen));
    }

    @Test
    void anUnreachableServerAndAClosedClientGiveClearErrors() throws Exception {
        ClientBuilder builder =
                TicketingClient.builder().url("ticketing://127.0.0.1:1,localhost:1");
        TicketingException error = fails(Kind.CONNECTION, builder::build);
        assertTrue(error.getMessage().contains("127.0.0.1:1: Connection refused"));
        assertTrue(error.getMessage().contains("localhost:1: "));
        assertInstanceOf(ConnectException.class, error.getCause());
        TicketingClient closed = TestServer.shared().client().build();
        Ticket ticket = closed.acquire("closed");
        closed.close();
        closed.close();
        fails(Kind.CLOSED, closed::ping);
        fails(Kind.CLOSED, () -> closed.acquire("closed"));
        fails(Kind.LOST, ticket::release);
        assertEquals(Optional.of(LostReason.CLOSED), ticket.lostReason());
    }

    /** REQ-ERROR-OUTAGE */
    @Test
    void aTimedTryFailsInAnOutage() throws Exception {
        Duration brief = Duration.ofMillis(1);
        try (Relay relay = new Relay(TestServer.shared());
                TicketingClient client = relay.client().build()) {
            relay.cut();
            assertFalse(
                    fails(Kind.TIMEOUT, () -> client.tryAcquire("outage", brief)).endedByServer());
            var tried = client.tryAcquireAsync("outage", brief, new AcquireOptions());
            Throwable cause = assertThrows(ExecutionException.class, tried::get).getCause();
            assertEquals(Kind.TIMEOUT, assertInstanceOf(TicketingException.class, cause).kind());
        }
    }

    @Test
    void connectsOverIpv6() throws Exception {
        try (TestServer server = new TestServer("--listen", "[::1]:0");
                TicketingClient client = server.client().build()) {
            client.acquire("six").release();
        }
    }
}
