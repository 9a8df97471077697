package io.github.ticketingproject;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertTrue;
import static org.junit.jupiter.api.Assumptions.abort;
import static org.junit.jupiter.api.Assumptions.assumeTrue;

import io.github.ticketingproject.TicketingException.Kind;
import java.net.BindException;
import java.net.InetSocketAddress;
import java.net.ServerSocket;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.List;
import java.util.Optional;
import java.util.ResourceBundle;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionStage;
import java.util.concurrent.TimeUnit;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.Tag;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

/** Tests the client inside programs that block, interrupt, run out of memory or exit. */
class HostTest {
    private static final AcquireOptions LONG =
            new AcquireOptions().withLease(Duration.ofMinutes(10));

    private final CompletableFuture<Void> testEnded = new CompletableFuture<>();

    @AfterEach
    void unblock() {
        testEnded.complete(null);
    }

    private static <T> T await(CompletionStage<T> stage) throws Exception {
        return stage.toCompletableFuture().get(TestServer.PATIENCE_S, TimeUnit.SECONDS);
    }

    /** Ends the ticket on the server, and returns once its holder knows. */
    static void revoke(Ticket ticket) throws Exception {
        try (TicketingClient other = TestServer.shared().client().build()) {
            String reference = Long.toUnsignedString(ticket.token()) + ":" + ticket.key();
            other.adopt(reference, new AcquireOptions()).release();
        }
        ticket.extendAsync(Duration.ofMillis(1));
        TestServer.eventually("the loss is known", () -> ticket.lostReason().isPresent());
    }

    @Test
    void aBusyCommonPoolDelaysNoLoss() throws Exception {
        String url = TestServer.shared().url();
        assertEquals("CLOSED", Programs.run("busy-pool", url, "-XX:ActiveProcessorCount=4"));
    }

    @Test
    void aConnectionUsesOneFileDescriptor() throws Exception {
        assumeTrue(Files.isDirectory(Path.of("/dev/fd")), "this system has no /dev/fd");
        assertEquals("1", Programs.run("descriptors", TestServer.shared().url()));
    }

    @Test
    void aBlockedLoggerDelaysNothing() throws Exception {
        System.Logger blocked =
                new SilentLogger() {
                    @Override
                    public void log(
                            Level level, ResourceBundle bundle, String text, Throwable cause) {
                        if (level == Level.WARNING) {
                            testEnded.join();
                        }
                    }
                };
        try (TicketingClient client = TestServer.shared().client().logger(blocked).build()) {
            Ticket ticket = client.acquire("blocked-logger");
            CompletionStage<LostReason> lost = ticket.lost();
            revoke(ticket);
            await(lost);
            await(client.pingAsync());
            testEnded.complete(null);
        }
    }

    @Test
    void aBlockedExecutorDelaysNoLossAndNoBlockingCall() throws Exception {
        ClientBuilder builder = TestServer.shared().client().executor(_ -> testEnded.join());
        try (TicketingClient client = builder.build()) {
            Ticket ticket = client.acquire("blocked-executor");
            CompletionStage<LostReason> lost = ticket.lost();
            client.pingAsync();
            revoke(ticket);
            await(lost);
            client.ping();
        }
    }

    @Test
    void aBlockedLossCallbackDelaysNoOther() throws Exception {
        try (TicketingClient client = TestServer.shared().client().build()) {
            Ticket ticket = client.acquire("blocked-callback");
            CompletionStage<LostReason> before = ticket.lost().thenApply(reason -> reason);
            ticket.lost().thenRun(testEnded::join);
            CompletionStage<LostReason> after = ticket.lost().thenApply(reason -> reason);
            revoke(ticket);
            assertEquals(await(before), await(after));
        }
    }

    /** REQ-HOST-DEATH */
    @Test
    void anErrorOnAThreadOfTheClientEndsTheClient() throws Exception {
        try (TicketingClient client = TestServer.shared().client().build()) {
            Ticket ticket =
                    client.acquire(
                            "dead",
                            new AcquireOptions().withLease(TestServer.UNIT.multipliedBy(5)));
            CompletionStage<LostReason> lost = ticket.lost();
            CompletableFuture<Ticket> waiting =
                    client.acquireAsync("dead", new AcquireOptions().withLease(TestServer.UNIT));
            Error error = new InternalError("a test");
            TestServer.failThread(client, error);
            assertEquals(LostReason.CLOSED, await(lost));
            assertEquals(error, await(waiting.handle((_, failure) -> failure)).getCause());
            assertEquals(error, ClientTest.fails(Kind.CLOSED, client::ping).getCause());
            ClientTest.fails(Kind.LOST, ticket::close);
        }
    }

