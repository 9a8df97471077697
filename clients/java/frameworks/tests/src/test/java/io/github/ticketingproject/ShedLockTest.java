package io.github.ticketingproject;

import static io.github.ticketingproject.TestServer.UNIT;
import static java.time.Duration.ZERO;
import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatThrownBy;

import io.github.ticketingproject.shedlock.TicketingLockProvider;
import io.github.ticketingproject.testing.FakeClient;
import java.lang.reflect.InvocationHandler;
import java.lang.reflect.Proxy;
import java.nio.file.Path;
import java.time.Duration;
import java.time.Instant;
import java.util.List;
import java.util.Optional;
import java.util.UUID;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.TimeUnit;
import net.javacrumbs.shedlock.core.DefaultLockingTaskExecutor;
import net.javacrumbs.shedlock.core.LockConfiguration;
import net.javacrumbs.shedlock.core.LockExtender;
import net.javacrumbs.shedlock.core.SimpleLock;
import net.javacrumbs.shedlock.support.LockException;
import org.junit.jupiter.api.AutoClose;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

class ShedLockTest {
    private static final Duration HOUR = Duration.ofHours(1);
    private static final Duration TEN_MINUTES = Duration.ofMinutes(10);

    private final String name = UUID.randomUUID().toString();
    @AutoClose private final TicketingClient client = TestServer.shared().client().build();
    @AutoClose private final TicketingClient other = TestServer.shared().client().build();

    ShedLockTest() throws Exception {}

    private Optional<SimpleLock> lock(TicketingClient by, Duration atMost, Duration atLeast) {
        return new TicketingLockProvider(by)
                .lock(new LockConfiguration(Instant.now(), name, atMost, atLeast));
    }

    private Duration remaining() throws Exception {
        return other.inspect(name).holders().getFirst().remaining();
    }

    @Test
    void aLockExcludesEveryoneUntilItIsUnlocked() {
        SimpleLock lock = lock(client, HOUR, ZERO).orElseThrow();
        assertThat(lock(client, HOUR, ZERO)).isEmpty();
        assertThat(lock(other, HOUR, ZERO)).isEmpty();
        lock.unlock();
        lock(other, HOUR, ZERO).orElseThrow().unlock();
        assertThatThrownBy(lock::unlock).isInstanceOf(IllegalStateException.class);
    }

    @Test
    void aTaskIsSkippedEvenIfTheHolderLeavesRightAfterTheRefusal() throws Exception {
        Ticket holder = other.acquire(name);
        InvocationHandler leaving =
                (_, method, arguments) -> {
                    if (method.getName().equals("inspectAsync")) {
                        holder.release();
                    }
                    return method.invoke(client, arguments);
                };
        Class<?>[] types = {TicketingClient.class};
        Object proxy = Proxy.newProxyInstance(getClass().getClassLoader(), types, leaving);
        assertThat(lock((TicketingClient) proxy, HOUR, ZERO)).isEmpty();
    }

    @Test
    void anExpiredLockIsReportedAndFreesNoSuccessor() throws Exception {
        SimpleLock expired = lock(client, UNIT.multipliedBy(2), ZERO).orElseThrow();
        Ticket ticket = TicketingLockProvider.currentTicket();
        Ticket successor = other.acquire(name);
        assertThat(ticket.lostReason()).isPresent();
        assertThat(expired.extend(HOUR, ZERO)).isEmpty();
        expired.unlock();
        assertThat(lock(client, HOUR, ZERO)).isEmpty();
        successor.release();
    }

    @Test
    void lockAtLeastForOutlastsTheClientAndAnInterrupt() throws Exception {
        SimpleLock lock = lock(client, HOUR, TEN_MINUTES).orElseThrow();
        Thread.currentThread().interrupt();
        lock.unlock();
        assertThat(Thread.interrupted()).isTrue();
        client.close();
        assertThat(lock(other, HOUR, ZERO)).isEmpty();
        assertThat(remaining()).isBetween(Duration.ofMinutes(5), TEN_MINUTES.plusMillis(500));
    }

    @Test
    void theLockIsFreeAfterLockAtLeastFor() throws Exception {
        Instant earliest = Instant.now().plus(UNIT);
        lock(client, HOUR, UNIT).orElseThrow().unlock();
        other.acquire(name).release();
        assertThat(Instant.now()).isAfter(earliest.minusMillis(1));
    }

    @Test
    void lockAtLeastForCountsFromTheGrant() {
        var late = new LockConfiguration(Instant.now().minus(TEN_MINUTES), name, HOUR, TEN_MINUTES);
        new TicketingLockProvider(client).lock(late).orElseThrow().unlock();
        assertThat(lock(other, HOUR, ZERO)).isEmpty();
    }

