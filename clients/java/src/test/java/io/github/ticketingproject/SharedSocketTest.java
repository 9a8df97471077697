package io.github.ticketingproject;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.io.IOException;
import java.net.InetAddress;
import java.net.Proxy;
import java.net.ProxySelector;
import java.net.ServerSocket;
import java.net.Socket;
import java.net.SocketAddress;
import java.net.URI;
import java.nio.channels.ClosedChannelException;
import java.nio.channels.SocketChannel;
import java.nio.file.Path;
import java.time.Duration;
import java.util.List;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionStage;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.FutureTask;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.locks.LockSupport;
import java.util.stream.IntStream;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

/** Tests the writing by callers, and the reading by the threads that run callbacks. */
class SharedSocketTest {
    private static <T> T await(CompletionStage<T> stage) throws Exception {
        return stage.toCompletableFuture().get(TestServer.PATIENCE_S, TimeUnit.SECONDS);
    }

    private static ServerSocket listen() throws IOException {
        ServerSocket listener = new ServerSocket(0, 1, InetAddress.getLoopbackAddress());
        listener.setSoTimeout((int) TestServer.PATIENCE_S * 1000);
        return listener;
    }

    /** Makes one call after another, so that the callbacks' threads take over the reading. */
    private static CompletableFuture<Void> afterPings(TicketingClient client, Runnable callback) {
        CompletableFuture<Void> start = new CompletableFuture<>();
        CompletableFuture<Void> last = start;
        for (int i = 0; i < 30; i++) {
            last = last.thenCompose(nothing -> client.pingAsync());
        }
        last = last.thenRunAsync(callback, task -> runAsCallback(client, task));
        start.complete(null);
        return last;
    }

    /** Runs the task here, unless the replies were so fast that this is still the test's thread. */
    private static void runAsCallback(TicketingClient client, Runnable task) {
        if (Thread.currentThread().getName().equals("ticketing-future")) {
            task.run();
        } else {
            ((ConnectedClient) client).driver().callbacks().execute(task);
        }
    }

    @Test
    void anInterruptedWriterOrStandInKeepsTheConnection() throws Exception {
        SilentLogger log = new SilentLogger();
        try (TicketingClient client = TestServer.shared().client().logger(log).build()) {
            for (int round = 0; round < 10; round++) {
                Ticket ticket = client.acquire("interrupted-writer");
                Thread.currentThread().interrupt();
                ticket.release();
                assertTrue(Thread.interrupted());
                CompletableFuture<Thread> thread = new CompletableFuture<>();
                await(afterPings(client, () -> thread.complete(Thread.currentThread())));
                await(thread).interrupt();
            }
        }
        assertEquals(0, log.count("disconnected"));
    }

    /** REQ-HOST-APART */
    @Test
    void blockedStandInsDelayNoRenewalAndNoLoss() throws Exception {
        CompletableFuture<Void> testEnded = new CompletableFuture<>();
        try (TicketingClient client = TestServer.shared().client().build()) {
            AcquireOptions renewed =
                    new AcquireOptions()
                            .withLease(TestServer.UNIT.multipliedBy(3))
                            .withAutoExtend(true);
            Ticket ticket = client.acquire("blocked-stand-ins", renewed);
            for (int i = 0; i <= ChannelStream.SEATS; i++) {
                CompletableFuture<Void> blocked = new CompletableFuture<>();
                afterPings(
                        client,
                        () -> {
                            blocked.complete(null);
                            testEnded.join();
                        });
                await(blocked);
            }
            var renewedBeyond = ticket.expiresAt().plus(TestServer.UNIT.dividedBy(2));
            TestServer.eventually("it is renewed", () -> ticket.expiresAt().isAfter(renewedBeyond));
            assertEquals(Optional.empty(), ticket.lostReason());
            CompletionStage<LostReason> lost = ticket.lost();
            HostTest.takeAway(ticket);
            await(lost);
        } finally {
            testEnded.complete(null);
        }
    }

    @Test
    void standInsSurviveAReconnectAndCanCloseTheClient() throws Exception {
        try (Relay relay = new Relay(TestServer.shared());
                TicketingClient client = relay.client().build()) {
            for (int round = 0; round < 3; round++) {
                await(afterPings(client, () -> {}));
                CompletableFuture<Void> underWay = afterPings(client, () -> {});
                relay.reconnect(client);
                await(underWay);
            }
            await(afterPings(client, client::close));
            ClientTest.fails(TicketingException.Kind.CLOSED, client::ping);
        }
    }

