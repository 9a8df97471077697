package io.github.ticketingproject;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertTrue;
import static org.junit.jupiter.api.Assumptions.assumeTrue;

import java.io.File;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicInteger;
import org.junit.jupiter.api.Tag;
import org.junit.jupiter.api.Test;

/** Stress tests for high concurrency and race conditions. */
@Tag("slow")
class StressTest {
    /** The work done by each concurrent caller. */
    @FunctionalInterface
    interface Body {
        void run(int number) throws Exception;
    }

    /**
     * Runs the body concurrently on the given number of threads, and waits for all of them to
     * finish.
     */
    private static void each(int count, Body body) throws Exception {
        ExecutorService executor = Executors.newFixedThreadPool(count);
        try {
            List<Future<?>> running = new ArrayList<>();
            for (int at = 0; at < count; at++) {
                int number = at;
                running.add(
                        executor.submit(() -> {
                            body.run(number);
                            return null;
                        }));
            }
            for (Future<?> one : running) {
                one.get(TestServer.PATIENCE_S, TimeUnit.SECONDS);
            }
        } finally {
            executor.shutdownNow();
        }
    }

    /**
     * Tests mutual exclusion under load. Ten callers compete for each key, and no two of them may
     * hold it at the same time.
     */
    @Test
    void aHundredThreadsNeverHoldAKeyTogether() throws Exception {
        TestServer server = TestServer.shared();
        int[] counts = new int[10];
        try (TicketingClient client = server.client().build()) {
            each(
                    100,
                    number -> {
                        for (int left = 100; left > 0; left--) {
                            try (Ticket ticket = client.acquire("pair-" + number % 10)) {
                                assertFalse(ticket.lostReason().isPresent());
                                counts[number % 10]++; // Only the lock guards this.
                            }
                        }
                    });
        }
        for (int count : counts) {
            assertEquals(1000, count);
        }
        server.expectEmpty();
    }

    /**
     * REQ-STOP-CLEAN: cancelling an acquire just as it is granted leaves no ticket or waiter
     * behind. The test uses both thread interrupts and cancelled futures.
     */
    @Test
    void aCancelThatRacesTheGrantLeavesNoTicket() throws Exception {
        TestServer server = TestServer.shared();
        try (TicketingClient client = server.client().build()) {
            for (int round = 0; round < 500; round++) {
                Ticket holder = client.acquire("cancel");
                Thread waiter = Thread.ofPlatform().start(() -> acquireAndRelease(client));
                var future = client.acquireAsync("cancel");
                client.ping();
                Thread releasing = Thread.ofPlatform().start(holder::release);
                if (round % 2 == 0) {
                    releasing.join();
                }
                waiter.interrupt();
                if (!future.cancel(true)) {
                    future.join().release();
                }
                waiter.join();
                releasing.join();
            }
            server.expectEmpty();
            client.acquire("cancel").release();
        }
    }

    private static void acquireAndRelease(TicketingClient client) {
        try {
            client.acquire("cancel").release();
        } catch (InterruptedException _) {
            // This exception is expected. The test checks that the interrupted call leaves no
            // ticket or waiter behind.
        }
    }

    /**
     * REQ-RESEND-ONCE: waiting calls still complete after the server is killed and restarted. The
     * server keeps its state only in memory, so it forgets the holder and grants the key to the
     * first waiter.
     */
    @Test
    void everyWaiterGetsTheKeyAfterAServerRestart() throws Exception {
        try (TestServer server = new TestServer();
                TicketingClient holder = server.client().build();
                TicketingClient client = server.client().build()) {
            AcquireOptions options = new AcquireOptions().withLease(Duration.ofMinutes(2));
            Ticket first = holder.acquire("queue", options);
            AtomicInteger settled = new AtomicInteger();
            Thread killer =
                    Thread.ofPlatform()
                            .start(() -> {
                                try {
                                    server.expectWaiters(100);
                                    server.kill();
                                    server.restart();
                                } catch (Exception e) {
                                    throw new AssertionError(e);
                                }
                            });
            each(
                    100,
                    _ -> {
                        client.acquire("queue", options).release();
                        settled.incrementAndGet();
                    });
            killer.join();
            assertEquals(100, settled.get());
            assertTrue(first.token() != 0); // Keeps the ticket reachable until here.
            server.expectEmpty();
        }
    }

    /** REQ-SHUT-ENDS: opening and closing 10,000 clients leaks no threads or file descriptors. */
    @Test
    void tenThousandClientsLeaveNothingBehind() throws Exception {
        TestServer server = TestServer.shared();
        server.client().build().close();
        long before = descriptors();
        // Open the clients in batches, so that each batch finishes within the time limit even on a
        // busy machine.
        for (int batch = 0; batch < 5; batch++) {
            each(
                    20,
                    _ -> {
                        for (int left = 100; left > 0; left--) {
                            try (TicketingClient client = server.client().build()) {
                                client.ping();
                            }
                        }
                    });
        }
        TestServer.eventually("descriptors are closed", () -> descriptors() <= before);
        TestServer.eventually("threads have ended", () -> threads() == 0);
    }

    private static long descriptors() {
        String[] open = new File("/proc/self/fd").list();
        assumeTrue(open != null, "this system has no /proc");
        return open.length;
    }

    private static long threads() {
        return Thread.getAllStackTraces().keySet().stream()
                .filter(thread -> thread.getName().startsWith("ticketing-"))
                .count();
    }
}