    @Test
    void aTickDuringAnOutageIsSkippedAndLeavesNoTicket() throws Exception {
        try (TestServer server = new TestServer();
                TicketingClient patient = server.client().replyTimeout(HOUR).build()) {
            server.kill();
            assertThat(CompletableFuture.supplyAsync(() -> lock(patient, HOUR, TEN_MINUTES)))
                    .failsWithin(TestServer.PATIENCE_S, TimeUnit.SECONDS)
                    .withThrowableThat()
                    .withCauseInstanceOf(LockException.class);
            server.restart();
            assertThat(patient.inspect(name).holderCount()).isZero();
        }
    }

    @Test
    void aHealthyRunLetsNoLeaseRunOut() throws Exception {
        try (TestServer server = new TestServer();
                TicketingClient own = server.client().build()) {
            for (Duration atMost : List.of(HOUR, UNIT)) {
                lock(own, atMost, UNIT).orElseThrow().unlock();
                server.expectEmpty();
            }
            assertThat(server.leasesRunOut()).isZero();
        }
    }

    @Test
    void aTaskThatEndsInAnOutageIsUnlockedAfterIt(@TempDir Path data) throws Exception {
        try (TestServer server = new TestServer("--data-dir", data.toString());
                TicketingClient own = server.client().replyTimeout(UNIT).build()) {
            SimpleLock lock = lock(own, HOUR, UNIT.multipliedBy(3)).orElseThrow();
            server.kill();
            lock.unlock();
            server.restart();
            server.expectEmpty();
        }
    }

    @Test
    void anExtensionReplacesTheLockAndItsMinimum() throws Exception {
        SimpleLock first = lock(client, TEN_MINUTES, ZERO).orElseThrow();
        SimpleLock second = first.extend(HOUR, TEN_MINUTES).orElseThrow();
        assertThat(remaining()).isGreaterThan(TEN_MINUTES);
        assertThatThrownBy(first::unlock).isInstanceOf(IllegalStateException.class);
        second.unlock();
        assertThat(remaining()).isBetween(Duration.ofMinutes(5), TEN_MINUTES.plusMillis(500));
    }

    @Test
    void aTaskSeesItsOwnTicket() throws Throwable {
        var executor = new DefaultLockingTaskExecutor(new TicketingLockProvider(client));
        var result =
                executor.executeWithLock(
                        () -> {
                            new TicketingLockProvider(client)
                                    .lock(new LockConfiguration(Instant.now(), "in", HOUR, ZERO))
                                    .orElseThrow()
                                    .unlock();
                            LockExtender.extendActiveLock(HOUR, ZERO);
                            return TicketingLockProvider.currentTicket().key();
                        },
                        new LockConfiguration(Instant.now(), name, HOUR, ZERO));
        assertThat(result.getResult()).isEqualTo(name);
        assertThatThrownBy(TicketingLockProvider::currentTicket)
                .isInstanceOf(IllegalStateException.class);
    }

    @Test
    void aFakeClientSkipsATickWhileItsKeyIsHeld() throws Exception {
        FakeClient fake = new FakeClient();
        fake.runWithTicket(name, _ -> assertThat(lock(fake, HOUR, ZERO)).isEmpty());
        lock(fake, HOUR, TEN_MINUTES).orElseThrow().unlock();
        assertThat(lock(fake, HOUR, ZERO)).isEmpty();
    }

    @Test
    void distinctNamesGetDistinctLocks() throws Exception {
        try (TicketingClient prefixed = TestServer.shared().client().keyPrefix("team/").build()) {
            var provider = new TicketingLockProvider(prefixed);
            List<LockConfiguration> all =
                    List.of("請求 1", "x".repeat(128), "x".repeat(300), "x".repeat(301)).stream()
                            .map(one -> new LockConfiguration(Instant.now(), one, HOUR, ZERO))
                            .toList();
            var locks = all.stream().map(one -> provider.lock(one).orElseThrow()).toList();
            assertThat(all).allMatch(one -> provider.lock(one).isEmpty());
            locks.forEach(SimpleLock::unlock);
        }
    }

    @Test
    void aLeaseThatTheServerRefusesIsAnError() {
        assertThatThrownBy(() -> lock(client, Duration.ofDays(2), ZERO))
                .isInstanceOf(LockException.class)
                .hasMessageContaining("lease_too_long");
    }

    @Test
    void anUnavailableServerIsAnError() throws Exception {
        try (TestServer paused = new TestServer("--restart-grace", "1h");
                TicketingClient patient = paused.client().build();
                TicketingClient hasty = paused.client().replyTimeout(UNIT).buildLazy()) {
            assertThatThrownBy(() -> lock(patient, HOUR, ZERO))
                    .isInstanceOf(LockException.class)
                    .hasMessageContaining("grants nothing");
            paused.kill();
            assertThatThrownBy(() -> lock(hasty, HOUR, ZERO))
                    .isInstanceOf(LockException.class)
                    .hasMessageContaining("no answer");
        }
    }
}
