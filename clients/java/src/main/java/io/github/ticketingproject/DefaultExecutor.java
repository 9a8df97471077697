package io.github.ticketingproject;

import java.util.Queue;
import java.util.concurrent.ConcurrentLinkedQueue;
import java.util.concurrent.Executor;
import java.util.concurrent.SynchronousQueue;
import java.util.concurrent.ThreadPoolExecutor;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicBoolean;

/**
 * Completes the client's futures. The common pool won't do, because the program's own work can
 * occupy all of its threads.
 *
 * <p>This executor reuses each thread for many tasks. Whenever tasks are queued, it starts or wakes
 * one additional thread, so a task that blocks doesn't hold up the others.
 */
final class DefaultExecutor implements Executor {
    private static final long IDLE_MS = 100;

    private final Queue<Runnable> tasks = new ConcurrentLinkedQueue<>();
    private final AtomicBoolean isThreadComing = new AtomicBoolean();
    private final Executor threads =
            new ThreadPoolExecutor(
                    0,
                    Integer.MAX_VALUE,
                    IDLE_MS,
                    TimeUnit.MILLISECONDS,
                    new SynchronousQueue<>(),
                    body -> Driver.newThread("ticketing-future", body));

    @Override
    public void execute(Runnable task) {
        tasks.add(task);
        callThread();
    }

    private void callThread() {
        if (!tasks.isEmpty() && isThreadComing.compareAndSet(false, true)) {
            try {
                threads.execute(this::work);
            } catch (OutOfMemoryError e) {
                isThreadComing.set(false); // No thread could be started. The next task tries again.
                throw e;
            }
        }
    }

    private void work() {
        isThreadComing.set(false);
        for (Runnable task = tasks.poll(); task != null; task = tasks.poll()) {
            try {
                callThread();
            } catch (OutOfMemoryError _) {
                // There is no further thread, so this one runs the remaining tasks too.
            }
            task.run();
            Thread.interrupted(); // An interrupt of one task must not reach the next.
        }
    }
}
