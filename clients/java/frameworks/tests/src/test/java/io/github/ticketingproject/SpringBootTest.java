package io.github.ticketingproject;

import static io.github.ticketingproject.TestServer.eventually;
import static org.assertj.core.api.Assertions.assertThat;

import io.github.ticketingproject.boot.TicketingAutoConfiguration;
import io.github.ticketingproject.boot.TicketingHealthIndicator;
import io.github.ticketingproject.boot.TicketingProperties;
import io.github.ticketingproject.integration.TicketingLockRegistry;
import io.github.ticketingproject.shedlock.TicketingLockProvider;
import io.github.ticketingproject.testing.FakeClient;
import io.micrometer.core.instrument.MeterRegistry;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.time.Instant;
import java.util.Optional;
import net.javacrumbs.shedlock.core.LockConfiguration;
import net.javacrumbs.shedlock.core.LockProvider;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;
import org.springframework.boot.autoconfigure.AutoConfigurations;
import org.springframework.boot.autoconfigure.availability.ApplicationAvailabilityAutoConfiguration;
import org.springframework.boot.availability.ApplicationAvailability;
import org.springframework.boot.availability.AvailabilityChangeEvent;
import org.springframework.boot.availability.LivenessState;
import org.springframework.boot.health.contributor.Status;
import org.springframework.boot.micrometer.metrics.autoconfigure.CompositeMeterRegistryAutoConfiguration;
import org.springframework.boot.micrometer.metrics.autoconfigure.MetricsAutoConfiguration;
import org.springframework.boot.micrometer.metrics.autoconfigure.export.simple.SimpleMetricsExportAutoConfiguration;
import org.springframework.boot.test.context.FilteredClassLoader;
import org.springframework.boot.test.context.runner.ApplicationContextRunner;
import org.springframework.integration.support.locks.DistributedLock;
import org.springframework.integration.support.locks.LockRegistry;

class SpringBootTest {
    private final ApplicationContextRunner runner =
            new ApplicationContextRunner()
                    .withConfiguration(AutoConfigurations.of(TicketingAutoConfiguration.class))
                    .withPropertyValues("ticketing.url=" + TestServer.shared().url());

    SpringBootTest() throws Exception {}

    @Test
    void thePropertiesReachTheClient() {
        runner.withPropertyValues(
                        "ticketing.name=billing",
                        "ticketing.key-prefix=boot/",
                        "ticketing.lease=10m",
                        "ticketing.secret=",
                        "ticketing.tls-authority=",
                        "ticketing.release-on-close=")
                .run(context -> {
                    var lock = context.getBean(TicketingLockRegistry.class).obtain("k");
                    lock.lock();
                    assertThat(lock.ticket().lease()).isEqualTo(Duration.ofMinutes(10));
                    context.close();
                    try (TicketingClient other = TestServer.shared().client().build()) {
                        assertThat(other.inspect("boot/k").holderCount())
                                .as("shutdown leaves a working thread its lock")
                                .isOne();
                    }
                });
    }

    /** REQ-HOST-DEATH */
    @Test
    void aJobRunsAgainAfterAShortageAndAnyOtherErrorAsksForARestart() {
        runner.withConfiguration(
                        AutoConfigurations.of(ApplicationAvailabilityAutoConfiguration.class))
                .run(context -> {
                    var availability = context.getBean(ApplicationAvailability.class);
                    AvailabilityChangeEvent.publish(context, LivenessState.CORRECT);
                    TicketingClient client = context.getBean(TicketingClient.class);
                    Ticket before = client.acquire("before-shortage");
                    TestServer.failThread(client, new OutOfMemoryError("a test"));
                    eventually("lost", () -> before.lostReason().isPresent());
                    client.ping();
                    var job =
                            new LockConfiguration(
                                    Instant.now(),
                                    "after-shortage",
                                    Duration.ofMinutes(1),
                                    Duration.ZERO);
                    context.getBean(LockProvider.class).lock(job).orElseThrow().unlock();
                    assertThat(availability.getLivenessState()).isEqualTo(LivenessState.CORRECT);

                    TestServer.failThread(client, new NoClassDefFoundError("a test"));
                    eventually(
                            "broken",
                            () -> availability.getLivenessState() == LivenessState.BROKEN);
                });
    }

