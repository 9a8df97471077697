package io.github.ticketingproject;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import io.github.ticketingproject.TicketingException.Kind;
import java.time.Duration;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionStage;
import java.util.concurrent.FutureTask;
import java.util.concurrent.TimeUnit;
import org.junit.jupiter.api.Tag;
import org.junit.jupiter.api.Test;

/** Tests that the client goes on after its program has run out of memory, or has stood still. */
class RecoveryTest {
    private static final AcquireOptions LONG =
            new AcquireOptions().withLease(Duration.ofMinutes(10));

    private static <T> T await(CompletionStage<T> stage) throws Exception {
        return stage.toCompletableFuture().get(TestServer.PATIENCE_S, TimeUnit.SECONDS);
    }

    /** REQ-HOST-DEATH */
    @Test
    void theClientServesNewCallsAfterRunningOutOfMemory() throws Exception {
        try (TicketingClient other = TestServer.shared().client().build();
                TicketingClient client = TestServer.shared().client().build()) {
            Ticket ticket = client.acquire("shortage", LONG);
            CompletionStage<LostReason> lost = ticket.lost();
            CompletableFuture<Ticket> waiting = client.acquireAsync("shortage", LONG);
            client.ping();
            Error error = new OutOfMemoryError("a test");
            TestServer.failThread(client, error);
            assertEquals(LostReason.CLOSED, await(lost));
            TicketingException failure =
                    (TicketingException) await(waiting.handle((_, thrown) -> thrown));
            assertEquals(error, failure.getCause());
            client.ping();
            assertEquals(Kind.CONNECTION, failure.kind());
            assertEquals(0, client.inspect("shortage").waiterCount());
            // The holder may still be working, so only the holder frees the key.
            assertEquals(Optional.empty(), other.tryAcquire("shortage"));
            ClientTest.fails(Kind.LOST, ticket::close);
            client.tryAcquire("shortage").orElseThrow().release();
        }
    }

    /** REQ-HOST-DEATH REQ-SCOPE-REPORT */
    @Test
    @Tag("slow")
    void aShortageDuringTheReleaseHidesNoLoss() throws Exception {
        try (Relay relay = new Relay(TestServer.shared());
                TicketingClient client = relay.client().build()) {
            Ticket ticket =
                    client.acquire("lost-before", new AcquireOptions().withLease(TestServer.UNIT));
            relay.cut();
            await(ticket.lost());
            FutureTask<Void> leaving =
                    new FutureTask<>(() -> ClientTest.fails(Kind.LOST, ticket::close), null);
            Driver.startThread("leaving", leaving);
            Driver driver = ((ConnectedClient) client).driver();
            TestServer.eventually(
                    "the release is queued",
                    () -> driver.enter((core, _) -> core.hasPendingCleanup()));
            TestServer.failThread(client, new OutOfMemoryError("a test"));
            leaving.get();
        }
    }

    /** REQ-HOST-DEATH */
    @Test
    @Tag("slow")
    void theClientRecoversFromAFullHeap() throws Exception {
        try (TestServer server = new TestServer()) {
            String printed = Programs.run("full-heap", server.url(), "-Xmx16m");
            assertTrue(printed.endsWith("lost\nOutOfMemoryError\nacquired"), printed);
        }
    }

    @Test
    @Tag("slow")
    void aCallingThreadNeedsNoDirectMemory() throws Exception {
        try (TestServer server = new TestServer()) {
            assertEquals(
                    "acquired true, lost false",
                    Programs.run(
                            "full-direct-memory", server.url(), "-XX:MaxDirectMemorySize=256k"));
        }
    }

    /** REQ-HOST-STALL: nothing of the client runs while its lock is held, as in a long pause. */
    @Test
    @Tag("slow")
    void aStallIsNotBlamedOnTheServer() throws Exception {
        Duration timeout = TestServer.UNIT.multipliedBy(2);
        try (TicketingClient client = TestServer.shared().client().replyTimeout(timeout).build()) {
            BlockingCall call = new BlockingCall();
            ((ConnectedClient) client)
                    .driver()
                    .enter((core, nowNs) -> {
                        core.ping(call, nowNs);
                        return new CompletableFuture<>()
                                .completeOnTimeout(
                                        null, 2 * timeout.toMillis(), TimeUnit.MILLISECONDS)
                                .join();
                    });
            call.outcome();
        }
    }
}
