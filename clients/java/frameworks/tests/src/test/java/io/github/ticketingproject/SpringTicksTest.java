package io.github.ticketingproject;

import static org.assertj.core.api.Assertions.assertThat;

import io.github.ticketingproject.boot.TicketingAutoConfiguration;
import io.github.ticketingproject.shedlock.TicketingLockProvider;
import io.github.ticketingproject.testing.FakeClient;
import java.time.Duration;
import java.time.Instant;
import java.time.InstantSource;
import java.time.ZoneOffset;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.Executor;
import java.util.concurrent.ScheduledFuture;
import net.javacrumbs.shedlock.spring.annotation.EnableSchedulerLock;
import net.javacrumbs.shedlock.spring.annotation.SchedulerLock;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;
import org.springframework.beans.factory.annotation.Autowired;
import org.springframework.context.annotation.AnnotationConfigApplicationContext;
import org.springframework.scheduling.Trigger;
import org.springframework.scheduling.annotation.Async;
import org.springframework.scheduling.annotation.AsyncConfigurer;
import org.springframework.scheduling.annotation.EnableAsync;
import org.springframework.scheduling.annotation.EnableScheduling;
import org.springframework.scheduling.annotation.Scheduled;
import org.springframework.scheduling.concurrent.ThreadPoolTaskScheduler;
import org.springframework.scheduling.support.SimpleTriggerContext;

/** Tests that instances run each tick of a cron job once, with schedulers that the test drives. */
class SpringTicksTest {
    private static final String HOURLY = "0 0 * * * *";

    private final List<AnnotationConfigApplicationContext> contexts = new CopyOnWriteArrayList<>();
    private final Runs runs = new Runs(new CopyOnWriteArrayList<>());
    private TicketingClient client = new FakeClient();

    record Runs(List<String> keys) {}

    @EnableAsync
    @EnableScheduling
    @EnableSchedulerLock(defaultLockAtMostFor = "1m")
    static class Application implements AsyncConfigurer {
        @Override
        public Executor getAsyncExecutor() {
            return work -> CompletableFuture.runAsync(work, Thread::startVirtualThread).join();
        }
    }

    static class Report {
        @Autowired Runs runs;

        @Scheduled(cron = HOURLY)
        @SchedulerLock(name = "report")
        public void run() {
            runs.keys().add(TicketingLockProvider.currentTicket().key());
        }
    }

    @Async
    static class AsyncReport extends Report {}

    static class HeldReport extends Report {
        @Override
        @Scheduled(cron = HOURLY)
        @SchedulerLock(name = "report", lockAtLeastFor = "1m")
        public void run() {
            super.run();
        }
    }

    /** Java gives this class a bridge to the method that it inherits. */
    public static class PublicReport extends Report {}

    /** Spring gives this class a proxy of its interface. */
    static class RunnableReport extends Report implements Runnable {}

    static class NamedReport extends Report {
        public void run(String name) {
            runs.keys().add(name);
        }
    }

    static class Caller {
        @Autowired NamedReport report;

        @Scheduled(cron = HOURLY)
        public void run() {
            report.run("overload");
            report.run();
        }
    }

    /** An instance that has started at 00:30, and whose one task runs when the test says so. */
    @SuppressWarnings("serial")
    private final class Instance extends ThreadPoolTaskScheduler {
        private Instant now = at("00:30:00");
        private final SimpleTriggerContext history =
                new SimpleTriggerContext(((InstantSource) () -> now).withZone(ZoneOffset.UTC));
        private Runnable task;
        private Trigger trigger;
        private Instant due;

        Instance(Class<?> job) {
            this(job, "job");
        }

        Instance(Class<?> job, String name, Class<?>... others) {
            var context = new AnnotationConfigApplicationContext();
            contexts.add(context);
            context.getBeanFactory().registerSingleton("client", client);
            context.getBeanFactory().registerSingleton("runs", runs);
            context.getBeanFactory().registerSingleton("taskScheduler", this);
            context.register(Application.class, TicketingAutoConfiguration.class);
            context.registerBean(name, job);
            List.of(others).forEach(context::registerBean);
            context.refresh();
        }

        @Override
        public ScheduledFuture<?> schedule(Runnable task, Trigger trigger) {
            this.task = task;
            this.trigger = trigger;
            due = trigger.nextExecution(history);
            return null;
        }

        void fireAt(String time) {
            now = at(time);
            task.run();
            planNext();
        }

        void planNext() {
            history.update(due, now, now);
            due = trigger.nextExecution(history);
        }
    }

    private static Instant at(String time) {
        return Instant.parse("2030-01-01T" + time + "Z");
    }