    @Test
    void healthAndMetricsReportTheClient() {
        runner.withConfiguration(
                        AutoConfigurations.of(
                                MetricsAutoConfiguration.class,
                                CompositeMeterRegistryAutoConfiguration.class,
                                SimpleMetricsExportAutoConfiguration.class))
                .withPropertyValues("ticketing.name=請求 1")
                .run(context -> {
                    var health = context.getBean(TicketingHealthIndicator.class).health();
                    assertThat(health.getStatus()).isEqualTo(Status.UP);
                    TicketingClient client = context.getBean(TicketingClient.class);
                    Ticket ticket = client.acquire("metrics");
                    assertThat(client.inspect("metrics").holders().getFirst().name())
                            .isEqualTo("請求 1");
                    client.tryAcquire("metrics", Duration.ofMillis(1));
                    ticket.release();
                    MeterRegistry meters = context.getBean(MeterRegistry.class);
                    eventually("held", () -> meters.timer("ticketing.hold").count() == 1);
                    assertThat(meters.get("ticketing.wait").timers())
                            .hasSize(2)
                            .allMatch(timer -> timer.count() == 1);
                    assertThat(meters.find("ticketing.lost").counters())
                            .hasSameSizeAs(LostReason.values())
                            .allMatch(counter -> counter.count() == 0);
                    client.acquire("metrics");
                    client.close();
                    var lost = meters.get("ticketing.lost").tag("reason", "closed").counter();
                    eventually("lost", () -> lost.count() == 1);
                });
    }

    private static TestServer serverForATeam(Path folder) throws Exception {
        Path secrets =
                Files.writeString(folder.resolve("secrets"), "blue the-secret-of-team-blue\n");
        Path access = Files.writeString(folder.resolve("access"), "blue billing/\n");
        return new TestServer(
                "--secret-file", secrets.toString(), "--access-file", access.toString());
    }

    @ParameterizedTest
    @CsvSource({
        "the-secret-of-team-blue, '', UP",
        "the-secret-of-team-blue, billing/, UP",
        "the-secret-of-team-blue, shipping/, DOWN",
        "wrong, '', DOWN"
    })
    void healthIsUpIfATeamCanLock(String secret, String prefix, String status, @TempDir Path folder)
            throws Exception {
        try (TestServer server = serverForATeam(folder);
                TicketingClient client =
                        server.client().secret(secret).keyPrefix(prefix).buildLazy()) {
            var health = new TicketingHealthIndicator(client).health();
            assertThat(health.getStatus().getCode()).as("%s", health).isEqualTo(status);
        }
    }

    @ParameterizedTest
    @CsvSource({
        "--ticketing.name=billing, came from TICKETING_SECRET",
        "--ticketing.secret=another, came from the option secret()"
    })
    void aWrongSecretNamesItsSource(String argument, String source, @TempDir Path folder)
            throws Exception {
        try (TestServer server = serverForATeam(folder)) {
            Path output = folder.resolve("output");
            var command =
                    new ProcessBuilder(
                            Path.of(System.getProperty("java.home"), "bin", "java").toString(),
                            "-XX:TieredStopAtLevel=1",
                            "--class-path=" + System.getProperty("java.class.path"),
                            "example.BootApplication",
                            "--ticketing.url=" + server.url(),
                            "--ticketing.connect-for=0",
                            argument);
            command.environment().put("TICKETING_SECRET", "wrong");
            Process application =
                    command.redirectErrorStream(true).redirectOutput(output.toFile()).start();
            try {
                eventually("the startup has failed", () -> !application.isAlive());
            } finally {
                application.destroyForcibly();
            }
            assertThat(output).content().contains(source);
        }
    }

    @Test
    void theRegistryIsInjectedOnlyWithAWildcard() {
        record Wildcard(LockRegistry<? extends DistributedLock> registry) {}
        record Exact(LockRegistry<DistributedLock> registry) {}
        runner.withBean(Wildcard.class).run(context -> assertThat(context).hasNotFailed());
        runner.withBean(Exact.class)
                .run(context ->
                        assertThat(context)
                                .getFailure()
                                .hasMessageContaining("No qualifying bean"));
    }

