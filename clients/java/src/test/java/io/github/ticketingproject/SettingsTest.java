package io.github.ticketingproject;

import static io.github.ticketingproject.ClientTest.fails;
import static org.junit.jupiter.api.Assertions.assertArrayEquals;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertTrue;
import static org.junit.jupiter.api.Assumptions.assumeTrue;

import io.github.ticketingproject.TicketingException.Kind;
import io.github.ticketingproject.core.Urls;
import java.io.File;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.HexFormat;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.concurrent.FutureTask;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

/** Tests settings as people write them. */
class SettingsTest {
    /** For each cause in the shared cases, words that the message must contain. */
    private static final Map<String, String> WORDS =
            Map.of(
                    "empty", "no secret",
                    "hash", "a comment or a secret",
                    "length", "1 to 1024 bytes",
                    "order", "a name or the secret",
                    "twice", "the same name");

    @TempDir Path folder;

    static ClientBuilder builder(Map<String, String> variables) {
        return TicketingClient.builder().environment(variables::get).logger(new SilentLogger());
    }

    private static void assertSays(String part, TicketingException error) {
        assertTrue(error.getMessage().contains(part), error.getMessage());
    }

    /** REQ-URL-SPACE */
    @Test
    void whiteSpaceIsAllowedOnlyAroundAUrlAndItsCommas() {
        assertEquals(
                "[a:1, b:2]", Urls.parse(" ticketing://a:1 ,\tb:2\r\n").endpoints().toString());
        assertSays(
                "white space", fails(Kind.INVALID_ARGUMENT, () -> Urls.parse("ticketing://a b")));
        assertSays("is empty", fails(Kind.INVALID_ARGUMENT, () -> Urls.parse("ticketing://a,")));
        assertSays("brackets", fails(Kind.INVALID_ARGUMENT, () -> Urls.parse("ticketing://::1")));
    }

    /** REQ-BYTES-COPIES */
    @Test
    void onlyAnIdThatTheProgramDidNotGiveCountsAsRandom() {
        Urls.Target target = Urls.parse("ticketing://127.0.0.1");
        assertTrue(builder(Map.of()).settings(target).hasRandomId());
        assertFalse(builder(Map.of()).clientId(0).settings(target).hasRandomId());
    }

    /** REQ-URL-UNSET */
    @Test
    void theUrlIsUnsetOnlyWithoutTheOptionAndTheVariable() {
        String url = "ticketing://unused";
        Urls.Target target = Urls.parse(url);
        assertTrue(builder(Map.of("TICKETING_URL", " ")).settings(target).isUrlUnset());
        assertFalse(builder(Map.of("TICKETING_URL", url)).settings(target).isUrlUnset());
        assertFalse(builder(Map.of()).url(url).settings(target).isUrlUnset());
    }

    /** REQ-URL-PREFIXVARIABLE */
    @Test
    void thePrefixVariableNeedsTheOptionAndWarnsIfItDiffers() throws Exception {
        ClientBuilder builder = builder(Map.of("TICKETING_KEY_PREFIX", "é/ "));
        assertSays(
                "TICKETING_KEY_PREFIX is \"é/ \", but the client doesn't read that variable",
                fails(Kind.INVALID_ARGUMENT, builder::buildLazy));
        assertEquals(1, logOf(builder.keyPrefix("é/")).count("key prefix is \"é/\""));
        assertEquals(0, logOf(builder.keyPrefix("é/ ")).count("TICKETING_KEY_PREFIX"));
        assertEquals(0, logOf(builder.keyPrefix("")).count("TICKETING_KEY_PREFIX"));
        assertEquals(0, logOf(builder(Map.of("TICKETING_KEY_PREFIX", ""))).count("PREFIX"));
    }

    /** REQ-BYTES-CUTNAME */
    @Test
    void aChosenNameThatIsCutIsAWarning() throws Exception {
        String name = "n".repeat(64);
        ClientBuilder builder = builder(Map.of("TICKETING_NAME", name));
        assertEquals(1, logOf(builder).count(name + "\" is too long, so others see it as \"nn"));
        assertEquals(0, logOf(builder.name("short")).count("too long"));
        assertEquals(0, logOf(builder.name(name).label("own")).count("too long"));
    }

