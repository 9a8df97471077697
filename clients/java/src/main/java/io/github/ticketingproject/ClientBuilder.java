package io.github.ticketingproject;

import io.github.ticketingproject.core.Arguments;
import io.github.ticketingproject.core.Labels;
import io.github.ticketingproject.core.Settings;
import io.github.ticketingproject.core.Urls;
import io.github.ticketingproject.wire.ConstantsGen;
import java.io.IOException;
import java.lang.System.Logger.Level;
import java.net.InetAddress;
import java.net.UnknownHostException;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.security.SecureRandom;
import java.time.Duration;
import java.util.Objects;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Executor;
import java.util.function.Consumer;
import java.util.function.Supplier;
import java.util.function.UnaryOperator;
import javax.net.ssl.SSLContext;
import javax.net.ssl.SSLSocketFactory;

/**
 * Configures and connects a client. An option set here overrides the corresponding environment
 * variable. All setters return this builder.
 */
public final class ClientBuilder {
    /** The version of this client. */
    static final String VERSION = "1.3.0";

    private static final int SEED_BYTES = 16;

    private String url;
    private byte[] secret;
    private String name;
    private byte[] label;
    private byte[] keyPrefix;
    private AcquireOptions defaults = new AcquireOptions();
    private SSLContext tlsContext;
    private Path tlsAuthority;
    private Path tlsCertificate;
    private Path tlsKey;
    private String tlsServerName;
    private byte[] fingerprint;
    private long connectForMs;
    private long replyTimeoutMs = ConstantsGen.CLIENT_REPLY_TIMEOUT_MS;
    private boolean releaseOnClose;
    private Consumer<? super Event> onEvent;
    private Consumer<? super Throwable> onFatalError;
    private Executor executor;
    private LookUps.Resolver resolver = LookUps::resolve;
    private System.Logger logger;
    private Long clientId;
    private byte[] seed;

    private Environment environment = new Environment(System::getenv);

    ClientBuilder() {}

    /**
     * Sets the server URL. Defaults to {@code TICKETING_URL}, falling back to {@code
     * ticketing://127.0.0.1:5225}.
     *
     * @param url {@code ticketing://host:port,host:port}, {@code ticketings://…} for TLS, or {@code
     *     ticketing+unix:///path}. Several endpoints must be the nodes of one cluster
     * @return this builder
     */
    public ClientBuilder url(String url) {
        this.url = Objects.requireNonNull(url, "url");
        return this;
    }

    /**
     * Sets the shared secret used for authentication. Defaults to {@code TICKETING_SECRET}, then to
     * the first secret in the file that {@code TICKETING_SECRET_FILE} names, then to no secret.
     * That file is read again for each connection.
     *
     * @param secret up to 1,024 bytes of UTF-8
     * @return this builder
     */
    public ClientBuilder secret(String secret) {
        return secret(secret.getBytes(StandardCharsets.UTF_8));
    }

    /**
     * Sets a binary secret.
     *
     * @param secret up to 1,024 bytes, which are copied
     * @return this builder
     */
    public ClientBuilder secret(byte[] secret) {
        this.secret = Arguments.secret(secret);
        return this;
    }

    /**
     * Sets the client name, which the server logs and {@code inspect} show. Defaults to {@code
     * TICKETING_NAME}, falling back to the host name and process id.
     *
     * @param name the name; control characters are replaced with underscores. A name that is too
     *     long is cut and ends in "…", and the client logs a warning
     * @return this builder
     */
    public ClientBuilder name(String name) {
        this.name = Objects.requireNonNull(name, "name");
        return this;
    }

    /**
     * Sets a prefix that is added to every key sent to the server. It counts towards the 128-byte
     * limit. Tickets report their keys without the prefix. The client never takes its prefix from
     * {@code TICKETING_KEY_PREFIX}, so it needs this option if that variable is set. An empty
     * prefix then means none, and any other prefix that differs from the variable causes a warning.
     *
     * @param keyPrefix up to 127 bytes of UTF-8
     * @return this builder
     */
    public ClientBuilder keyPrefix(String keyPrefix) {
        this.keyPrefix = Arguments.keyPrefix(keyPrefix);
        return this;
    }

    /**
     * Sets the default lease for every acquire.
     *
     * @param lease see {@link AcquireOptions#withLease}
     * @return this builder
     */
    public ClientBuilder lease(Duration lease) {
        defaults = defaults.withLease(lease);
        return this;
    }

