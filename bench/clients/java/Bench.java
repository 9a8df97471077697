import io.github.ticketingproject.AcquireOptions;
import io.github.ticketingproject.TicketingClient;
import io.lettuce.core.RedisClient;
import io.lettuce.core.SetArgs;
import io.lettuce.core.api.async.RedisAsyncCommands;
import io.lettuce.core.codec.StringCodec;
import io.lettuce.core.output.IntegerOutput;
import io.lettuce.core.protocol.CommandArgs;
import io.lettuce.core.protocol.ProtocolKeyword;
import java.lang.management.ManagementFactory;
import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.util.Arrays;
import java.util.Locale;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionStage;
import java.util.function.Function;
import java.util.function.Supplier;
import java.util.stream.LongStream;

/** Benchmarks the Java client against Lettuce. See ../README.md for arguments and output. */
public final class Bench {
    private static final int WARM_UP_ROUNDS = 36; // The JIT compiler shares a core with the callers.
    private static final Duration LEASE = Duration.ofMinutes(1);

    /** How long the caller computes before each call. The warm-up has no work, so that it makes enough calls. */
    private static long workNs;

    private enum Unlock implements ProtocolKeyword {
        DELEX,
        DELIFEQ;

        private final byte[] bytes = name().getBytes(StandardCharsets.US_ASCII);

        @Override
        public byte[] getBytes() {
            return bytes;
        }
    }

    /** One caller's acquire/release loop, and the latency of each pair in nanoseconds. */
    private record Caller(
            String key,
            Function<String, CompletionStage<?>> pair,
            LongStream.Builder times,
            CompletableFuture<?> over) {
        void call(long beganNs, long untilNs) {
            pair.apply(key)
                    .whenComplete(
                            (_, failure) -> {
                                long endedNs = System.nanoTime();
                                times.add(endedNs - beganNs);
                                if (failure != null) {
                                    over.completeExceptionally(failure);
                                } else if (endedNs < untilNs) {
                                    call(endedNs, untilNs);
                                } else {
                                    over.complete(null);
                                }
                            });
        }
    }

    /** Runs every caller's loop for the given duration, and optionally prints a one-line summary. */
    private static void measure(
            String side, Function<String, CompletionStage<?>> pair, int count, double seconds, boolean isPrinted) {
        long startNs = System.nanoTime();
        long startCpuNs = cpuNs();
        Caller[] callers = new Caller[count];
        for (int i = 0; i < count; i++) {
            callers[i] = new Caller("orders/" + i, pair, LongStream.builder(), new CompletableFuture<>());
            callers[i].call(System.nanoTime(), startNs + (long) (seconds * 1e9));
        }
        CompletableFuture.allOf(Arrays.stream(callers).map(Caller::over).toArray(CompletableFuture[]::new))
                .join();
        double elapsed = (System.nanoTime() - startNs) / 1e9;
        double cpuUs = (cpuNs() - startCpuNs) / 1e3;
        long[] times = Arrays.stream(callers).flatMapToLong(each -> each.times.build()).sorted().toArray();
        int pairs = times.length;
        if (isPrinted) {
            System.out.printf(
                    Locale.ROOT,
                    "%s %.0f %.2f %.1f %.1f%n",
                    side,
                    pairs / elapsed,
                    cpuUs / pairs,
                    times[pairs / 2] / 1e3,
                    times[(int) (pairs * 0.99)] / 1e3);
        }
    }

    /** Makes a call. A caller that works does so on its own thread, and waits there for the result. */
    private static <T> CompletionStage<T> afterWork(Supplier<CompletionStage<T>> call) {
        if (workNs == 0) {
            return call.get();
        }
        for (long beganNs = System.nanoTime(); System.nanoTime() - beganNs < workNs; ) {
            Thread.onSpinWait();
        }
        return CompletableFuture.completedFuture(call.get().toCompletableFuture().join());
    }

    private static long cpuNs() {
        return ((com.sun.management.OperatingSystemMXBean) ManagementFactory.getOperatingSystemMXBean())
                .getProcessCpuTime();
    }

    private static CompletionStage<?> lockInRedis(
            RedisAsyncCommands<String, String> redis, Unlock unlock, String key) {
        return afterWork(() -> redis.set(key, key, SetArgs.Builder.nx().px(LEASE.toMillis())))
                .thenCompose(
                        answer -> {
                            check("OK".equals(answer), key + " was not free");
                            var words = new CommandArgs<>(StringCodec.UTF8).addKey(key);
                            if (unlock == Unlock.DELEX) {
                                words.add("IFEQ");
                            }
                            var output = new IntegerOutput<>(StringCodec.UTF8);
                            return afterWork(() -> redis.dispatch(unlock, output, words.addValue(key)));
                        })
                .thenAccept(deleted -> check(deleted == 1, key + " was not deleted"));
    }

    private static void check(boolean isRight, String text) {
        if (!isRight) {
            throw new IllegalStateException(text);
        }
    }

    public static void main(String[] arguments) throws Exception {
        int rounds = Integer.parseInt(arguments[2]);
        double seconds = Double.parseDouble(arguments[3]);
        int callers = Integer.parseInt(arguments[4]);
        Unlock unlock = Unlock.valueOf(arguments[5]);
        AcquireOptions options = new AcquireOptions().withLease(LEASE);
        RedisClient peer = RedisClient.create("redis://127.0.0.1:" + arguments[1]);
        try (TicketingClient client = TicketingClient.builder().url(arguments[0]).build()) {
            RedisAsyncCommands<String, String> redis = peer.connect().async();
            for (int round = 1 - WARM_UP_ROUNDS; round <= rounds; round++) {
                workNs = round > 0 ? (long) (Double.parseDouble(arguments[6]) * 1e9) : 0;
                measure(
                        "ticketing",
                        key ->
                                afterWork(() -> client.acquireAsync(key, options))
                                        .thenCompose(ticket -> afterWork(ticket::releaseAsync)),
                        callers,
                        seconds,
                        round > 0);
                measure("lettuce", key -> lockInRedis(redis, unlock, key), callers, seconds, round > 0);
            }
        } finally {
            peer.shutdown();
        }
    }
}
