package io.github.ticketingproject;

import static org.junit.jupiter.api.Assertions.assertTrue;

import io.github.ticketingproject.testing.FakeTicket;
import java.io.File;
import java.lang.ref.Reference;
import java.lang.reflect.Field;
import java.net.URI;
import java.nio.ByteBuffer;
import java.nio.file.Path;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.Callable;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ForkJoinPool;
import java.util.concurrent.FutureTask;
import java.util.concurrent.Semaphore;
import java.util.concurrent.TimeUnit;

/** Programs that need a virtual machine of their own. The arguments are a name and a URL. */
final class Programs {
    private static Object[] ballast;

    private Programs() {}

    /** Runs a program to its end, and returns what it printed. */
    static String run(String name, String url, String... flags) throws Exception {
        return runUnder(List.of(), name, url, flags);
    }

    /** Like {@link #run}, with another command that starts the virtual machine. */
    static String runUnder(List<String> command, String name, String url, String... flags)
            throws Exception {
        List<String> words = new ArrayList<>(command);
        words.add(Path.of(System.getProperty("java.home"), "bin", "java").toString());
        words.addAll(List.of("-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC"));
        words.addAll(List.of("-cp", System.getProperty("java.class.path")));
        words.addAll(List.of(flags));
        words.addAll(List.of(Programs.class.getName(), name, url));
        Process process = new ProcessBuilder(words).redirectErrorStream(true).start();
        try {
            assertTrue(process.waitFor(TestServer.PATIENCE_S, TimeUnit.SECONDS), name + " hangs");
            return new String(process.getInputStream().readAllBytes()).strip();
        } finally {
            process.destroyForcibly();
        }
    }

    public static void main(String[] arguments) throws Exception {
        TicketingClient client =
                TicketingClient.builder()
                        .url(arguments[1])
                        .connectFor(TestServer.UNIT.multipliedBy(30))
                        .logger(new SilentLogger())
                        .releaseOnClose(true)
                        .build();
        switch (arguments[0]) {
            case "busy-pool" -> busyPool(client);
            case "full-heap" -> fullHeap(client);
            case "full-direct-memory" -> fullDirectMemory(client);
            case "descriptors" -> descriptors(arguments[1]);
            case "virtual-threads" -> VirtualThreads.run(arguments[1]);
            case "ping" -> {
                client.ping();
                System.out.println("answered");
            }
            case "exit" -> exit(URI.create(arguments[1]).getPort());
            case "exit-hook" -> exitHook(client, arguments[1]);
            case "close-in-hook" -> closeInHook(arguments[1]);
            case "waits-REAL" -> waits(client.acquire("waits"), client::close);
            case "waits-FAKE", "waits-OWN" -> {
                FakeTicket fake = new FakeTicket(1, "waits");
                Ticket ticket = arguments[0].endsWith("OWN") ? OwnTicket.around(fake) : fake;
                waits(ticket, () -> fake.lose(LostReason.CLOSED));
            }
            default -> throw new IllegalArgumentException(arguments[0]);
        }
    }

    /** Leaves a ticket to a client with the default logger, which a shutdown hook closes. */
    private static void closeInHook(String url) throws Exception {
        TicketingClient client = TicketingClient.builder().url(url).build();
        client.acquire("close-in-hook").lost(); // Keeps the ticket from the garbage collector.
        Runtime.getRuntime().addShutdownHook(new Thread(client::close));
    }

    /** Prints the bytes that a million timed waits keep, and the outcome of one after a loss. */
    private static void waits(Ticket ticket, Runnable lose) throws Exception {
        long before = usedBytes();
        for (int i = 0; i < 1_000_000; i++) {
            ticket.awaitLoss(Duration.ofNanos(1));
        }
        System.out.println(usedBytes() - before);
        lose.run();
        System.out.println(ticket.awaitLoss(Duration.ofDays(1)));
    }

    private static long usedBytes() {
        System.gc();
        return Runtime.getRuntime().totalMemory() - Runtime.getRuntime().freeMemory();
    }

    private static void busyPool(TicketingClient client) throws Exception {
        Semaphore never = new Semaphore(0);
        for (int i = 0; i < 2 * ForkJoinPool.getCommonPoolParallelism(); i++) {
            ForkJoinPool.commonPool().execute(never::acquireUninterruptibly);
        }
        Ticket ticket = client.acquireAsync("busy-pool").get();
        CompletableFuture<LostReason> lost = ticket.lost().toCompletableFuture();
        client.close();
        System.out.println(lost.get());
    }

