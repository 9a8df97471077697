package io.github.ticketingproject;

import java.time.Duration;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.List;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;

/** One of the {@link Programs}. It counts to 10,000 under locks, on as many virtual threads. */
final class VirtualThreads {
    private VirtualThreads() {}

    static void run(String url) throws Exception {
        int[] counts = new int[100];
        ExecutorService executor = Executors.newVirtualThreadPerTaskExecutor();
        ClientBuilder builder = TicketingClient.builder().url(url);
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
        System.out.println(
                log.count("disconnected") == 0 ? Arrays.stream(counts).sum() : log.lines);
    }
}
