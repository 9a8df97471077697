package io.github.ticketingproject;

import static io.github.ticketingproject.TestServer.eventually;
import static org.assertj.core.api.Assertions.assertThat;
import static org.junit.jupiter.params.provider.Arguments.arguments;

import io.github.ticketingproject.boot.TicketingAutoConfiguration;
import io.github.ticketingproject.boot.TicketingProperties;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.Arguments;
import org.junit.jupiter.params.provider.MethodSource;
import org.junit.jupiter.params.provider.ValueSource;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.AutoConfigurations;
import org.springframework.boot.test.context.ConfigDataApplicationContextInitializer;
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
            var application = new SpringApplication(TicketingAutoConfiguration.class);
            application.setEnvironmentPrefix(System.getenv("ENVIRONMENT_PREFIX"));
            try (var context = application.run(arguments);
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

    @Test
    void aPrefixVariableThatSpringDoesNotBindStopsTheStartup() throws Exception {
        var variables =
                Map.of(
                        "TICKETING_URL", TestServer.shared().url(),
                        "TICKETING_KEY_PREFIX", "staging/",
                        "ENVIRONMENT_PREFIX", "billing");
        assertThat(run(variables)).contains("doesn't read that variable");
    }

    /** Returns values as a properties file has them, and how their errors go on after the name. */
    static List<Arguments> misleadingPrefixes() {
        String quotes = "must not be in quotes (got %s)";
        String space = "must not begin or end with white space (got \"%s\")";
        return List.of(
                arguments("\"live/\"", quotes.formatted("\"live/\"")),
                arguments("'live/'", quotes.formatted("'live/'")),
                arguments("\"\"", quotes.formatted("\"\"")),
                arguments("live/ ", space.formatted("live/ ")),
                arguments("\"live/\" ", space.formatted("\"live/\" ")),
                arguments("\\ live/", space.formatted(" live/")),
                arguments("\\ ", space.formatted(" ")),
                arguments("live/\t", space.formatted("live/\\u0009")),
                arguments("live/\\n", space.formatted("live/\\u000a")),
                arguments("live/\\u00a0", space.formatted("live/\\u00a0")));
    }

    @ParameterizedTest
    @MethodSource("misleadingPrefixes")
    void aPrefixWithQuotesOrWhiteSpaceAroundItStopsTheStartup(String value, String error)
            throws Exception {
        withFile("ticketing.key-prefix=" + value)
                .run(context ->
                        assertThat(context)
                                .getFailure()
                                .rootCause()
                                .hasMessageStartingWith("ticketing.key-prefix " + error)
                                .hasMessageContaining("stop all instances"));
    }

    static List<Arguments> plainPrefixes() {
        return List.of(
                arguments("", ""),
                arguments("  live/", "live%2F"), // The file's format drops these spaces.
                arguments("my shop/", "my%20shop%2F"),
                arguments("o'neil's/", "o%27neil%27s%2F"));
    }

    @ParameterizedTest
    @MethodSource("plainPrefixes")
    void anyOtherPrefixIsUsed(String value, String encoded) throws Exception {
        withFile("ticketing.key-prefix=" + value)
                .run(context ->
                        assertThat(context.getBean(TicketingClient.class).acquire("p").handOver())
                                .endsWith(":" + encoded + "p"));
    }

    /** Docker's --env-file keeps the quotes. */
    @Test
    void aQuotedPrefixVariableIsRefusedByItsName() throws Exception {
        var variables =
                Map.of(
                        "TICKETING_URL",
                        TestServer.shared().url(),
                        "TICKETING_KEY_PREFIX",
                        "\"live/\"");
        assertThat(run(variables))
                .contains("(TICKETING_KEY_PREFIX) must not be in quotes (got \"live/\")")
                .doesNotContain("the reference is");
    }

    @Test
    void anApplicationsOwnClientMayHaveAnyPrefix() {
        runner.run(context -> {
            ClientBuilder builder = context.getBean(TicketingProperties.class).builder();
            try (TicketingClient client = builder.keyPrefix("'live/' ").build()) {
                assertThat(client.acquire("k").handOver()).endsWith(":%27live%2F%27%20k");
            }
        });
    }

    private ApplicationContextRunner withFile(String line) throws Exception {
        Path file = Files.writeString(folder.resolve("application.properties"), line + "\n");
        return runner.withPropertyValues("spring.config.location=" + file.toUri())
                .withInitializer(new ConfigDataApplicationContextInitializer());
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
