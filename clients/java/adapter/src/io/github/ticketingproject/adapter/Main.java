package io.github.ticketingproject.adapter;

import io.github.ticketingproject.TicketingClient;
import io.github.ticketingproject.TicketingException;
import io.github.ticketingproject.wire.ConstantsGen;
import java.io.BufferedReader;
import java.io.IOException;
import java.io.InputStreamReader;
import java.io.PrintWriter;
import java.io.StringWriter;
import java.nio.channels.SocketChannel;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.CancellationException;
import java.util.concurrent.FutureTask;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.TimeoutException;
import java.util.concurrent.locks.LockSupport;
import java.util.stream.Stream;

/**
 * The conformance adapter for Java and Kotlin. It reads requests and writes responses, one per line
 * (see conformance/ADAPTER.md).
 */
public final class Main {
    private static final List<String> FEATURES =
            List.of(
                    "async",
                    "sync",
                    "detach",
                    "cancel",
                    "cancel_after",
                    "scope",
                    "async:scope_cancel",
                    "background",
                    "renewal",
                    "events",
                    "forget",
                    "slow_hook",
                    "tls",
                    "mtls",
                    "unix",
                    "ipv6",
                    "fractional",
                    "odd_text",
                    "contend");
    private static final Set<String> COMMON = Set.of("as", "client", "detach", "cancel_after_ms");
    private static final String LEASE = "lease_ms lease_ns auto_extend ";
    private static final String ACQUIRE = LEASE + "key keys wait_ms wait_ns try text limit shared ";

    /**
     * The fields that are specific to each harness command. Fields common to all commands are not
     * listed.
     */
    private static final Map<String, String> TAKES =
            Map.ofEntries(
                    Map.entry(
                            "open",
                            "api url secret client_id seed label name key_prefix lease_ms wait_ms"
                                    + " connect_for_ms reply_timeout_ms release_on_close event_delay_ms"
                                    + " lazy fingerprint tls_ca tls_cert tls_key tls_server_name"),
                    Map.entry("acquire", ACQUIRE),
                    Map.entry("scope", ACQUIRE + "hold_ms raise"),
                    Map.entry("contend", ACQUIRE + "times file"),
                    Map.entry("release", "ticket"),
                    Map.entry("extend", "ticket lease_ms lease_ns"),
                    Map.entry("hand_over", "ticket"),
                    Map.entry("adopt", LEASE + "reference"),
                    Map.entry("inspect", "key text"),
                    Map.entry("ping", ""),
                    Map.entry("close", ""),
                    Map.entry("wait_lost", "ticket timeout_ms"),
                    Map.entry("forget", "ticket keep"),
                    Map.entry("ticket", "ticket"),
                    Map.entry("events", ""));

    /** A harness command running on its own thread. */
    private record Running(FutureTask<Answer> task, Thread thread) {}

    private final Verbs verbs = new Verbs();
    private final Map<String, Running> named = new HashMap<>();
    private final List<Running> started = new ArrayList<>();
    private long socketsBefore = -1;

    private Main() {}

    /** Serves harness requests until end of input. */
    public static void main(String[] arguments) throws Exception {
        Main adapter = new Main();
        BufferedReader input =
                new BufferedReader(new InputStreamReader(System.in, StandardCharsets.US_ASCII));
        for (String line = input.readLine(); line != null; line = input.readLine()) {
            List<String> words = Arrays.asList(line.split(" "));
            Answer answer = adapter.answer(words.get(1), words.subList(2, words.size()));
            System.out.write(answer.line(words.get(0)).getBytes(StandardCharsets.US_ASCII));
            System.out.flush();
        }
        adapter.reset(2);
        Runtime.getRuntime().halt(0);
    }

    private Answer answer(String verb, List<String> words) throws InterruptedException {
        try {
            Fields fields = new Fields(words);
            Answer coded = Codec.answer(verb, fields);
            return coded != null ? coded : answer(verb, fields);
        } catch (RuntimeException | IOException e) {
            return failed(e);
        }
    }

    private Answer answer(String verb, Fields fields) throws InterruptedException, IOException {
        return switch (verb) {
            case "hello" ->
                    Answer.ok()
                            .with("protocol", 1)
                            .with("language", "java")
                            .with("client", "1.3.0")
                            .with("runtime", "java" + Runtime.version().feature())
                            .with("features", FEATURES)
                            .with("digest", ConstantsGen.SPEC_DIGEST);
            case "await" ->
                    await(named.get(fields.word("as", "")), fields.number("timeout_ms", 30_000));
            case "cancel" -> {
                named.get(fields.word("as", "")).thread.interrupt();
                yield Answer.ok();
            }
            case "warnings" -> StderrLogger.warnings();
            case "leak_check" -> leakCheck();
            case "reset" -> reset(5);
            default -> TAKES.containsKey(verb) ? run(verb, fields) : Answer.unsupported();
        };
    }