    private static void fullHeap(TicketingClient client) throws Exception {
        AcquireOptions renewed = new AcquireOptions().withLease(TestServer.UNIT);
        // Renewals make the client allocate. On a busy machine, this short lease may end first.
        Ticket renewing = client.acquire("renewing", renewed);
        Ticket ticket = client.acquire("full-heap");
        CompletableFuture<LostReason> lost = ticket.lost().toCompletableFuture();
        CompletableFuture<Ticket> waiting = client.acquireAsync("full-heap");
        long fullMs = 2 * TestServer.UNIT.toMillis();
        Driver driver = ((ConnectedClient) client).driver();
        Field crash = Driver.class.getDeclaredField("crash");
        crash.setAccessible(true);
        Thread.sleep(lost.isDone() ? 0 : 1); // Links the calls while there is still memory.
        // On a busy machine, the client's threads may not run for a while.
        while (crash.get(driver) == null && !lost.isDone()) {
            fillHeap();
            Thread.sleep(fullMs);
        }
        ballast = null;
        lost.get();
        System.out.println("lost");
        Throwable cause = waiting.handle((_, error) -> error).get();
        while (cause.getCause() != null) { // Linking a lambda wraps the error.
            cause = cause.getCause();
        }
        System.out.println(cause.getClass().getSimpleName());
        Reference.reachabilityFence(renewing);
        client.acquire("renewing").release();
        System.out.println("acquired");
    }

    private static void fillHeap() {
        int slots = 1 << 14;
        while (slots > 0) {
            try {
                Object[] more = new Object[slots];
                more[0] = ballast;
                ballast = more;
            } catch (OutOfMemoryError _) {
                slots /= 8;
            }
        }
    }

    /** Makes a thread's first call while no direct buffer can be allocated. */
    private static void fullDirectMemory(TicketingClient client) throws Exception {
        Ticket ticket = client.acquire("full-direct-memory");
        List<ByteBuffer> buffers = new ArrayList<>();
        for (int bytes = 1 << 16; bytes > 0; ) {
            try {
                buffers.add(ByteBuffer.allocateDirect(bytes));
            } catch (OutOfMemoryError _) {
                bytes /= 256;
            }
        }
        FutureTask<Boolean> call = new FutureTask<>(() -> client.tryAcquire("other").isPresent());
        Driver.startThread("caller", call);
        System.out.println("acquired " + call.get() + ", lost " + ticket.lostReason().isPresent());
        Reference.reachabilityFence(buffers);
    }

    /** Prints the descriptors per client. Rounding hides those that the JVM opens meanwhile. */
    private static void descriptors(String url) throws Exception {
        int clients = 10;
        File open = new File("/dev/fd");
        int before = open.list().length;
        for (int i = 0; i < clients; i++) {
            TicketingClient.builder().url(url).build().pingAsync().get();
        }
        System.out.println(Math.round((open.list().length - before) / (double) clients));
    }

    /** Uses a ticket in a shutdown hook that outlasts the client's own. */
    private static void exitHook(TicketingClient client, String url) throws Exception {
        Field field = Driver.class.getDeclaredField("exitHook");
        field.setAccessible(true);
        Thread clients = (Thread) field.get(((ConnectedClient) client).driver());
        Ticket ticket = client.acquire("exit-hook");
        Callable<Void> work =
                () -> {
                    TestServer.eventually(
                            "the client's hook has ended",
                            () -> clients.getState() == Thread.State.TERMINATED);
                    try (TicketingClient other = TicketingClient.builder().url(url).build()) {
                        System.out.println("held " + other.inspect(ticket.key()).holderCount());
                        ticket.release();
                        System.out.println("held " + other.inspect(ticket.key()).holderCount());
                    }
                    return null;
                };
        Runtime.getRuntime().addShutdownHook(new Thread(new FutureTask<>(work)));
    }

    /** Exits with one ticket still in use, and one release queued behind a back-off. */
    private static void exit(int port) throws Exception {
        Relay relay = new Relay(null);
        relay.leadTo(port);
        SilentLogger log = new SilentLogger();
        TicketingClient client = relay.client().logger(log).build();
        Ticket used = client.acquire("exit-used");
        Ticket done = client.acquire("exit-done");
        relay.cut();
        TestServer.eventually("it backs off", () -> log.count("no server could be") >= 4);
        done.releaseAsync();
        System.out.println(used.key());
        relay.leadTo(port);
    }
}
