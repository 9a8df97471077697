package io.github.ticketingproject;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;
import static org.junit.jupiter.api.Assumptions.assumeTrue;

import java.io.IOException;
import java.net.InetAddress;
import java.net.Proxy;
import java.net.ProxySelector;
import java.net.ServerSocket;
import java.net.Socket;
import java.net.SocketAddress;
import java.net.URI;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionStage;
import java.util.concurrent.TimeUnit;
import java.util.stream.IntStream;
import org.junit.jupiter.api.Tag;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.extension.AnnotatedElementContext;
import org.junit.jupiter.api.extension.ExtensionContext;
import org.junit.jupiter.api.io.TempDir;
import org.junit.jupiter.api.io.TempDirFactory;

/** Tests how the client uses its socket. */
class SocketTest {
    /** The usual temporary folder may be too long for the path of a Unix socket. */
    static final class ShortFolder implements TempDirFactory {
        @Override
        public Path createTempDirectory(AnnotatedElementContext element, ExtensionContext context)
                throws IOException {
            return Files.createTempDirectory(Path.of("/tmp"), "ticketing");
        }
    }

    private static <T> T await(CompletionStage<T> stage) throws Exception {
        return stage.toCompletableFuture().get(TestServer.PATIENCE_S, TimeUnit.SECONDS);
    }

    private static ServerSocket listen() throws IOException {
        ServerSocket listener = new ServerSocket(0, 1, InetAddress.getLoopbackAddress());
        listener.setSoTimeout((int) TestServer.PATIENCE_S * 1000);
        return listener;
    }

    @Test
    void anInterruptedCallerKeepsTheConnection() throws Exception {
        SilentLogger log = new SilentLogger();
        try (TicketingClient client = TestServer.shared().client().logger(log).build()) {
            for (int round = 0; round < 10; round++) {
                Ticket ticket = client.acquire("interrupted-caller");
                Thread.currentThread().interrupt();
                ticket.release();
                assertTrue(Thread.interrupted());
            }
        }
        assertEquals(0, log.count("disconnected"));
    }

    /** The requests that wait for the first connection overflow a Unix socket's buffer. */
    @Test
    void theWriterFinishesAPartialWrite(@TempDir(factory = ShortFolder.class) Path folder)
            throws Exception {
        SilentLogger log = new SilentLogger();
        AcquireOptions options = new AcquireOptions().withLease(Duration.ofMinutes(10));
        Path path = folder.resolve("s");
        ClientBuilder builder = TicketingClient.builder().url("ticketing+unix://" + path);
        try (TicketingClient client = builder.logger(log).buildLazy()) {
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
    @Tag("slow")
    void aRefusedSocketOptionFailsNoConnection(@TempDir Path folder) throws Exception {
        Path strace = Path.of("/usr/bin/strace");
        assumeTrue(Files.isExecutable(strace), "strace is not installed");
        Path calls = folder.resolve("calls");
        List<String> refusing =
                List.of(
                        strace.toString(),
                        "-f",
                        "--seccomp-bpf",
                        "--output=" + calls,
                        "--trace=setsockopt",
                        "--inject=setsockopt:error=ENOPROTOOPT");
        // Java itself needs an option to create an IPv6 socket.
        String ipv4 = "-Djava.net.preferIPv4Stack=true";
        String url = TestServer.shared().url();
        assertEquals("answered", Programs.runUnder(refusing, "ping", url, ipv4));
        assertTrue(Files.readString(calls).contains("TCP_NODELAY"));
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