    /**
     * Sets the default wait timeout for every acquire.
     *
     * @param timeout see {@link AcquireOptions#withWaitTimeout}
     * @return this builder
     */
    public ClientBuilder waitTimeout(Duration timeout) {
        defaults = defaults.withWaitTimeout(timeout);
        return this;
    }

    /**
     * Sets whether leases are renewed by default.
     *
     * @param autoExtend see {@link AcquireOptions#withAutoExtend}
     * @return this builder
     */
    public ClientBuilder autoExtend(boolean autoExtend) {
        defaults = defaults.withAutoExtend(autoExtend);
        return this;
    }

    /**
     * Sets the certificate authority that signs the servers' certificates. Defaults to {@code
     * TICKETING_CA_FILE}, then to Java's trust store. The file is read again for each connection.
     * If it has become unusable, the client keeps its last good content and logs a warning.
     *
     * @param file certificates in PEM format
     * @return this builder
     */
    public ClientBuilder tlsAuthority(Path file) {
        tlsAuthority = Objects.requireNonNull(file, "file");
        return this;
    }

    /**
     * Sets the client certificate, for servers that request one. Defaults to {@code
     * TICKETING_CLIENT_CERT_FILE} and {@code TICKETING_CLIENT_KEY_FILE}. The files are read again
     * for each connection. If they have become unusable, the client keeps their last good content
     * and logs a warning.
     *
     * @param certificate the certificate and its chain, in PEM format
     * @param key the private key, in PEM format (PKCS #8)
     * @return this builder
     */
    public ClientBuilder tlsCertificate(Path certificate, Path key) {
        tlsCertificate = Objects.requireNonNull(certificate, "certificate");
        tlsKey = Objects.requireNonNull(key, "key");
        return this;
    }

    /**
     * Sets the name that the servers' certificates must match. Defaults to the host in the URL.
     *
     * @param name a host name; an empty name selects the default
     * @return this builder
     */
    public ClientBuilder tlsServerName(String name) {
        tlsServerName = Objects.requireNonNull(name, "name").isBlank() ? null : name.strip();
        return this;
    }

    /**
     * Sets a TLS context to use instead of PEM files.
     *
     * @param context the context
     * @return this builder
     */
    public ClientBuilder tlsContext(SSLContext context) {
        tlsContext = Objects.requireNonNull(context, "context");
        return this;
    }

    /**
     * Pins the client to the cluster with the given fingerprint.
     *
     * @param fingerprint the 32-byte cluster fingerprint
     * @return this builder
     */
    public ClientBuilder fingerprint(byte[] fingerprint) {
        this.fingerprint =
                checkLength("the fingerprint", fingerprint, ConstantsGen.FINGERPRINT_BYTES);
        return this;
    }

    /**
     * Sets how long to keep trying to connect. By default, each endpoint is tried once.
     *
     * @param duration how long to keep trying; 0 means that each endpoint is tried once
     * @return this builder
     */
    public ClientBuilder connectFor(Duration duration) {
        connectForMs = Arguments.timeoutMs("connectFor", duration);
        return this;
    }

    /**
     * Sets how long a try-acquire, extend, release, adopt, inspect or ping call waits for a reply.
     * Defaults to 10 seconds.
     *
     * @param timeout a positive duration
     * @return this builder
     */
    public ClientBuilder replyTimeout(Duration timeout) {
        replyTimeoutMs =
                Arguments.timeoutMs("replyTimeout", Arguments.notZero("replyTimeout", timeout));
        return this;
    }

    /**
     * Sets whether {@link TicketingClient#close()} releases the tickets that are still held.
     * Defaults to false. Turn it on only if no work can still be running when you close the client.
     *
     * @param releaseOnClose if true, closing frees the keys even under running work
     * @return this builder
     */
    public ClientBuilder releaseOnClose(boolean releaseOnClose) {
        this.releaseOnClose = releaseOnClose;
        return this;
    }

    /**
     * Sets a hook that receives events one at a time, in order, on a dedicated thread. A slow hook
     * delays later events, but does not slow down the client. Once 1,024 events are queued, the
     * client drops new ones and logs a warning.
     *
     * @param hook the hook
     * @return this builder
     */
    public ClientBuilder onEvent(Consumer<? super Event> hook) {
        onEvent = Objects.requireNonNull(hook, "hook");
        return this;
    }

