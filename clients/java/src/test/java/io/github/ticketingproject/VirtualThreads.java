package io.github.ticketingproject;

import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;

/**
 * A test program that starts 10,000 virtual threads. {@link StressTest} runs it in a JVM with one
 * carrier thread.
 */
final class VirtualThreads {
    private VirtualThreads() {}

    public static void main(String[] arguments) throws Exception {
        int[] counts = new int[100];
        ExecutorService executor = Executors.newVirtualThreadPerTaskExecutor();
        ClientBuilder builder = TicketingClient.builder().url(arguments[0]);
        SilentLogger log = new SilentLogger();
        try (TicketingClient client = builder.logger(log).build()) {
            Ticket watched = client.acquire("virtual-watched");
            Future<?> watching = executor.submit(() -> watched.awaitLoss(Duration.ofDays(1)));
            Ticket first = client.acquire("virtual-interrupted");
            executor.submit(
                            () -> {
                                Thread.currentThread().interrupt();
                                first.release();
                            })
                    .get();
            List<Future<?>> running = new ArrayList<>();
            for (int at = 0; at < 10_000; at++) {
                int key = at % counts.length;
                running.add(
                        executor.submit(() -> {
                            try (Ticket ticket = client.acquire("virtual-" + key)) {
                                counts[key] += ticket.keys().size();
                            }
                            return null;
                        }));
            }
            for (Future<?> one : running) {
                one.get();
            }
            watched.release();
            watching.get();
        }
        int sum = 0;
        for (int count : counts) {
            sum += count;
        }
        System.out.println(log.count("disconnected") == 0 ? sum : log.lines);
        System.exit(0);
    }
}