    @AfterEach
    void stop() {
        contexts.forEach(AnnotationConfigApplicationContext::close);
    }

    @ParameterizedTest
    @ValueSource(
            classes = {Report.class, AsyncReport.class, PublicReport.class, RunnableReport.class})
    void anInstanceThatIsLateSkipsATickThatHasRun(Class<?> job) {
        Instance first = new Instance(job);
        Instance second = new Instance(job);
        first.fireAt("00:59:58"); // A timer drifts from the wall clock.
        second.fireAt("01:40:00");
        assertThat(runs.keys()).containsExactly("report");
        first.fireAt("02:00:00");
        first.fireAt("03:00:00");
        second.fireAt("03:10:00");
        assertThat(runs.keys()).hasSize(3);
        second.fireAt("05:10:00");
        first.fireAt("05:20:00");
        assertThat(runs.keys()).hasSize(4);
    }

    @Test
    void aSchedulerMayPlanTheNextTickBeforeItRunsTheTask() {
        Instance virtual = new Instance(Report.class);
        Instance other = new Instance(Report.class);
        virtual.now = at("01:00:00");
        virtual.planNext();
        virtual.task.run();
        other.fireAt("01:00:01");
        assertThat(runs.keys()).hasSize(1);
    }

    @Test
    void aTickThatFindsTheLockHeldIsLeftToOthersAndADirectCallHasNoTick() throws Exception {
        Instance first = new Instance(Report.class);
        Instance second = new Instance(Report.class);
        client.runWithTicket("report", _ -> first.fireAt("01:00:00"));
        assertThat(runs.keys()).isEmpty();
        second.fireAt("01:00:01");
        contexts.getLast().getBean(Report.class).run();
        assertThat(runs.keys()).hasSize(2);
    }

    @Test
    void aCallFromAScheduledMethodOfTheSameNameHasNoTick() {
        Instance first = new Instance(NamedReport.class, "job", Caller.class);
        Instance second = new Instance(NamedReport.class, "job", Caller.class);
        assertThat(first.task).hasToString(Caller.class.getName() + ".run");
        first.fireAt("01:00:00");
        second.fireAt("01:00:01");
        assertThat(runs.keys()).containsExactly("overload", "report", "overload", "report");
    }

    @Test
    void eachBeanOfAClassHasItsOwnTicks() {
        new Instance(Report.class, "europe").fireAt("01:00:00");
        new Instance(Report.class, "asia").fireAt("01:00:00");
        assertThat(runs.keys()).hasSize(2);
    }

    @Test
    void aJobRunsIfItsTicksKeyIsRefused() throws Exception {
        try (TestServer server = new TestServer();
                TicketingClient own = server.client().keyPrefix("p".repeat(100)).build();
                Warnings warnings = new Warnings("job.run")) {
            client = own;
            Instance instance = new Instance(Report.class);
            instance.fireAt("01:00:00");
            instance.fireAt("02:00:00");
            assertThat(runs.keys()).hasSize(2);
            assertThat(warnings.lines).singleElement().asString().contains("shorter name");
        }
    }

    @Test
    void aShutdownDoesNotWaitForAClaim() throws Exception {
        try (var provider = new TicketingLockProvider(client)) {
            provider.claim("tick", Duration.ofSeconds(5));
        }
        assertThat(client.inspect("tick").holderCount()).isOne();
    }

    @Test
    void aSkippedTickLeavesNoMinimumHold() throws Exception {
        client.acquire("report/job.run@2030-01-01T01:00:00Z");
        new Instance(HeldReport.class).fireAt("01:59:30");
        assertThat(runs.keys()).isEmpty();
        assertThat(client.inspect("report").holderCount()).isZero();
    }

    @Test
    void aTicksKeyIsReleasedSoonAfterTheNextTick() throws Exception {
        try (TestServer server = new TestServer();
                TicketingClient own = server.client().build()) {
            client = own;
            new Instance(Report.class).fireAt("01:59:59");
            server.expectEmpty();
            assertThat(runs.keys()).hasSize(1);
        }
    }

    @Test
    void aServerWithShortLeasesStillRunsEachTickOnce() throws Exception {
        try (TestServer server = new TestServer("--max-lease", "1m");
                TicketingClient own = server.client().build();
                Warnings warnings = new Warnings("--max-lease")) {
            client = own;
            Instance first = new Instance(Report.class);
            first.fireAt("01:00:00");
            first.fireAt("02:00:00");
            assertThat(warnings.lines).hasSize(1);
            new Instance(Report.class).fireAt("02:00:30");
            assertThat(runs.keys()).hasSize(2);
        }
    }
}
