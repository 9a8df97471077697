package io.github.ticketingproject;

import static org.junit.jupiter.api.Assertions.assertDoesNotThrow;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import io.github.ticketingproject.TicketingException.Kind;
import java.io.InputStream;
import java.nio.file.Files;
import java.nio.file.Path;
import java.security.Key;
import java.security.KeyStore;
import java.security.Security;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.Base64;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import javax.net.ssl.SSLContext;
import javax.net.ssl.TrustManagerFactory;
import org.junit.jupiter.api.Tag;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

/** Tests TLS with a private CA and client certificates. */
@Tag("slow")
class TlsTest {
    private static final String PASSWORD = "password";

    /** The names 127.0.0.1 and lock_server in DER, because keytool refuses an underscore. */
    private static final String NAMES = "3013" + "87047f000001" + "820b6c6f636b5f736572766572";

    @TempDir Path folder;

    @Test
    void mutualTlsVerifiesBothSidesAgainstAPrivateAuthority() throws Exception {
        keytool("-genkeypair", "-keyalg", "EC", "-alias", "ca", "-dname", "CN=ca", "-ext", "bc:c");
        Path authority = folder.resolve("ca.pem");
        keytool("-exportcert", "-rfc", "-alias", "ca", "-file", authority.toString());
        sign("server");
        sign("client");
        String[] options = {
            "--tls-cert",
            file("server.pem"),
            "--tls-key",
            file("server.key"),
            "--tls-client-ca",
            authority.toString()
        };
        try (TestServer server = new TestServer(options)) {
            Path certificate = folder.resolve("client.pem");
            Path key = folder.resolve("client.key");
            ClientBuilder builder = server.client().tlsAuthority(authority);
            refused("asks for a certificate", builder);
            builder.tlsCertificate(certificate, key);
            try (TicketingClient client = builder.build()) {
                client.acquire("tls").release();
            }
            refused("not trusted", builder.tlsServerName("else.example"));
            refused("not trusted", server.client());
            builder.tlsServerName("").build().close(); // REQ-TLS-VERIFY: the URL's host counts.
            refused("not trusted", builder.url("ticketings://localhost:" + server.port()));
            variablesNameFilesThatAreReadForEachConnection(server);
            theLastGoodKeyIsKept(server);
            aPipeIsReadOnce(server);
            aNameWithAnUnderscoreIsVerified(server);
            theDefaultKeyStoreTypeIsUsedOnlyIfPkcs12Fails(server);
        }
    }

    /** PKCS12 lacks the algorithm that protects a key, as with Bouncy Castle in approved mode. */
    private void theDefaultKeyStoreTypeIsUsedOnlyIfPkcs12Fails(TestServer server) {
        ClientBuilder builder =
                server.client()
                        .tlsAuthority(folder.resolve("ca.pem"))
                        .tlsCertificate(folder.resolve("client.pem"), folder.resolve("client.key"));
        String protection = "keystore.pkcs12.keyProtectionAlgorithm";
        String usualType = KeyStore.getDefaultType();
        try {
            Security.setProperty("keystore.type", "unknown");
            assertDoesNotThrow(() -> builder.build().close());

            System.setProperty(protection, "unapproved");
            TicketingException error = ClientTest.fails(Kind.INVALID_ARGUMENT, builder::build);
            assertTrue(error.getMessage().contains("Key protection"), error.getMessage());

            Security.setProperty("keystore.type", "JKS");
            assertDoesNotThrow(() -> builder.build().close());
        } finally {
            System.clearProperty(protection);
            Security.setProperty("keystore.type", usualType);
        }
    }

    /** REQ-TLS-VERIFY */
    private void aNameWithAnUnderscoreIsVerified(TestServer server) throws Exception {
        ClientBuilder builder =
                server.client()
                        .tlsCertificate(folder.resolve("client.pem"), folder.resolve("client.key"));
        refused("not trusted", builder.tlsServerName("lock_server"));
        builder.tlsAuthority(folder.resolve("ca.pem")).build().close();
        builder.tlsServerName("LOCK_Server").build().close();
        refused("not for other_server", builder.tlsServerName("other_server"));

        KeyStore store =
                KeyStore.getInstance(folder.resolve("store").toFile(), PASSWORD.toCharArray());
        TrustManagerFactory trust = TrustManagerFactory.getInstance("PKIX");
        trust.init(store);
        SSLContext context = SSLContext.getInstance("TLS");
        context.init(null, trust.getTrustManagers(), null);
        refused("underscore", server.client().tlsContext(context).tlsServerName("lock_server"));
    }

