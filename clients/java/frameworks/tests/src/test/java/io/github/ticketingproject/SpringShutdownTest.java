package io.github.ticketingproject;

import static io.github.ticketingproject.TestServer.UNIT;
import static io.github.ticketingproject.TestServer.eventually;
import static org.assertj.core.api.Assertions.assertThat;

import io.github.ticketingproject.boot.TicketingAutoConfiguration;
import io.github.ticketingproject.integration.TicketingLockRegistry;
import java.time.Duration;
import java.time.Instant;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.Semaphore;
import net.javacrumbs.shedlock.core.LockConfiguration;
import net.javacrumbs.shedlock.core.LockProvider;
import org.junit.jupiter.api.AutoClose;
import org.junit.jupiter.api.Test;
import org.springframework.boot.autoconfigure.AutoConfigurations;
import org.springframework.boot.test.context.runner.ApplicationContextRunner;
import org.springframework.integration.leader.Context;
import org.springframework.integration.leader.DefaultCandidate;
import org.springframework.integration.support.leader.LockRegistryLeaderInitiator;
import org.springframework.scheduling.concurrent.ThreadPoolTaskScheduler;

class SpringShutdownTest {
    private static final Duration HOUR = Duration.ofHours(1);

    @AutoClose private final TestServer server = new TestServer();
    @AutoClose private final TicketingClient other = server.client().build();
    private final ApplicationContextRunner runner =
            new ApplicationContextRunner()
                    .withConfiguration(AutoConfigurations.of(TicketingAutoConfiguration.class))
                    .withPropertyValues("ticketing.url=" + server.url(), "ticketing.lease=1h");

    SpringShutdownTest() throws Exception {}

    private static LockConfiguration job(Duration atLeast) {
        return new LockConfiguration(Instant.now(), "job", HOUR, atLeast);
    }

    @Test
    void aTaskThatItsSchedulerWaitsForIsUnlocked() {
        var scheduler = new ThreadPoolTaskScheduler();
        scheduler.setWaitForTasksToCompleteOnShutdown(true);
        scheduler.setAwaitTerminationSeconds((int) TestServer.PATIENCE_S);
        runner.withBean(ThreadPoolTaskScheduler.class, () -> scheduler)
                .run(context -> {
                    LockProvider provider = context.getBean(LockProvider.class);
                    var pool = scheduler.getScheduledExecutor();
                    scheduler.submit(() -> {
                        var lock = provider.lock(job(Duration.ZERO)).orElseThrow();
                        eventually("the shutdown waits", pool::isShutdown);
                        lock.unlock();
                        return null;
                    });
                    eventually("it runs", () -> other.inspect("job").holderCount() == 1);
                    context.close();
                    assertThat(other.inspect("job").holderCount()).isZero();
                });
    }

    @Test
    void aShortMinimumHoldIsKeptAndThenReleased() {
        runner.withPropertyValues("ticketing.release-on-close=true")
                .run(context -> {
                    Duration hold = Duration.ofSeconds(2);
                    Instant earliest = Instant.now().plus(hold);
                    LockProvider provider = context.getBean(LockProvider.class);
                    provider.lock(job(hold)).orElseThrow().unlock();
                    context.close();
                    server.expectEmpty();
                    assertThat(Instant.now()).isAfter(earliest);
                    assertThat(server.leasesRunOut()).isZero();
                });
    }

    @Test
    void aLeaderThatIsSlowToStopGivesUpItsRole() {
        var leads = new CountDownLatch(1);
        var mayStop = new Semaphore(0);
        var candidate =
                new DefaultCandidate(null, "billing") {
                    @Override
                    public void onGranted(Context context) {
                        leads.countDown();
                        mayStop.acquireUninterruptibly();
                    }
                };
        runner.run(context -> {
            var registry = context.getBean(TicketingLockRegistry.class);
            var initiator = new LockRegistryLeaderInitiator(registry, candidate);
            initiator.setApplicationEventPublisher(_ -> {});
            initiator.start();
            leads.await();
            initiator.stop();
            Thread closing = Thread.ofPlatform().start(context::close);
            closing.join(Math.min(UNIT.toMillis(), 2_000));
            mayStop.release();
            closing.join();
            assertThat(other.inspect(candidate.getRole()).holderCount()).isZero();
        });
    }
}
