package io.github.ticketingproject;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.util.Arrays;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.TimeUnit;
import org.junit.jupiter.api.Test;

/** Tests the client's internal threads, and callers on virtual threads. */
class ThreadsTest {
    @Test
    void threadsInheritNothingFromTheCaller() throws Exception {
        InheritableThreadLocal<String> local = new InheritableThreadLocal<>();
        CompletableFuture<Object[]> seen = new CompletableFuture<>();
        Thread caller = Thread.currentThread();
        ClassLoader before = caller.getContextClassLoader();
        local.set("of the caller");
        caller.setContextClassLoader(ClassLoader.getPlatformClassLoader());
        try {
            Driver.startThread(
                    "test",
                    () ->
                            seen.complete(
                                    new Object[] {
                                        local.get(), Thread.currentThread().getContextClassLoader()
                                    }));
        } finally {
            caller.setContextClassLoader(before);
        }
        Object[] expected = {null, Driver.class.getClassLoader()};
        assertEquals(
                Arrays.asList(expected),
                Arrays.asList(seen.get(TestServer.PATIENCE_S, TimeUnit.SECONDS)));
    }

    @Test
    void aHookGetsTheNextEventAfterAnError() throws Exception {
        CountDownLatch events = new CountDownLatch(2);
        EventHook hook =
                new EventHook(
                        _ -> {
                            events.countDown();
                            throw new AssertionError("the hook fails");
                        },
                        new Log(new SilentLogger()));
        hook.offer(new Event.Connected("first"));
        hook.offer(new Event.Connected("second"));
        assertTrue(events.await(TestServer.PATIENCE_S, TimeUnit.SECONDS));
        hook.end();
    }

    /** The threads share one carrier, so a waiting call that pinned it would stall them all. */
    @Test
    void tenThousandVirtualThreadsDoNotPinTheirCarrier() throws Exception {
        String printed =
                Programs.run(
                        "virtual-threads",
                        TestServer.shared().url(),
                        "-Djdk.virtualThreadScheduler.parallelism=1",
                        "-Djdk.virtualThreadScheduler.maxPoolSize=1");
        assertEquals("10000", printed);
    }
}