    /** REQ-TLS-VARIABLES REQ-TLS-REREAD */
    private void variablesNameFilesThatAreReadForEachConnection(TestServer server)
            throws Exception {
        Path authority = Files.copy(folder.resolve("client.pem"), folder.resolve("renewed.pem"));
        ClientBuilder builder =
                SettingsTest.builder(
                        Map.of(
                                "TICKETING_URL", server.url(),
                                "TICKETING_CA_FILE", authority + "\n",
                                "TICKETING_CLIENT_CERT_FILE", file("client.pem"),
                                "TICKETING_CLIENT_KEY_FILE", file("client.key")));
        SilentLogger log = new SilentLogger();
        try (TicketingClient client = builder.logger(log).buildLazy()) {
            CompletableFuture<Ticket> acquired = client.acquireAsync("renewed");
            TestServer.eventually("the old file fails", () -> log.count("not trusted") > 0);
            Files.delete(authority);
            TestServer.eventually("the file is missed", () -> log.count("does not exist") > 0);
            Files.copy(folder.resolve("ca.pem"), authority);
            acquired.get().release();
        }
    }

    /** REQ-TLS-REREAD */
    private void theLastGoodKeyIsKept(TestServer server) throws Exception {
        Path key = Files.copy(folder.resolve("client.key"), folder.resolve("changing.key"));
        String good = Files.readString(key);
        Map<String, String> faults =
                Map.of(
                        "does not exist", "",
                        "no unencrypted key", "rubbish",
                        "does not match", Files.readString(folder.resolve("server.key")));
        SilentLogger log = new SilentLogger();
        try (Relay relay = new Relay(server);
                TicketingClient client = through(relay, key).logger(log).build()) {
            Ticket ticket = client.acquire("kept");
            for (Map.Entry<String, String> fault : faults.entrySet()) {
                Files.delete(key);
                if (!fault.getValue().isEmpty()) {
                    Files.writeString(key, fault.getValue());
                }
                relay.reconnect(client);
                relay.reconnect(client);
                Files.writeString(key, good);
                relay.reconnect(client);
            }
            ticket.release();
        }
        for (String words : faults.keySet()) {
            TestServer.eventually(words, () -> log.count(words) > 0);
            assertEquals(1, log.count(words), words);
        }
    }

    private void aPipeIsReadOnce(TestServer server) throws Exception {
        Path pipe = SettingsTest.pipe(folder, Files.readString(folder.resolve("client.key")));
        SilentLogger log = new SilentLogger();
        try (Relay relay = new Relay(server);
                TicketingClient client = through(relay, pipe).logger(log).build()) {
            relay.reconnect(client);
        }
        assertEquals(0, log.count("can't be used"));
    }

    private ClientBuilder through(Relay relay, Path key) {
        return relay.client()
                .url(relay.url().replace("ticketing:", "ticketings:"))
                .tlsAuthority(folder.resolve("ca.pem"))
                .tlsCertificate(folder.resolve("client.pem"), key);
    }

    private static void refused(String why, ClientBuilder builder) {
        TicketingException error = ClientTest.fails(Kind.CONNECTION, builder::build);
        assertTrue(error.getMessage().contains(why), error.getMessage());
    }

    /** Writes a CA-signed certificate and its private key to disk. */
    private void sign(String name) throws Exception {
        keytool("-genkeypair", "-keyalg", "EC", "-alias", name, "-dname", "CN=" + name);
        keytool("-certreq", "-alias", name, "-file", file("request"));
        keytool(
                "-gencert",
                "-rfc",
                "-alias",
                "ca",
                "-ext",
                "2.5.29.17=" + NAMES,
                "-infile",
                file("request"),
                "-outfile",
                file(name + ".pem"));
        KeyStore store = KeyStore.getInstance("PKCS12");
        try (InputStream input = Files.newInputStream(folder.resolve("store"))) {
            store.load(input, PASSWORD.toCharArray());
        }
        Key key = store.getKey(name, PASSWORD.toCharArray());
        String text = Base64.getMimeEncoder().encodeToString(key.getEncoded());
        Files.writeString(
                folder.resolve(name + ".key"),
                "-----BEGIN PRIVATE KEY-----\n" + text + "\n-----END PRIVATE KEY-----\n");
    }

    private String file(String name) {
        return folder.resolve(name).toString();
    }

    private void keytool(String... arguments) throws Exception {
        String tool = Path.of(System.getProperty("java.home"), "bin", "keytool").toString();
        List<String> words = new ArrayList<>(List.of(tool, "-J-XX:TieredStopAtLevel=1"));
        words.addAll(Arrays.asList(arguments));
        words.addAll(List.of("-keystore", file("store"), "-storetype", "PKCS12"));
        words.addAll(List.of("-storepass", PASSWORD));
        Process process = new ProcessBuilder(words).redirectErrorStream(true).start();
        String printed = new String(process.getInputStream().readAllBytes());
        assertEquals(0, process.waitFor(), printed);
    }
}
