package io.github.ticketingproject.boot;

import java.time.Clock;
import java.time.Duration;
import java.time.Instant;
import java.util.concurrent.ScheduledFuture;
import org.springframework.scheduling.SchedulingAwareRunnable;
import org.springframework.scheduling.TaskScheduler;
import org.springframework.scheduling.Trigger;
import org.springframework.scheduling.TriggerContext;
import org.springframework.scheduling.support.CronTrigger;

/** Passes tasks on to the application's scheduler, and gives each cron task its {@link Tick}. */
record TickScheduler(TaskScheduler scheduler) implements TaskScheduler {
    /** A cron task that remembers the times which its trigger has given to the scheduler. */
    private static final class CronJob implements SchedulingAwareRunnable, Trigger {
        private final SchedulingAwareRunnable task;
        private final CronTrigger cron;
        private Tick previous;
        private Tick next;

        CronJob(SchedulingAwareRunnable task, CronTrigger cron) {
            this.task = task;
            this.cron = cron;
        }

        @Override
        public synchronized Instant nextExecution(TriggerContext context) {
            Instant time = cron.nextExecution(context);
            if (time != null) {
                Tick tick = new Tick(task.toString(), cron, context.getClock(), time);
                previous = next == null ? tick : next;
                next = tick;
            }
            return time;
        }

        /** With virtual threads, the scheduler may plan the next tick before this one starts. */
        private synchronized Tick nearest() {
            return next == null || next.distance().compareTo(previous.distance()) < 0
                    ? next
                    : previous;
        }

        @Override
        public void run() {
            ScopedValue.where(Tick.CURRENT, nearest()).run(task);
        }

        @Override
        public String getQualifier() {
            return task.getQualifier();
        }

        @Override
        public String toString() {
            return task.toString();
        }
    }

    @Override
    public ScheduledFuture<?> schedule(Runnable task, Trigger trigger) {
        if (task instanceof SchedulingAwareRunnable known && trigger instanceof CronTrigger cron) {
            CronJob job = new CronJob(known, cron);
            return scheduler.schedule(job, job);
        }
        return scheduler.schedule(task, trigger);
    }

    @Override
    public Clock getClock() {
        return scheduler.getClock();
    }

    @Override
    public ScheduledFuture<?> schedule(Runnable task, Instant start) {
        return scheduler.schedule(task, start);
    }

    @Override
    public ScheduledFuture<?> scheduleAtFixedRate(Runnable task, Instant start, Duration period) {
        return scheduler.scheduleAtFixedRate(task, start, period);
    }

    @Override
    public ScheduledFuture<?> scheduleAtFixedRate(Runnable task, Duration period) {
        return scheduler.scheduleAtFixedRate(task, period);
    }

    @Override
    public ScheduledFuture<?> scheduleWithFixedDelay(Runnable task, Instant start, Duration delay) {
        return scheduler.scheduleWithFixedDelay(task, start, delay);
    }

    @Override
    public ScheduledFuture<?> scheduleWithFixedDelay(Runnable task, Duration delay) {
        return scheduler.scheduleWithFixedDelay(task, delay);
    }
}