    @Test
    void anInterruptHidesNoLoss() throws Exception {
        try (TicketingClient client = TestServer.shared().client().build()) {
            TicketBody<String, Exception> interrupted =
                    ticket -> {
                        await(ticket.lost());
                        Thread.currentThread().interrupt();
                        return "half done";
                    };
            try {
                ClientTest.fails(
                        Kind.LOST, () -> ClientTest.withBriefTicket(client, "hidden", interrupted));
            } finally {
                assertTrue(Thread.interrupted());
            }
        }
    }

    /** REQ-BOUND-RELEASE: the block ends normally, and the release stays queued. */
    @Test
    void leavingABlockWithoutAServerIsQuick() throws Exception {
        TestServer server = TestServer.shared();
        try (Relay relay = new Relay(server);
                TicketingClient other = server.client().build();
                TicketingClient client =
                        relay.client().replyTimeout(TestServer.UNIT.dividedBy(10)).build()) {
            client.runWithTicket("leaving", LONG, _ -> relay.cut());
            assertEquals(Optional.empty(), other.tryAcquire("leaving"));
            relay.leadTo(server.port());
            other.acquire("leaving").release();
        }
    }

    /** REQ-SHUT-OFFLINE: a client without a connection reconnects to release its tickets. */
    @Test
    @Tag("slow")
    void closeReconnectsToRelease() throws Exception {
        TestServer server = TestServer.shared();
        SilentLogger log = new SilentLogger();
        try (Relay relay = new Relay(server);
                TicketingClient other = server.client().build()) {
            TicketingClient client = relay.client().logger(log).build();
            Ticket ticket = client.acquire("closing", LONG);
            relay.cut();
            TestServer.eventually("it backs off", () -> log.count("no server could be") >= 3);
            relay.leadTo(server.port());
            client.close();
            other.acquire(ticket.key()).release();
        }
    }

    /** REQ-SHUT-EXITLAST */
    @Test
    @Tag("slow")
    void aShutdownHookKeepsItsTicket() throws Exception {
        String printed = Programs.run("exit-hook", TestServer.shared().url());
        assertEquals("held 1, held 0", String.join(", ", printed.lines().toList()));
    }

    /** REQ-SHUT-EXIT REQ-SHUT-EXITONLY */
    @Test
    @Tag("slow")
    void anExitSendsPendingReleasesAndNoOthers() throws Exception {
        try (TestServer server = new TestServer();
                TicketingClient other = server.client().build()) {
            assertEquals("exit-used", Programs.run("exit", server.url()));
            other.acquire(
                            "exit-done",
                            new AcquireOptions().withWaitTimeout(TestServer.UNIT.multipliedBy(10)))
                    .release();
            assertEquals(Optional.empty(), other.tryAcquire("exit-used"));
        }
    }

    /**
     * REQ-CONNECT-ADDRESSES: the first address refuses, and the second accepts but never greets.
     */
    @Test
    @Tag("slow")
    void everyAddressOfANameIsTried(@TempDir Path folder) throws Exception {
        int port = TestServer.shared().port();
        Path hosts =
                Files.writeString(
                        folder.resolve("hosts"),
                        "127.0.0.3 nodes\n127.0.0.2 nodes\n127.0.0.1 nodes\n");
        try (ServerSocket frozen = new ServerSocket()) {
            try {
                frozen.bind(new InetSocketAddress("127.0.0.2", port));
            } catch (BindException _) {
                abort("this system has only one loopback address");
            }
            assertEquals(
                    "answered",
                    Programs.run(
                            "ping", "ticketing://nodes:" + port, "-Djdk.net.hosts.file=" + hosts));
        }
    }

    /** REQ-CONNECT-LAZY */
    @Test
    void aLazyClientStartsBeforeItsServer() throws Exception {
        try (Relay relay = new Relay(null);
                TicketingClient client = relay.client().buildLazy()) {
            ClientTest.fails(Kind.TIMEOUT, () -> client.tryAcquire("lazy", Duration.ofMillis(1)));
            CompletableFuture<Ticket> acquired = client.acquireAsync("lazy");
            relay.leadTo(TestServer.shared().port());
            await(acquired).release();
        }
    }

    @Test
    void callersThatShareAKeyLogNothing() throws Exception {
        SilentLogger log = new SilentLogger();
        try (TicketingClient client = TestServer.shared().client().logger(log).build()) {
            Ticket first = client.acquire("shared");
            CompletableFuture<Ticket> second = client.acquireAsync("shared");
            first.release();
            await(second).release();
        }
        TestServer.eventually("the log is written", () -> !log.lines.isEmpty());
        assertFalse(
                log.lines.stream().anyMatch(line -> !line.startsWith("connected")),
                List.copyOf(log.lines).toString());
    }
}