    @Test
    void healthIsDownWhileGrantsArePaused() throws Exception {
        try (TestServer paused = new TestServer("--restart-grace", "1h");
                TicketingClient client = paused.client().keyPrefix("x".repeat(127)).build()) {
            var health = new TicketingHealthIndicator(client).health();
            assertThat(health.getStatus()).isEqualTo(Status.DOWN);
            assertThat(health.getDetails().get("error")).asString().contains("grants nothing");
        }
    }

    @ParameterizedTest
    @CsvSource({
        "lease=30, lease=30 has no unit, 1",
        "waitTimeout=31, wait-timeout=31 has no unit, 1",
        "reply-timeout=32000, reply-timeout=32000 has no unit, 1",
        "connect-for=33000, connect-for=33000 has no unit, 1",
        "lease=34s, lease=34, 0",
        "wait-timeout=0, wait-timeout=0, 0"
    })
    void aDurationWithoutAUnitIsAWarning(String property, String text, int count) {
        try (Warnings warnings = new Warnings(text)) {
            runner.withPropertyValues("ticketing." + property)
                    .run(context -> assertThat(context).hasNotFailed());
            assertThat(warnings.lines).hasSize(count);
        }
    }

    @Test
    void onlyConnectForNeedsAServerAtStartup(@TempDir Path folder) {
        ApplicationContextRunner alone =
                runner.withPropertyValues(
                        "ticketing.url=ticketing+unix://" + folder.resolve("none"),
                        "ticketing.secret=sesame",
                        "ticketing.reply-timeout=100ms");
        alone.run(context -> {
            var health = context.getBean(TicketingHealthIndicator.class).health();
            assertThat(health.getStatus()).isEqualTo(Status.DOWN);
            assertThat(context.getBean(TicketingProperties.class).toString())
                    .doesNotContain("sesame");
        });
        alone.withPropertyValues("ticketing.connect-for=0")
                .run(context -> assertThat(context).getFailure().hasMessageContaining("no server"));
    }

    @ParameterizedTest
    @CsvSource({
        "url=redis://x, URL",
        "lease=0, the lease",
        "fingerprint=xyz, ticketing.fingerprint",
        "tls-key=key.pem, ticketing.tls-certificate",
        "tls-authority=ca.pem, ticketings://"
    })
    void aBadPropertyStopsTheStartup(String property, String cause) {
        runner.withPropertyValues("ticketing." + property)
                .run(context -> assertThat(context).getFailure().hasMessageContaining(cause));
    }

    @Test
    void eachBeanNeedsItsFramework() {
        runner.run(context ->
                assertThat(context)
                        .hasSingleBean(TicketingLockProvider.class)
                        .hasSingleBean(TicketingLockRegistry.class));
        runner.withClassLoader(
                        new FilteredClassLoader(
                                "net.javacrumbs",
                                "io.micrometer",
                                "org.springframework.integration",
                                "org.springframework.boot.health"))
                .run(context ->
                        assertThat(context)
                                .hasSingleBean(TicketingClient.class)
                                .doesNotHaveBean(TicketingLockProvider.class)
                                .doesNotHaveBean(TicketingLockRegistry.class)
                                .doesNotHaveBean(TicketingHealthIndicator.class));
    }

    @Test
    void theApplicationsOwnBeansWin() {
        runner.withBean(TicketingClient.class, FakeClient::new)
                .withBean(LockProvider.class, () -> _ -> Optional.empty())
                .withPropertyValues("management.health.ticketing.enabled=false")
                .run(context -> {
                    assertThat(context)
                            .hasSingleBean(LockProvider.class)
                            .doesNotHaveBean(TicketingHealthIndicator.class);
                    context.getBean(TicketingLockRegistry.class).obtain("k").lock();
                    assertThat(context.getBean(FakeClient.class).tickets()).hasSize(1);
                });
    }
}
