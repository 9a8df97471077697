package io.github.ticketingproject;

import static io.github.ticketingproject.TestServer.eventually;
import static org.assertj.core.api.Assertions.assertThat;

import io.github.ticketingproject.boot.TicketingAutoConfiguration;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.AutoConfigurations;
import org.springframework.boot.test.context.runner.ApplicationContextRunner;

/** Tests that a property is used or refused, and that other programs' variables do no harm. */
class SpringPropertiesTest {
    private static final String SECRET = "sesame-${sesame}-sesame";

    private final ApplicationContextRunner runner =
            new ApplicationContextRunner()
                    .withConfiguration(AutoConfigurations.of(TicketingAutoConfiguration.class))
                    .withPropertyValues("ticketing.url=" + TestServer.shared().url());

    @TempDir Path folder;

    SpringPropertiesTest() throws Exception {}

    /** An application that prints its ticket's reference, which shows the key with its prefix. */
    public static final class Application {
        public static void main(String[] arguments) throws Exception {
            try (var context = SpringApplication.run(TicketingAutoConfiguration.class, arguments);
                    Ticket ticket = context.getBean(TicketingClient.class).acquire("k")) {
                System.out.println("the reference is " + ticket.handOver());
            }
        }
    }

    @ParameterizedTest
    @ValueSource(
            strings = {"prefix", "uri", "secret-file", "key.prefix", "tls.authority", "url[0]"})
    void anUnknownPropertyStopsTheStartup(String name) {
        runner.withPropertyValues("ticketing." + name + "=x")
                .run(context ->
                        assertThat(context)
                                .getFailure()
                                .rootCause()
                                .hasMessageStartingWith("ticketing." + name + " is unknown")
                                .hasMessageContaining("key-prefix, lease"));
    }

    @Test
    void anUnknownSystemPropertyStopsTheStartup() {
        runner.withSystemProperties("ticketing.prefix=billing/")
                .run(context ->
                        assertThat(context)
                                .getFailure()
                                .rootCause()
                                .hasMessageContaining("systemProperties"));
    }

    @ParameterizedTest
    @ValueSource(strings = {"key-prefix", "keyPrefix", "key_prefix"})
    void everySpellingAndAResolvedPlaceholderAreUsed(String name) {
        runner.withPropertyValues(
                        "ticketing." + name + "=${stage}/", "stage=test", "ticketing-ui.theme=dark")
                .run(context ->
                        assertThat(context.getBean(TicketingClient.class).acquire(name).handOver())
                                .endsWith(":test%2F" + name));
    }

    @ParameterizedTest
    @ValueSource(
            strings = {
                "key-prefix",
                "url",
                "name",
                "fingerprint",
                "tls-authority",
                "tls-certificate",
                "tls-key",
                "tls-server-name"
            })
    void anUnresolvedPlaceholderStopsTheStartup(String name) {
        runner.withPropertyValues("ticketing." + name + "=${UNSET_STAGE}/")
                .run(context ->
                        assertThat(context)
                                .getFailure()
                                .rootCause()
                                .hasMessageStartingWith(
                                        "ticketing."
                                                + name
                                                + " has the unresolved placeholder ${UNSET_STAGE}"));
    }

    @ParameterizedTest
    @ValueSource(strings = {"secret=${sesame}", "secrets=sesame"})
    void aRefusalDoesNotPrintTheSecret(String property) throws Exception {
        String output =
                run(
                        Map.of(),
                        "--ticketing.url=" + TestServer.shared().url(),
                        "--ticketing." + property);
        assertThat(output)
                .containsPattern("ticketing.secrets? is (unknown|an unresolved)")
                .doesNotContain("sesame");
    }

    @Test
    void aSecretMayContainAPlaceholdersCharacters() throws Exception {
        try (TestServer server = serverWithSecret(SECRET)) {
            runner.withPropertyValues("ticketing.url=" + server.url(), "ticketing.secret=" + SECRET)
                    .run(context -> context.getBean(TicketingClient.class).ping());
        }
    }

    @Test
    void otherProgramsVariablesStopNothing() throws Exception {
        String secret = "${sesame-sesame-sesame}";
        try (TestServer server = serverWithSecret(secret)) {
            Map<String, String> variables =
                    Map.of(
                            "TICKETING_URL", server.url(),
                            "TICKETING_SECRET", secret,
                            "TICKETING_KEY_PREFIX", "staging/",
                            "TICKETING_SERVICE_HOST", "127.0.0.1",
                            "TICKETING_PORT", "tcp://127.0.0.1:" + server.port(),
                            "TICKETING_TOKEN", "7",
                            "TICKETING_KEY", "deploy",
                            "TICKETING_DATA_DIR", "data",
                            "TICKETING_TLS_CERT", "server.crt",
                            "TICKETING_TLS_KEY", "server.key");
            assertThat(run(variables))
                    .containsPattern("the reference is \\d+:staging%2Fk")
                    .doesNotContain("TICKETING_KEY_PREFIX", "sesame");
        }
    }

    /** REQ-URL-PREFIXVARIABLE */
    @Test
    void anArgumentOverridesThePrefixVariableWithoutAWarning() throws Exception {
        var variables =
                Map.of(
                        "TICKETING_URL",
                        TestServer.shared().url(),
                        "TICKETING_KEY_PREFIX",
                        "staging/");
        assertThat(run(variables, "--ticketing.key-prefix=own/"))
                .containsPattern("the reference is \\d+:own%2Fk")
                .doesNotContain("TICKETING_KEY_PREFIX");
    }

    private TestServer serverWithSecret(String secret) throws Exception {
        Path file = Files.writeString(folder.resolve("secret"), secret);
        return new TestServer("--secret-file", file.toString());
    }

    /** Returns the output of an application, because only a new process can get variables. */
    private String run(Map<String, String> variables, String... arguments) throws Exception {
        List<String> words = new ArrayList<>();
        words.add(Path.of(System.getProperty("java.home"), "bin", "java").toString());
        words.add("-XX:TieredStopAtLevel=1");
        words.add("--class-path=" + System.getProperty("java.class.path"));
        words.add(Application.class.getName());
        words.addAll(List.of(arguments));
        Path output = folder.resolve("output");
        ProcessBuilder command =
                new ProcessBuilder(words).redirectErrorStream(true).redirectOutput(output.toFile());
        command.environment().putAll(variables);
        Process application = command.start();
        try {
            eventually("the application has ended", () -> !application.isAlive());
        } finally {
            application.destroyForcibly();
        }
        return Files.readString(output);
    }
}