    private static SilentLogger logOf(ClientBuilder builder) throws Exception {
        SilentLogger log = new SilentLogger();
        try (TicketingClient client = builder.logger(log).buildLazy()) {
            ((ConnectedClient) client).driver().log(System.Logger.Level.WARNING, "the last line");
            TestServer.eventually(
                    "the logger has every line", () -> log.count("the last line") == 1);
        }
        return log;
    }

    /** REQ-URL-SECRET REQ-URL-EMPTY REQ-ERROR-NOSECRET */
    @Test
    void theSecretComesFromTheOptionTheVariableOrTheFile() throws Exception {
        Path file =
                Files.writeString(folder.resolve("secret"), "# A note.\nblue 0123456789abcdef\n");
        try (TestServer server = new TestServer("--secret-file", file.toString())) {
            String url = " " + server.url() + "\r";
            builder(
                            Map.of(
                                    "TICKETING_URL",
                                    url,
                                    "TICKETING_SECRET",
                                    "",
                                    "TICKETING_SECRET_FILE",
                                    file + "\n"))
                    .build()
                    .close();
            ClientBuilder spaced =
                    builder(
                                    Map.of(
                                            "TICKETING_SECRET",
                                            "0123456789abcdef ",
                                            "TICKETING_SECRET_FILE",
                                            file.toString()))
                            .url(url);
            assertSays("came from TICKETING_SECRET,", fails(Kind.AUTH, spaced::build));
            spaced.secret("0123456789abcdef").build().close();
            assertSays("no secret is set", fails(Kind.AUTH, builder(Map.of()).url(url)::build));
        }
    }

    @Test
    void aSecretThatJavaCannotDecodeGetsALocaleHint() throws Exception {
        assumeTrue(System.getProperty("os.name").equals("Linux"), "the locale matters on Linux");
        // Without a locale, Java can't load classes from a clone whose path has an accent.
        ProcessBuilder copy =
                new ProcessBuilder(
                        "cp", "-R", "target/classes", "target/test-classes", folder.toString());
        assertEquals(0, copy.start().waitFor());
        Path file = Files.writeString(folder.resolve("secret"), "0123456789abcdefü");
        try (TestServer server = new TestServer("--secret-file", file.toString())) {
            // A shell reads the secret, because this JVM may have no locale either.
            String secret = "TICKETING_SECRET=$(cat '" + file + "')";
            String printed = ping(server, secret);
            assertTrue(printed.contains("LC_ALL=C.UTF-8"), printed);
            assertEquals("answered", ping(server, secret + " LC_ALL=C.UTF-8"));
            assertEquals("answered", ping(server, "TICKETING_SECRET_FILE='" + file + "'"));
            ClientBuilder wrong = builder(Map.of("TICKETING_SECRET", "ü")).url(server.url());
            assertFalse(fails(Kind.AUTH, wrong::build).getMessage().contains("locale"));
        }
    }

    private String ping(TestServer server, String variables) throws Exception {
        String script = "cd \"$0\" && exec env -i " + variables + " \"$@\"";
        List<String> shell = List.of("sh", "-c", script, folder.toString());
        return Programs.runUnder(shell, "ping", server.url(), "-cp", "classes:test-classes");
    }

    /** Returns a named pipe that gives this text to its first reader, and blocks any other. */
    static Path pipe(Path folder, String text) throws Exception {
        Path pipe = folder.resolve("pipe");
        assumeTrue(File.separatorChar == '/', "this system has no mkfifo");
        assertEquals(0, new ProcessBuilder("mkfifo", pipe.toString()).start().waitFor());
        Driver.startThread("pipe", new FutureTask<>(() -> Files.writeString(pipe, text)));
        return pipe;
    }

