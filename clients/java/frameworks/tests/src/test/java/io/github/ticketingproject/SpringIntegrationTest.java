package io.github.ticketingproject;

import static io.github.ticketingproject.TestServer.UNIT;
import static io.github.ticketingproject.TestServer.eventually;
import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatThrownBy;

import io.github.ticketingproject.TicketingException.Kind;
import io.github.ticketingproject.integration.TicketingLock;
import io.github.ticketingproject.integration.TicketingLockRegistry;
import io.github.ticketingproject.testing.FakeClient;
import java.lang.reflect.InvocationHandler;
import java.lang.reflect.Proxy;
import java.net.InetAddress;
import java.net.ServerSocket;
import java.time.Duration;
import java.util.ConcurrentModificationException;
import java.util.List;
import java.util.UUID;
import java.util.concurrent.Callable;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.FutureTask;
import java.util.concurrent.TimeUnit;
import org.assertj.core.api.ThrowableAssert.ThrowingCallable;
import org.junit.jupiter.api.AutoClose;
import org.junit.jupiter.api.Test;
import org.springframework.dao.CannotAcquireLockException;
import org.springframework.integration.leader.DefaultCandidate;
import org.springframework.integration.support.leader.LockRegistryLeaderInitiator;
import org.springframework.scheduling.concurrent.ThreadPoolTaskScheduler;

class SpringIntegrationTest {
    private static final Duration HOUR = Duration.ofHours(1);
    private static final Duration BRIEF = UNIT.multipliedBy(2);

    private final String name = UUID.randomUUID().toString();
    @AutoClose private final TicketingClient client = TestServer.shared().client().build();
    @AutoClose private final TicketingClient other = TestServer.shared().client().build();
    private final TicketingLockRegistry registry = new TicketingLockRegistry(client);
    private final TicketingLock lock = registry.obtain(name);

    SpringIntegrationTest() throws Exception {}

    private static <T> FutureTask<T> elsewhere(Callable<T> body) {
        FutureTask<T> task = new FutureTask<>(body);
        new Thread(task).start();
        return task;
    }

    private Void lockAndUnlock() throws InterruptedException {
        return registry.executeLocked(name, () -> null);
    }

    @Test
    void aLockIsReentrantForItsThreadOnly() throws Exception {
        lock.lock();
        assertThat(registry.obtain(name).tryLock()).isTrue();
        assertThat(elsewhere(lock::tryLock).get()).isFalse();
        assertThat(elsewhere(() -> lock.tryLock(10, TimeUnit.MILLISECONDS)).get()).isFalse();
        assertThat(elsewhere(() -> lock.tryLock(-1, TimeUnit.DAYS)).get()).isFalse();
        assertThat(new TicketingLockRegistry(client).obtain(name).tryLock()).isFalse();
        assertThatThrownBy(elsewhere(lock::ticket)::get)
                .hasCauseInstanceOf(IllegalMonitorStateException.class);
        lock.unlock();
        assertThat(other.inspect(name).holders().getFirst().token())
                .isEqualTo(lock.ticket().token());
        lock.unlock();
        assertThat(other.inspect(name).holderCount()).isZero();
        assertThatThrownBy(lock::unlock).isInstanceOf(IllegalMonitorStateException.class);
    }

    @Test
    void anInterruptEndsOnlyAnInterruptibleWait() throws Exception {
        Thread.currentThread().interrupt();
        lock.lock();
        assertThatThrownBy(lock::lockInterruptibly).isInstanceOf(InterruptedException.class);
        FutureTask<Void> waiter = elsewhere(this::lockAndUnlock);
        eventually("it waits", () -> other.inspect(name).waiterCount() == 1);
        waiter.cancel(true);
        eventually("it has left", () -> other.inspect(name).waiterCount() == 0);
        lock.unlock();
        assertThat(lock.tryLock(Long.MAX_VALUE, TimeUnit.DAYS)).isTrue();
        lock.unlock();
    }