    /**
     * Sets a hook that is called if an error stops the client for good, so that the program can
     * fail its liveness check. A shortage of memory or threads normally doesn't stop the client.
     *
     * @param hook the hook, which receives the error on a separate thread
     * @return this builder
     */
    public ClientBuilder onFatalError(Consumer<? super Throwable> hook) {
        onFatalError = Objects.requireNonNull(hook, "hook");
        return this;
    }

    /**
     * Sets the executor that runs callbacks attached to this client's futures. By default, the
     * client starts threads for them as needed. Callbacks on {@link Ticket#lost()} always run on
     * those threads, so that a busy executor can't delay the notice of a loss.
     *
     * <p>If your executor rejects a task, or tries to run it on the submitting thread as {@code
     * Runnable::run} does, the client falls back to its default.
     *
     * @param executor an executor that runs tasks on its own threads
     * @return this builder
     */
    public ClientBuilder executor(Executor executor) {
        this.executor = Objects.requireNonNull(executor, "executor");
        return this;
    }

    /**
     * Sets the logger. Defaults to the platform logger named {@code io.github.ticketingproject}.
     * The logger is called on a separate thread. Once 1,024 lines are queued for it, the client
     * drops new ones.
     *
     * @param logger the logger
     * @return this builder
     */
    public ClientBuilder logger(System.Logger logger) {
        this.logger = Objects.requireNonNull(logger, "logger");
        return this;
    }

    /**
     * Sets where the client reads its environment variables, such as {@code TICKETING_URL}.
     * Defaults to {@link System#getenv(String)}.
     *
     * @param variables a function that returns a variable's value, or null if it is unset
     * @return this builder
     */
    public ClientBuilder environment(UnaryOperator<String> variables) {
        environment = new Environment(Objects.requireNonNull(variables, "variables"));
        return this;
    }

    /**
     * Sets the client id, for deterministic tests. By default, the id is random.
     *
     * @param clientId any number
     * @return this builder
     */
    public ClientBuilder clientId(long clientId) {
        this.clientId = clientId;
        return this;
    }

    /**
     * Sets the seed for nonces, for deterministic tests. By default, the seed is random.
     *
     * @param seed 16 bytes
     * @return this builder
     */
    public ClientBuilder seed(byte[] seed) {
        this.seed = checkLength("the seed", seed, SEED_BYTES);
        return this;
    }

    /**
     * Sets the client's full label, for deterministic tests. By default, the label consists of the
     * name, the language and the version.
     *
     * @param label 1 to 64 bytes of UTF-8 without control characters
     * @return this builder
     */
    public ClientBuilder label(String label) {
        this.label = Labels.given(label);
        return this;
    }

    /** Replaces the JVM's resolver, for the client's own tests. */
    ClientBuilder resolver(LookUps.Resolver resolver) {
        this.resolver = resolver;
        return this;
    }

    private static byte[] checkLength(String name, byte[] given, int length) {
        if (given.length != length) {
            throw Arguments.invalid(
                    name + " must have " + length + " bytes (got " + given.length + ")");
        }
        return given.clone();
    }

    /**
     * Creates and connects a client.
     *
     * @return the client, which you must close
     * @throws TicketingException with the kind {@code CONNECTION} if no server could be reached,
     *     {@code AUTH} if the secret is wrong, or {@code INVALID_ARGUMENT} if an option is invalid
     * @throws InterruptedException if the thread is interrupted
     */
    public TicketingClient build() throws InterruptedException {
        ConnectedClient client = create();
        client.open();
        return client;
    }

    /**
     * Asynchronous version of {@link #build()}.
     *
     * @return a future that completes with the client. Cancelling it closes the client and frees
     *     its resources
     */
    public CompletableFuture<TicketingClient> buildAsync() {
        return create().openAsync();
    }

    /**
     * Creates a client that connects on first use, so that a program can start before the server
     * does. A call treats an unreachable server as it does after a lost connection: an acquire
     * waits until its wait timeout, and other calls wait until the reply timeout.
     *
     * @return the client, which you must close
     * @throws TicketingException with the kind {@code INVALID_ARGUMENT} if an option is invalid
     */
    public TicketingClient buildLazy() {
        if (connectForMs > 0) {
            throw Arguments.invalid(
                    "connectFor() applies only to build(): a lazy client never stops trying");
        }
        return create();
    }

