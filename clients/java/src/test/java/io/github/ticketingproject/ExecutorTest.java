package io.github.ticketingproject;

import static org.junit.jupiter.api.Assertions.assertTrue;

import java.util.concurrent.CountDownLatch;
import java.util.concurrent.Executor;
import java.util.concurrent.Phaser;
import java.util.concurrent.RejectedExecutionException;
import java.util.concurrent.TimeUnit;
import org.junit.jupiter.api.Test;

/** Tests that a misbehaving executor does not break the client or affect unrelated tickets. */
class ExecutorTest {
    private static final AcquireOptions BRIEF =
            new AcquireOptions().withLease(TestServer.UNIT.multipliedBy(3)).withAutoExtend(false);

    @Test
    void tasksThatBlockHoldUpNoOthers() throws Exception {
        int tasks = 20;
        Executor executor = new DefaultExecutor();
        Phaser allStarted = new Phaser(tasks);
        CountDownLatch ended = new CountDownLatch(tasks);
        for (int i = 0; i < tasks; i++) {
            executor.execute(() -> {
                allStarted.arriveAndAwaitAdvance();
                ended.countDown();
            });
        }
        assertTrue(ended.await(TestServer.PATIENCE_S, TimeUnit.SECONDS));
    }

    /**
     * Tests that tasks still run if the executor rejects them. They must not run on the client's
     * own threads, because a callback that waited for the client would then deadlock.
     */
    @Test
    void rejectedTasksRunOnOtherThreads() throws Exception {
        ClientBuilder builder = TestServer.shared().client();
        builder.executor(_ -> {
            throw new RejectedExecutionException();
        });
        try (TicketingClient client = builder.build()) {
            client.acquireAsync("rejected")
                    .thenAccept(Ticket::release)
                    .get(TestServer.PATIENCE_S, TimeUnit.SECONDS);
            Ticket ticket = client.acquire("rejected", BRIEF);
            ticket.lost().toCompletableFuture().get(TestServer.PATIENCE_S, TimeUnit.SECONDS);
        }
    }

    /**
     * Tests that a same-thread executor does not cause a deadlock when a callback waits for a
     * server reply.
     */
    @Test
    void anExecutorWithoutThreadsBlocksNothing() throws Exception {
        ClientBuilder builder = TestServer.shared().client().executor(Runnable::run);
        try (TicketingClient client = builder.build()) {
            client.acquireAsync("here")
                    .thenAccept(Ticket::release)
                    .get(TestServer.PATIENCE_S, TimeUnit.SECONDS);
        }
    }

    @Test
    void tasksOfAFailingExecutorRunOnOtherThreads() throws Exception {
        ClientBuilder builder = TestServer.shared().client();
        builder.executor(_ -> {
            throw new AssertionError("the executor fails");
        });
        try (TicketingClient client = builder.build()) {
            client.pingAsync().get(TestServer.PATIENCE_S, TimeUnit.SECONDS);
            client.pingAsync().get(TestServer.PATIENCE_S, TimeUnit.SECONDS);
        }
    }

    @Test
    void theTicketOfADroppedTaskIsNotRenewed() throws Exception {
        SilentLogger log = new SilentLogger();
        ClientBuilder builder = TestServer.shared().client().logger(log);
        try (TicketingClient client = builder.executor(_ -> {}).build()) {
            client.acquireAsync("dropped");
            TestServer.eventually(
                    "the ticket is missed",
                    () -> {
                        System.gc();
                        return log.count("was dropped") == 1;
                    });
        }
    }
}