    private Answer run(String verb, Fields fields) throws InterruptedException, IOException {
        List<String> taken = new ArrayList<>(Arrays.asList(TAKES.get(verb).split(" ")));
        taken.addAll(COMMON);
        fields.allowOnly(Set.copyOf(taken));
        if (socketsBefore < 0) {
            SocketChannel.open().close(); // Java opens an internal socket on first use.
            socketsBefore = sockets();
        }
        FutureTask<Answer> task = new FutureTask<>(() -> runCommand(verb, fields));
        Running running = new Running(task, startDaemon("verb-" + verb, task));
        if (fields.has("cancel_after_ms")) {
            cancelAfter(running, fields.number("cancel_after_ms"));
        }
        if (!fields.flag("detach")) {
            return await(running, Long.MAX_VALUE);
        }
        started.add(running);
        named.put(fields.word("as", ""), running);
        while (!isWaiting(running.thread)) {
            Thread.onSpinWait(); // Calls start in the order of the requests.
        }
        return Answer.ok();
    }

    /**
     * Returns whether a thread is waiting or has finished. A thread that is only briefly blocked on
     * an internal lock does not count as waiting.
     */
    private static boolean isWaiting(Thread thread) {
        return switch (thread.getState()) {
            case WAITING ->
                    !String.valueOf(LockSupport.getBlocker(thread)).contains("ReentrantLock");
            case TIMED_WAITING, TERMINATED -> true;
            default -> false;
        };
    }

    private static Thread startDaemon(String name, Runnable body) {
        return Thread.ofPlatform().name(name).daemon().start(body);
    }

    private static void cancelAfter(Running running, long afterMs) {
        startDaemon(
                "verb-timer",
                () -> {
                    try {
                        running.task.get(afterMs, TimeUnit.MILLISECONDS);
                    } catch (TimeoutException _) {
                        running.thread.interrupt();
                    } catch (Exception e) {
                        throw new IllegalStateException(e);
                    }
                });
    }

    private Answer runCommand(String verb, Fields fields) {
        try {
            return verbs.run(verb, fields);
        } catch (TicketingException e) {
            return Answer.error(e);
        } catch (InterruptedException | CancellationException _) {
            return Answer.error("cancelled");
        } catch (Exception e) {
            return failed(e);
        }
    }

    private static Answer failed(Exception error) {
        StringWriter trace = new StringWriter();
        error.printStackTrace(new PrintWriter(trace));
        return Answer.fail(trace.toString().lines().limit(6).toList().toString());
    }

    private static Answer await(Running running, long timeoutMs) throws InterruptedException {
        try {
            return running.task.get(timeoutMs, TimeUnit.MILLISECONDS);
        } catch (TimeoutException _) {
            return Answer.error("pending");
        } catch (java.util.concurrent.ExecutionException e) {
            throw new IllegalStateException(e);
        }
    }

    private Answer reset(int seconds) throws InterruptedException {
        long deadlineNs = System.nanoTime() + TimeUnit.SECONDS.toNanos(seconds);
        List<Thread> ending = new ArrayList<>();
        for (TicketingClient client : verbs.forgetAll()) {
            ending.add(startDaemon("verb-close", client::close));
        }
        started.forEach(running -> ending.add(running.thread));
        started.clear();
        named.clear();
        for (Thread thread : ending) {
            if (!thread.join(Duration.ofNanos(deadlineNs - System.nanoTime()))) {
                return Answer.fail(thread.getName() + " did not end");
            }
        }
        StderrLogger.forgetWarnings();
        return Answer.ok();
    }

    private Answer leakCheck() throws InterruptedException, IOException {
        long deadlineNs = System.nanoTime() + TimeUnit.SECONDS.toNanos(2);
        while (true) {
            long sockets = socketsBefore < 0 ? 0 : Math.max(0, sockets() - socketsBefore);
            long threads = threads();
            if (threads + sockets == 0 || System.nanoTime() > deadlineNs) {
                return Answer.ok().with("threads", threads).with("sockets", sockets);
            }
            Thread.sleep(5);
        }
    }

    /**
     * Counts the threads that belong to clients. The adapter's own threads and those of the common
     * pool are excluded, because their number fluctuates.
     */
    private static long threads() {
        return Thread.getAllStackTraces().keySet().stream()
                .filter(thread -> thread.getName().startsWith("ticketing-"))
                .count();
    }

    private static long sockets() throws IOException {
        try (Stream<Path> descriptors = Files.list(Path.of("/proc/self/fd"))) {
            return descriptors.filter(Main::isSocket).count();
        }
    }

    private static boolean isSocket(Path descriptor) {
        try {
            return Files.readSymbolicLink(descriptor).toString().startsWith("socket:");
        } catch (IOException _) {
            return false; // It has just been closed.
        }
    }
}
