package io.github.ticketingproject;

import java.util.Queue;
import java.util.concurrent.ConcurrentLinkedQueue;
import java.util.concurrent.Executor;
import java.util.concurrent.SynchronousQueue;
import java.util.concurrent.ThreadPoolExecutor;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.concurrent.atomic.AtomicReferenceArray;
import java.util.function.BooleanSupplier;

/**
 * Completes the client's futures. The common pool won't do, because the program's own work can
 * occupy all of its threads.
 *
 * <p>This executor reuses each thread for many tasks. Whenever tasks are queued, it starts or wakes
 * one additional thread, so a task that blocks doesn't hold up the others.
 *
 * <p>Idle threads stand in for the reader thread. A stand-in stops reading to run the tasks that
 * its reading has produced, so a reply reaches its callback without a hand-off.
 */
final class DefaultExecutor implements Executor {
    /** Reads the connection until a read has produced work, at the latest. It must not throw. */
    @FunctionalInterface
    interface StandIn {
        void read(int seat, BooleanSupplier hasWork);
    }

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
    private final AtomicReferenceArray<Thread> seats =
            new AtomicReferenceArray<>(ChannelStream.SEATS);
    private final BooleanSupplier hasTask = () -> !tasks.isEmpty();
    private final StandIn standIn;

    DefaultExecutor(StandIn standIn) {
        this.standIn = standIn;
    }

    @Override
    public void execute(Runnable task) {
        tasks.add(task);
        for (int seat = 0; seat < seats.length(); seat++) {
            if (seats.get(seat) == Thread.currentThread()) {
                return;
            }
        }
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
        while (runNextTask()) {
            Thread.interrupted(); // An interrupt of one task must not reach the next.
        }
    }

    /** This is a method of its own, so that a stand-in keeps no finished task's ticket alive. */
    private boolean runNextTask() {
        Runnable task = nextTask();
        if (task == null) {
            return false;
        }
        try {
            callThread();
        } catch (OutOfMemoryError e) {
            // There is no further thread, so this one runs the remaining tasks too.
        }
        task.run();
        return true;
    }

    private Runnable nextTask() {
        Runnable task = tasks.poll();
        for (int seat = 0; task == null && seat < seats.length(); seat++) {
            if (seats.compareAndSet(seat, null, Thread.currentThread())) {
                try {
                    standIn.read(seat, hasTask);
                } finally {
                    seats.set(seat, null);
                }
                return tasks.poll();
            }
        }
        return task;
    }
}
