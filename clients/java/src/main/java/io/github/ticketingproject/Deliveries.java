package io.github.ticketingproject;

import io.github.ticketingproject.core.Call;
import io.github.ticketingproject.core.Failure;
import io.github.ticketingproject.core.HeldTicket;
import java.util.Queue;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.ConcurrentLinkedQueue;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.function.Consumer;

/**
 * Delivers results, losses and events in order, outside the driver's lock. No task runs the
 * program's code, so a task fails only if memory or threads run out.
 */
final class Deliveries {
    private final Queue<Runnable> tasks = new ConcurrentLinkedQueue<>();
    private final AtomicBoolean isDelivering = new AtomicBoolean();
    private final Consumer<Throwable> onFailure;

    /** The calls without an outcome. After a crash, the core's own tables may be incomplete. */
    private final Set<Call> pending = ConcurrentHashMap.newKeySet();

    Deliveries(Consumer<Throwable> onFailure) {
        this.onFailure = onFailure;
    }

    void expect(Call call) {
        pending.add(call);
    }

    void forget(Call call) {
        pending.remove(call);
    }

    void add(Runnable task) {
        tasks.add(task);
    }

    void add(Call call, HeldTicket ticket, Failure failure) {
        add(() -> {
            call.settled(ticket, failure);
            forget(call);
        });
    }

    /** Runs the queued tasks, unless another thread is doing so. A task that fails stays queued. */
    void deliver() {
        while (!tasks.isEmpty() && isDelivering.compareAndSet(false, true)) {
            try {
                for (Runnable next = tasks.peek(); next != null; next = tasks.peek()) {
                    next.run();
                    tasks.poll();
                }
            } catch (Throwable e) {
                onFailure.accept(e);
                return;
            } finally {
                isDelivering.set(false);
            }
        }
    }

    /** Fails the blocking calls that have no outcome. Unlike the others, they need no thread. */
    void failBlocking(Failure failure) {
        for (Call call : pending) {
            if (call instanceof BlockingCall) {
                call.settled(null, failure);
            }
        }
    }

    /** Queues a failure for every call so far. A call keeps the first outcome that it gets. */
    void queueFailures(Failure failure) {
        for (Call call : pending) {
            add(call, null, failure);
            forget(call);
        }
    }

    /** Fails every call that has no outcome. Returns false if that must be tried again. */
    boolean failAll(Failure failure) {
        failBlocking(failure);
        if (!tasks.isEmpty()) {
            return false;
        }
        for (Call call : pending) {
            call.settled(null, failure);
            forget(call);
        }
        return true;
    }
}