    /** REQ-URL-SECRETAGAIN REQ-URL-SECRETLAST */
    @Test
    void aSecretFileMayChangeOrVanish() throws Exception {
        String secret = "0123456789abcdef";
        Path accepted = Files.writeString(folder.resolve("accepted"), secret);
        Path file = Files.writeString(folder.resolve("secret"), "not-yet-the-secret");
        SilentLogger log = new SilentLogger();
        try (TestServer server = new TestServer("--secret-file", accepted.toString());
                Relay relay = new Relay(server)) {
            try (TicketingClient client = withSecretFile(file, relay).logger(log).buildLazy()) {
                fails(Kind.AUTH, client::ping);
                Files.writeString(file, secret);
                client.ping();
                Files.delete(file);
                relay.reconnect(client);
                relay.reconnect(client);
                Files.writeString(file, "the-server-lacks-this-one");
                relay.reconnect(client);
            }
            TestServer.eventually("it warns", () -> log.count("does not exist") > 0);
            assertEquals(1, log.count("does not exist"));
            try (TicketingClient client = withSecretFile(pipe(folder, secret), relay).build()) {
                relay.reconnect(client);
            }
        }
    }

    private static ClientBuilder withSecretFile(Path file, Relay relay) {
        return builder(Map.of("TICKETING_SECRET_FILE", file.toString())).url(relay.url());
    }

    /** REQ-TLS-MISSING REQ-TLS-VARIABLES */
    @Test
    void aMissingFileIsNamed() {
        String missing = folder.resolve("missing").toString();
        for (String name : List.of("SECRET", "CA", "CLIENT_CERT")) {
            ClientBuilder builder = builder(Map.of("TICKETING_" + name + "_FILE", missing));
            builder.url("ticketings://unused");
            assertSays(
                    missing + " can't be used: it does not exist",
                    fails(Kind.INVALID_ARGUMENT, builder::buildLazy));
        }
        builder(Map.of("TICKETING_CA_FILE", missing)).url("ticketing://unused").buildLazy().close();
    }

    @Test
    void aFileOfTrustedCertificatesIsRefusedByItsFormat() throws Exception {
        String block =
                "-----BEGIN TRUSTED CERTIFICATE-----\nMAA=\n-----END TRUSTED CERTIFICATE-----\n";
        Path file = Files.writeString(folder.resolve("trusted.pem"), block);
        ClientBuilder builder = builder(Map.of()).url("ticketings://unused").tlsAuthority(file);
        assertSays("TRUSTED CERTIFICATE", fails(Kind.INVALID_ARGUMENT, builder::buildLazy));
    }

    /** REQ-URL-SECRETFILE */
    @Test
    void secretFilesAreParsedAsInTheSharedCases() throws Exception {
        List<String> cases =
                Files.readAllLines(Path.of("../../spec/secret-files.txt")).stream()
                        .filter(line -> !line.isEmpty() && !line.startsWith("#"))
                        .toList();
        assertTrue(cases.size() > 50);
        for (String line : cases) {
            String[] fields = line.split("\t");
            Path file = Files.write(folder.resolve(fields[0]), bytes(fields[1]));
            if (fields[2].equals("ok")) {
                assertArrayEquals(bytes(fields[3]), secretIn(file), fields[0]);
                continue;
            }
            String message = fails(Kind.INVALID_ARGUMENT, () -> secretIn(file)).getMessage();
            String why = message.split("can't be used: ")[1].toLowerCase(Locale.ROOT);
            assertTrue(fields[3].equals("0") || why.startsWith("line " + fields[3] + ":"), message);
            assertTrue(why.contains(WORDS.getOrDefault(fields[4], fields[4])), message);
            assertFalse(why.contains("0123456789"), message);
        }
    }

    private static byte[] secretIn(Path file) {
        return SecretFile.follow(file, new Log(new SilentLogger())).get();
    }

    private static byte[] bytes(String hex) {
        return hex.equals("-") ? new byte[0] : HexFormat.of().parseHex(hex);
    }
}
