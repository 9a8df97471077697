package io.github.ticketingproject.boot;

import java.lang.reflect.Method;
import java.time.Clock;
import java.time.Duration;
import java.time.Instant;
import org.springframework.scheduling.Trigger;
import org.springframework.scheduling.support.SimpleTriggerContext;

/**
 * A time at which a cron task is due.
 *
 * @param task the task's description, which is the full name of its method
 */
record Tick(String task, Trigger cron, Clock clock, Instant time) {
    /** The tick that the scheduler is running on this thread. */
    static final ScopedValue<Tick> CURRENT = ScopedValue.newInstance();

    boolean belongsTo(Method method) {
        return task.equals(method.getDeclaringClass().getName() + "." + method.getName());
    }

    /** Returns the latest tick that is due. Spring drops those that pass while a task is late. */
    Tick latest() {
        Instant now = clock.instant();
        Instant latest = time;
        for (Instant next = after(time); next != null && !next.isAfter(now); next = after(next)) {
            latest = next;
        }
        return new Tick(task, cron, clock, latest);
    }

    /** Returns the time until the next tick. */
    Duration left() {
        Instant next = after(time);
        return next == null ? Duration.ZERO : Duration.between(clock.instant(), next);
    }

    Duration distance() {
        return Duration.between(time, clock.instant()).abs();
    }

    private Instant after(Instant tick) {
        SimpleTriggerContext context = new SimpleTriggerContext(clock);
        context.update(tick, tick, tick);
        return cron.nextExecution(context);
    }
}