    @Test
    void theLastStandInToLeaveWakesTheReader() throws Exception {
        try (ServerSocket listener = listen();
                SocketChannel channel = SocketChannel.open(listener.getLocalSocketAddress());
                Socket peer = listener.accept()) {
            Attempt attempt = new Attempt(1);
            CompletableFuture<ChannelStream> opened = new CompletableFuture<>();
            CompletableFuture<Void> mayWait = new CompletableFuture<>();
            CompletableFuture<Integer> read = new CompletableFuture<>();
            FutureTask<Void> reading =
                    new FutureTask<>(
                            () -> {
                                try (ChannelStream stream = new ChannelStream(channel, attempt)) {
                                    opened.complete(stream);
                                    mayWait.join();
                                    while (true) {
                                        stream.awaitInput();
                                        read.complete(stream.read(attempt.buffer));
                                    }
                                }
                            });
            Thread reader = Driver.startThread("reader", reading);
            ChannelStream stream = await(opened);
            peer.getOutputStream().write(7);
            CountDownLatch seated = new CountDownLatch(ChannelStream.SEATS);
            CompletableFuture<Boolean> staysOn = new CompletableFuture<>();
            for (int i = 0; i < ChannelStream.SEATS; i++) {
                int seat = i;
                ChannelStream.Reading held =
                        () -> {
                            seated.countDown();
                            return staysOn.join();
                        };
                FutureTask<Void> standing =
                        new FutureTask<>(
                                () -> {
                                    while (!staysOn.isDone()) {
                                        stream.standIn(seat, held);
                                    }
                                    return null;
                                });
                Driver.startThread("stand-in", standing);
            }
            assertTrue(seated.await(TestServer.PATIENCE_S, TimeUnit.SECONDS));
            mayWait.complete(null);
            TestServer.eventually(
                    "the reader rests", () -> LockSupport.getBlocker(reader) == stream);
            staysOn.complete(false);
            assertEquals(1, await(read));
            attempt.giveUp();
            Throwable ended = assertThrows(ExecutionException.class, reading::get).getCause();
            assertEquals(ClosedChannelException.class, ended.getClass());
            assertEquals(-1, peer.getInputStream().read());
        }
    }

    /** The requests that wait for the first connection overflow a Unix socket's buffer. */
    @Test
    void theWriterFinishesAPartialWrite(@TempDir Path folder) throws Exception {
        SilentLogger log = new SilentLogger();
        AcquireOptions options = new AcquireOptions().withLease(Duration.ofMinutes(10));
        Path path = folder.resolve("s");
        ClientBuilder builder = TicketingClient.builder().url("ticketing+unix://" + path);
        try (TicketingClient client = builder.logger(log).releaseOnClose(false).buildLazy()) {
            List<CompletableFuture<Ticket>> tickets =
                    IntStream.range(0, 4000)
                            .mapToObj(i -> client.acquireAsync("%0128d".formatted(i), options))
                            .toList();
            TestServer server = new TestServer("--listen", "unix:" + path);
            try (server) {
                await(CompletableFuture.allOf(tickets.toArray(CompletableFuture[]::new)));
                assertEquals(0, log.count("disconnected"));
            }
        }
    }

    @Test
    void aSocksProxyIsUsed() throws Exception {
        ProxySelector before = ProxySelector.getDefault();
        try (ServerSocket proxy = listen();
                ServerSocket target = listen()) {
            Proxy socks = new Proxy(Proxy.Type.SOCKS, proxy.getLocalSocketAddress());
            int port = target.getLocalPort();
            ProxySelector.setDefault(
                    new ProxySelector() {
                        @Override
                        public List<Proxy> select(URI uri) {
                            return List.of(uri.getPort() == port ? socks : Proxy.NO_PROXY);
                        }

                        @Override
                        public void connectFailed(URI uri, SocketAddress at, IOException e) {}
                    });
            ClientBuilder builder = TicketingClient.builder().url("ticketing://127.0.0.1:" + port);
            try (TicketingClient client = builder.logger(new SilentLogger()).buildLazy()) {
                client.pingAsync();
                try (Socket socket = proxy.accept()) {
                    assertEquals(5, socket.getInputStream().read(), "the version of SOCKS");
                }
            }
        } finally {
            ProxySelector.setDefault(before);
        }
    }
}