    private ConnectedClient create() {
        String fallback = "ticketing://127.0.0.1:" + ConstantsGen.DEFAULT_PORT;
        Urls.Target target = Urls.parse(Objects.requireNonNullElse(givenUrl(), fallback));
        Log log = new Log(logger);
        Supplier<SSLSocketFactory> tls = tls(target.tls(), log);
        byte[] given = secret;
        Supplier<byte[]> secrets = given != null ? () -> given : environment.secret(log);
        Transport transport = new Transport(tls, tlsContext == null, tlsServerName, secrets);
        EventHook hook = onEvent == null ? null : new EventHook(onEvent, log);
        environment.checkPrefix(keyPrefix, log);
        if (label == null) {
            Labels.warningIfCut(chosenName(), VERSION)
                    .ifPresent(text -> log.write(Level.WARNING, text));
        }
        Settings settings = settings(target);
        Driver driver = new Driver(settings, transport, resolver, log, hook, onFatalError);
        return new ConnectedClient(driver, executor, settings.keyPrefix().length > 0);
    }

    /** Returns the URL from the option or the variable, or null if neither has one. */
    private String givenUrl() {
        return url != null ? url : environment.text("TICKETING_URL", null);
    }

    /** Returns the supplier of a socket factory for each connection, or null without TLS. */
    private Supplier<SSLSocketFactory> tls(boolean isTls, Log log) {
        boolean hasFiles = tlsAuthority != null || tlsCertificate != null;
        if (!isTls) {
            if (hasFiles || tlsContext != null || tlsServerName != null) {
                throw Arguments.invalid(
                        "a TLS option is set, but the URL does not begin with ticketings://");
            }
            return null;
        }
        if (hasFiles && tlsContext != null) {
            throw Arguments.invalid("set either tlsContext() or files for TLS, not both");
        }
        return tlsContext != null ? tlsContext::getSocketFactory : pemFiles(log)::sockets;
    }

    private PemFiles pemFiles(Log log) {
        Path authority =
                tlsAuthority != null ? tlsAuthority : environment.path("TICKETING_CA_FILE");
        Path certificate =
                tlsCertificate != null
                        ? tlsCertificate
                        : environment.path("TICKETING_CLIENT_CERT_FILE");
        Path key = tlsKey != null ? tlsKey : environment.path("TICKETING_CLIENT_KEY_FILE");
        if (certificate == null && key != null) {
            throw Arguments.invalid(
                    "TICKETING_CLIENT_KEY_FILE is set, but TICKETING_CLIENT_CERT_FILE is not");
        }
        return new PemFiles(authority, certificate, key != null ? key : certificate, log);
    }

    Settings settings(Urls.Target target) {
        SecureRandom random = new SecureRandom();
        byte[] drawn = new byte[SEED_BYTES];
        random.nextBytes(drawn);
        return new Settings(
                target.endpoints(),
                givenUrl() == null,
                clientId != null ? clientId : random.nextLong(),
                clientId == null,
                seed != null ? seed : drawn,
                label != null ? label : Labels.of(nameOrDefault(), VERSION),
                secret != null
                        ? "the option secret(), not from TICKETING_SECRET or a file"
                        : environment.secretSource(),
                fingerprint,
                keyPrefix != null ? keyPrefix : new byte[0],
                defaults.terms(),
                Duration.ofMillis(connectForMs).toNanos(),
                Duration.ofMillis(replyTimeoutMs).toNanos(),
                releaseOnClose,
                onEvent != null);
    }

    private String chosenName() {
        return name != null ? name : environment.text("TICKETING_NAME", "");
    }

    private String nameOrDefault() {
        String given = chosenName();
        return given.isEmpty() ? hostName() + ":" + ProcessHandle.current().pid() : given;
    }

    /**
     * Returns this machine's host name. Uses name resolution only as a last resort, because a DNS
     * lookup may block.
     */
    private String hostName() {
        String known = environment.text("HOSTNAME", environment.text("COMPUTERNAME", ""));
        try {
            known = Files.readString(Path.of("/proc/sys/kernel/hostname")).strip();
        } catch (IOException _) {
            // Ignore the error: the file exists only on Linux.
        }
        if (!known.isEmpty()) {
            return known;
        }
        try {
            return InetAddress.getLocalHost().getHostName();
        } catch (UnknownHostException _) {
            return "unknown";
        }
    }
}
