package io.github.ticketingproject;

import static org.assertj.core.api.Assertions.assertThat;

import io.github.ticketingproject.boot.TicketingAutoConfiguration;
import io.github.ticketingproject.shedlock.TicketingLockProvider;
import io.github.ticketingproject.testing.FakeClient;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;
import kotlin.coroutines.Continuation;
import net.javacrumbs.shedlock.core.LockProvider;
import net.javacrumbs.shedlock.spring.annotation.EnableSchedulerLock;
import net.javacrumbs.shedlock.spring.annotation.LockProviderToUse;
import net.javacrumbs.shedlock.spring.annotation.SchedulerLock;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;
import org.springframework.boot.autoconfigure.AutoConfigurations;
import org.springframework.boot.test.context.runner.ApplicationContextRunner;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Configuration;
import org.springframework.scheduling.annotation.Async;
import org.springframework.transaction.PlatformTransactionManager;
import org.springframework.transaction.TransactionDefinition;
import org.springframework.transaction.TransactionStatus;
import org.springframework.transaction.annotation.EnableTransactionManagement;
import org.springframework.transaction.annotation.Transactional;
import org.springframework.transaction.support.SimpleTransactionStatus;
import reactor.core.publisher.Mono;

/** Tests that the work of a {@code @SchedulerLock} method ends before its lock does. */
class SpringJobsTest {
    private final ApplicationContextRunner runner =
            new ApplicationContextRunner()
                    .withConfiguration(AutoConfigurations.of(TicketingAutoConfiguration.class))
                    .withUserConfiguration(Transactions.class, Locks.class)
                    .withBean(TicketingClient.class, FakeClient::new);

    @EnableSchedulerLock(defaultLockAtMostFor = "1m")
    static class Locks {}

    @EnableTransactionManagement
    static class Transactions implements PlatformTransactionManager {
        String keyAtCommit;

        @Override
        public TransactionStatus getTransaction(TransactionDefinition definition) {
            return new SimpleTransactionStatus();
        }

        @Override
        public void commit(TransactionStatus status) {
            keyAtCommit = TicketingLockProvider.currentTicket().key();
        }

        @Override
        public void rollback(TransactionStatus status) {}
    }

    @Configuration
    static class Debit {
        @Bean
        LockProvider provider(TicketingClient client) {
            return new TicketingLockProvider(client);
        }

        @SchedulerLock(name = "debit")
        @Transactional
        public void run() {}
    }

    @Test
    void aJobCommitsUnderItsLock() {
        runner.withUserConfiguration(Debit.class)
                .run(context -> {
                    context.getBean(Debit.class).run();
                    assertThat(context.getBean(Transactions.class).keyAtCommit).isEqualTo("debit");
                });
    }

    static class Reactive {
        @SchedulerLock(name = "job")
        @LockProviderToUse("chosen")
        public Mono<Void> run() {
            return Mono.empty();
        }
    }

    static class Running {
        @SchedulerLock(name = "job")
        public CompletableFuture<Void> run() {
            return new CompletableFuture<>();
        }
    }

    /** Kotlin compiles a {@code suspend} function to such a method. */
    static class Suspending {
        @SchedulerLock(name = "job")
        public Object run(Continuation<Object> rest) {
            return null;
        }
    }

    @Async
    static class OnItsOwnThread extends Running {}

    @ParameterizedTest
    @ValueSource(classes = {Reactive.class, Running.class, Suspending.class})
    void aJobThatReturnsBeforeItsWorkStopsTheStartup(Class<?> job) {
        runner.withBean(job)
                .run(context ->
                        assertThat(context)
                                .getFailure()
                                .hasMessageStartingWith(
                                        job.getName() + ".run would work without its lock"));
    }

    @Test
    void anAsyncJobMayReturnAFuture() {
        runner.withBean(OnItsOwnThread.class).run(context -> assertThat(context).hasNotFailed());
    }

    @Test
    void onlyTheJobsOfOurProviderAreChecked() {
        LockProvider ours = new TicketingLockProvider(new FakeClient());
        LockProvider other = _ -> Optional.empty();
        var job = runner.withBean(Reactive.class);
        job.withBean(LockProvider.class, () -> other)
                .run(context -> assertThat(context).hasNotFailed());
        job.withBean("chosen", LockProvider.class, () -> other)
                .withBean("spare", LockProvider.class, () -> ours)
                .run(context -> assertThat(context).hasNotFailed());
        job.withBean("spare", LockProvider.class, () -> other)
                .withBean("chosen", LockProvider.class, () -> ours)
                .run(context -> assertThat(context).hasFailed());
    }
}
