package io.github.ticketingproject;

import java.io.File;
import java.io.IOException;
import java.io.InputStream;
import java.net.URI;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.Callable;
import java.util.concurrent.TimeUnit;

/** A real server running in a separate process. */
final class TestServer implements AutoCloseable {
    /** The unit of all real time in tests: a second, multiplied by TEST_TIME_SCALE. */
    static final Duration UNIT =
            Duration.ofMillis(
                    (long)
                            (1000
                                    * Double.parseDouble(
                                            System.getenv().getOrDefault("TEST_TIME_SCALE", "1"))));

    /**
     * How long tests wait for an expected result. The value allows for a heavily loaded machine.
     */
    static final long PATIENCE_S = UNIT.multipliedBy(60).toSeconds();

    private static TestServer shared;

    private final List<String> arguments;
    private final Path folder;
    private Process process;
    private Map<String, String> ready = new HashMap<>();

    /** The server shared by all tests that have no special requirements. */
    static synchronized TestServer shared() throws Exception {
        if (shared == null) {
            shared = new TestServer();
        }
        return shared;
    }

    TestServer(String... arguments) throws Exception {
        this.arguments = List.of(arguments);
        folder = Files.createTempDirectory("ticketing");
        start("127.0.0.1:0");
    }

    String url() {
        return ready.get("url");
    }

    /** Returns a builder for a client that connects to this server and prints no logs. */
    ClientBuilder defaultClient() {
        return TicketingClient.builder().url(url()).logger(new SilentLogger());
    }

    /** Like {@link #defaultClient}, for a test that may leave its tickets to {@code close}. */
    ClientBuilder client() {
        return defaultClient().releaseOnClose(true);
    }

    /** Returns the port on which the server accepts clients. */
    int port() {
        return Integer.parseInt(ready.get("listen").replaceAll(".*:", ""));
    }

    void kill() {
        process.destroyForcibly().onExit().join();
    }

    /**
     * Restarts the server on the same client-facing port. A new HTTP port is chosen, because
     * another process may have taken the old one.
     */
    void restart() throws Exception {
        start(ready.get("listen"));
    }

    @Override
    public void close() throws IOException {
        kill();
        for (File file : folder.toFile().listFiles()) {
            Files.delete(file.toPath());
        }
        Files.delete(folder);
    }

    /** Searches upwards, because the frameworks' tests run in a deeper folder. */
    private static Path launcher() {
        for (Path at = Path.of("").toAbsolutePath(); at != null; at = at.getParent()) {
            Path launcher = at.resolve("clients/test-server.sh");
            if (Files.exists(launcher)) {
                return launcher;
            }
        }
        throw new IllegalStateException("the tests must run inside the clone");
    }

    private void start(String listen) throws Exception {
        Path file = folder.resolve("ready");
        Files.deleteIfExists(file);
        List<String> words = new ArrayList<>(List.of(launcher().toString()));
        words.addAll(arguments);
        if (!arguments.contains("--listen")) {
            words.addAll(List.of("--listen", listen));
        }
        words.addAll(List.of("--http-listen", "127.0.0.1:0", "--ready-file", file.toString()));
        File log = folder.resolve("log").toFile();
        process = new ProcessBuilder(words).redirectErrorStream(true).redirectOutput(log).start();
        Runtime.getRuntime().addShutdownHook(new Thread(process::destroyForcibly));
        eventually(
                "the server is ready",
                () -> {
                    if (!process.isAlive()) {
                        throw new IllegalStateException(
                                words + "\n" + Files.readString(log.toPath()));
                    }
                    return Files.exists(file) && Files.readString(file).contains("pid=");
                });
        ready = new HashMap<>();
        for (String line : Files.readAllLines(file)) {
            String[] parts = line.split("=", 2);
            ready.put(parts[0], parts[1]);
        }
    }

    /** Reads a count from the server's status page, such as the number of tickets or waiters. */
    private long count(String name) throws IOException {
        String status = page("/status");
        String field = "\"" + name + "\":";
        int at = status.indexOf(field) + field.length();
        return Long.parseLong(status.substring(at).strip().split("[^0-9]", 2)[0]);
    }

    /** Returns how many tickets have ended because their leases ran out. */
    long leasesRunOut() throws IOException {
        return page("/metrics")
                .lines()
                .filter(line ->
                        line.startsWith("ticketing_tickets_ended_total{reason=\"lease_over\""))
                .map(line -> (long) Double.parseDouble(line.split(" ")[1]))
                .findAny()
                .orElseThrow();
    }

    private String page(String path) throws IOException {
        URI address = URI.create("http://" + ready.get("http-listen") + path);
        try (InputStream input = address.toURL().openStream()) {
            return new String(input.readAllBytes());
        }
    }

    void expectWaiters(long waiters) throws Exception {
        eventually(waiters + " wait", () -> count("waiters") == waiters);
    }

    void expectEmpty() throws Exception {
        eventually("the server is empty", () -> count("tickets") + count("waiters") == 0);
    }

    /** Ends one of the client's threads with an error. */
    static void failThread(TicketingClient client, Error error) {
        Runnable failing =
                () -> {
                    throw error;
                };
        ((ConnectedClient) client).driver().startWorker("test", failing);
    }

    static void eventually(String what, Callable<Boolean> isSo) throws Exception {
        long deadlineNs = System.nanoTime() + TimeUnit.SECONDS.toNanos(PATIENCE_S);
        while (!isSo.call()) {
            if (System.nanoTime() > deadlineNs) {
                throw new AssertionError("not so within " + PATIENCE_S + " s: " + what);
            }
            Thread.sleep(10);
        }
    }
}