    @Test
    void anExpiredLockBlocksNobodyAndIsReported() throws Exception {
        lock.lock(BRIEF);
        elsewhere(this::lockAndUnlock).get();
        assertThatThrownBy(lock::tryLock).isInstanceOf(CannotAcquireLockException.class);
        assertThatThrownBy(() -> registry.renewLock(name))
                .isInstanceOf(IllegalStateException.class);
        assertThatThrownBy(lock::unlock).isInstanceOf(ConcurrentModificationException.class);
        lockAndUnlock();
    }

    @Test
    void theClientRenewsALockWithoutATimeToLiveOrWithAScheduler() throws Exception {
        TicketingLock plain = new TicketingLockRegistry(client, BRIEF).obtain(name + "/plain");
        plain.lock();
        registry.setRenewalTaskScheduler(new ThreadPoolTaskScheduler());
        lock.lock(BRIEF);
        assertThat(other.tryAcquire(name, BRIEF.plus(UNIT))).isEmpty();
        plain.unlock();
        lock.unlock();
    }

    @Test
    void onlyTheHolderRenews() throws Exception {
        assertThatThrownBy(() -> registry.renewLock(name))
                .isInstanceOf(IllegalMonitorStateException.class);
        assertThat(lock.tryLock(Duration.ZERO, Duration.ofMinutes(10))).isTrue();
        registry.renewLock(name);
        registry.renewLock(name, HOUR);
        assertThat(lock.ticket().remaining()).isGreaterThan(Duration.ofMinutes(30));
        lock.unlock();
    }

    @Test
    void expiringUnusedLockObjectsKeepsTheKeyHeld() {
        lock.lock();
        registry.expireUnusedOlderThan(HOUR.toMillis());
        assertThat(registry.obtain(name)).isSameAs(lock);
        registry.expireUnusedOlderThan(0);
        assertThat(registry.obtain(name)).isNotSameAs(lock);
        registry.obtain(name).unlock();
    }

    @Test
    void anyStringIsAValidLockName() {
        for (String odd : List.of("", "é".repeat(100))) {
            registry.obtain(odd).lock();
            assertThat(new TicketingLockRegistry(other).obtain(odd).tryLock()).isFalse();
            registry.obtain(odd).unlock();
        }
        assertThatThrownBy(() -> registry.obtain(new Object()))
                .isInstanceOf(IllegalArgumentException.class);
    }

    @Test
    void everyWayToLockFailsWithoutAServer() throws Exception {
        try (TestServer paused = new TestServer("--restart-grace", "1h");
                TicketingClient patient = paused.client().build();
                TicketingClient hasty = paused.client().replyTimeout(UNIT).buildLazy()) {
            TicketingLock early = new TicketingLockRegistry(patient).obtain(name);
            assertThatThrownBy(() -> early.tryLock(10, TimeUnit.MILLISECONDS))
                    .isInstanceOf(CannotAcquireLockException.class)
                    .hasMessageContaining("grants nothing");
            paused.kill();
            TicketingLock away = new TicketingLockRegistry(hasty).obtain(name);
            for (ThrowingCallable way :
                    List.<ThrowingCallable>of(
                            away::lock,
                            away::tryLock,
                            () -> away.tryLock(10, TimeUnit.MILLISECONDS))) {
                assertThatThrownBy(way).isInstanceOf(CannotAcquireLockException.class);
            }
        }
    }

