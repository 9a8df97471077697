package io.github.ticketingproject;

import static java.util.stream.Collectors.joining;
import static org.assertj.core.api.Assertions.assertThat;

import io.github.ticketingproject.boot.TicketingAutoConfiguration;
import io.github.ticketingproject.boot.TicketingProperties;
import java.io.ByteArrayOutputStream;
import java.io.File;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.List;
import java.util.stream.Stream;
import javax.tools.ToolProvider;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;
import org.springframework.boot.actuate.context.properties.ConfigurationPropertiesReportEndpoint;
import org.springframework.boot.actuate.endpoint.Show;
import org.springframework.boot.autoconfigure.AutoConfigurations;
import org.springframework.boot.test.context.runner.ApplicationContextRunner;
import tools.jackson.databind.json.JsonMapper;

/** Tests that an application can print its properties without printing the secret. */
class SpringSecretTest {
    private static final String SECRET = "sesame-sesame-sesame";

    private final ApplicationContextRunner runner =
            new ApplicationContextRunner()
                    .withConfiguration(AutoConfigurations.of(TicketingAutoConfiguration.class))
                    .withPropertyValues(
                            "ticketing.url=" + TestServer.shared().url(),
                            "ticketing.key-prefix=billing/",
                            "ticketing.secret=" + SECRET);

    SpringSecretTest() throws Exception {}

    @Test
    void jackson2LeavesOutTheSecret() {
        var mapper = new com.fasterxml.jackson.databind.ObjectMapper();
        runner.run(context ->
                assertThat(mapper.writeValueAsString(context.getBean(TicketingProperties.class)))
                        .contains("billing/")
                        .doesNotContain(SECRET));
    }

    @Test
    void jackson3LeavesOutTheSecret() {
        var mapper = new JsonMapper();
        runner.run(context ->
                assertThat(mapper.writeValueAsString(context.getBean(TicketingProperties.class)))
                        .contains("billing")
                        .doesNotContain(SECRET));
    }

    @Test
    void actuatorLeavesOutTheSecretEvenIfItShowsValues() {
        runner.run(context -> {
            var endpoint = new ConfigurationPropertiesReportEndpoint(List.of(), Show.ALWAYS);
            endpoint.setApplicationContext(context);
            var report = endpoint.configurationPropertiesWithPrefix("ticketing");
            assertThat(new JsonMapper().writeValueAsString(report))
                    .contains("billing")
                    .doesNotContain(SECRET);
        });
    }

    @Test
    void theSecretIsBoundButIsInNoString() {
        runner.run(context -> {
            var properties = context.getBean(TicketingProperties.class);
            assertThat(properties.secret()).isEqualTo(SECRET);
            var client = context.getBean(TicketingClient.class);
            assertThat(List.of(properties, properties.builder(), client).toString())
                    .doesNotContain(SECRET);
        });
    }

    /** The compiler warns about a missing annotation class only if the annotation has arguments. */
    @Test
    void anApplicationWithoutJacksonCompilesWithoutWarnings(@TempDir Path folder) throws Exception {
        String code =
                """
                class Own {
                    String secret(io.github.ticketingproject.boot.TicketingProperties properties) {
                        return properties.secret();
                    }
                }
                """;
        Path source = Files.writeString(folder.resolve("Own.java"), code);
        String classPath =
                Stream.of(System.getProperty("java.class.path").split(File.pathSeparator))
                        .filter(entry -> !entry.contains("jackson"))
                        .collect(joining(File.pathSeparator));
        var output = new ByteArrayOutputStream();
        String[] arguments = {"-Xlint:all,-path", "-cp", classPath, source.toString()};
        int status = ToolProvider.getSystemJavaCompiler().run(null, output, output, arguments);
        assertThat(output.toString()).isEmpty();
        assertThat(status).isZero();
    }
}