    @Test
    void aTryDoesNotWaitForTheReplyTimeout() throws Exception {
        try (TestServer server = new TestServer();
                TicketingClient patient = server.client().replyTimeout(HOUR).build();
                ServerSocket silent = new ServerSocket(0, 50, InetAddress.getLoopbackAddress());
                TicketingClient ignored =
                        server.client()
                                .replyTimeout(HOUR)
                                .url("ticketing://127.0.0.1:" + silent.getLocalPort())
                                .buildLazy()) {
            TicketingLock down = new TicketingLockRegistry(patient).obtain(name);
            TicketingLock hung = new TicketingLockRegistry(ignored).obtain(name);
            Callable<Boolean> again =
                    () -> {
                        try {
                            down.lock(HOUR);
                        } finally {
                            server.kill();
                        }
                        return down.tryLock(Duration.ofMillis(200), HOUR);
                    };
            for (Callable<Boolean> way :
                    List.<Callable<Boolean>>of(
                            again,
                            down::tryLock,
                            () -> down.tryLock(200, TimeUnit.MILLISECONDS),
                            () -> hung.tryLock(200, TimeUnit.MILLISECONDS))) {
                assertThat(elsewhere(way))
                        .failsWithin(TestServer.PATIENCE_S, TimeUnit.SECONDS)
                        .withThrowableThat()
                        .withCauseInstanceOf(CannotAcquireLockException.class);
            }
        }
    }

    @Test
    void aRegistryWithoutAKeyPrefixWarnsOnceAndKeepsItsKeys() throws Exception {
        String role = UUID.randomUUID().toString();
        try (Warnings warnings = new Warnings(role);
                TicketingClient prefixed = TestServer.shared().client().keyPrefix("a/").build()) {
            new TicketingLockRegistry(prefixed).obtain(role).lock();
            assertThat(warnings.lines).isEmpty();
            var shared = new TicketingLockRegistry(client);
            shared.obtain(role);
            shared.obtain(role).lock();
            assertThat(warnings.lines).singleElement().asString().contains("key-prefix");
            assertThat(other.inspect(role).holderCount()).isOne();
        }
    }

    @Test
    void theDefaultRoleNeedsAKeyPrefix() throws Exception {
        assertThatThrownBy(new LockRegistryLeaderInitiator(registry)::start)
                .hasMessageContaining("one leader between them");
        try (TicketingClient prefixed = TestServer.shared().client().keyPrefix("a/").build()) {
            for (TicketingClient own : List.of(prefixed, new FakeClient())) {
                assertThat(new TicketingLockRegistry(own).obtain("leader").tryLock()).isTrue();
            }
        }
    }

    @Test
    void aRefusedInspectionIsNoConflict() throws Exception {
        var refusal = new TicketingException(Kind.INVALID_ARGUMENT, "upgrade_pending");
        InvocationHandler refusing =
                (_, method, arguments) ->
                        method.getName().equals("inspectAsync")
                                ? CompletableFuture.failedFuture(refusal)
                                : method.invoke(client, arguments);
        Class<?>[] types = {TicketingClient.class};
        Object proxy = Proxy.newProxyInstance(getClass().getClassLoader(), types, refusing);
        TicketingLock second = new TicketingLockRegistry((TicketingClient) proxy).obtain(name);
        lock.lock();
        assertThatThrownBy(second::tryLock)
                .isInstanceOf(CannotAcquireLockException.class)
                .hasCause(refusal);
        lock.unlock();
    }

    @Test
    void aLeaderStepsDownAfterALossOrAYield() throws Exception {
        var first = initiator(registry);
        eventually("the first leads", () -> first.getContext().isLeader());
        var second = initiator(new TicketingLockRegistry(other));
        try {
            first.getContext().yield();
            eventually("the second leads", () -> second.getContext().isLeader());
            assertThat(first.getContext().isLeader()).isFalse();
            other.close();
            eventually(
                    "only the first leads",
                    () -> first.getContext().isLeader() && !second.getContext().isLeader());
        } finally {
            first.stop();
            second.stop();
        }
    }

    private LockRegistryLeaderInitiator initiator(TicketingLockRegistry locks) {
        var initiator = new LockRegistryLeaderInitiator(locks, new DefaultCandidate(null, name));
        initiator.setApplicationEventPublisher(_ -> {});
        initiator.setBusyWaitMillis(BRIEF.toMillis()); // The other must queue in this time.
        initiator.start();
        return initiator;
    }
}
