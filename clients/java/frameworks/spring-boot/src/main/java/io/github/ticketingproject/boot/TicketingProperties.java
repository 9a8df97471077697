package io.github.ticketingproject.boot;

import com.fasterxml.jackson.annotation.JsonIgnore;
import io.github.ticketingproject.ClientBuilder;
import io.github.ticketingproject.TicketingClient;
import java.lang.System.Logger.Level;
import java.nio.file.Path;
import java.time.Duration;
import java.util.HexFormat;
import java.util.List;
import java.util.Optional;
import java.util.regex.Matcher;
import java.util.regex.Pattern;
import org.springframework.boot.context.properties.ConfigurationProperties;
import org.springframework.boot.context.properties.bind.Binder;
import org.springframework.core.env.Environment;

/**
 * The client's options, as in {@link ClientBuilder}. An empty property counts as unset.
 *
 * @param url Server URL, such as ticketing://host:5225.
 * @param secret Shared secret.
 * @param name Client name that the server shows. Defaults to the host name and process id.
 * @param keyPrefix Prefix that is added to every key.
 * @param lease How soon a key is free after the application dies or is cut off. Defaults to 30
 *     seconds.
 * @param waitTimeout Default wait timeout of the client's own acquire methods.
 * @param autoExtend Whether the client's own acquire methods renew leases. Defaults to true.
 * @param replyTimeout How long a call waits for the server's reply. Defaults to 10 seconds.
 * @param connectFor How long startup waits for a server before it fails. By default, the
 *     application starts without one.
 * @param releaseOnClose Whether shutdown releases the locks of threads that are still working.
 *     Defaults to false.
 * @param fingerprint Required cluster fingerprint, in hexadecimal.
 * @param tlsAuthority PEM file with the authority that signs the servers' certificates.
 * @param tlsCertificate PEM file with the client certificate.
 * @param tlsKey PEM file with the client's private key. Defaults to the certificate's file.
 * @param tlsServerName Name that the servers' certificates must match.
 */
@ConfigurationProperties("ticketing")
public record TicketingProperties(
        String url,
        @JsonIgnore String secret,
        String name,
        String keyPrefix,
        Duration lease,
        Duration waitTimeout,
        Boolean autoExtend,
        Duration replyTimeout,
        Duration connectFor,
        Boolean releaseOnClose,
        String fingerprint,
        String tlsAuthority,
        String tlsCertificate,
        String tlsKey,
        String tlsServerName) {
    private static final Pattern PLACEHOLDER = Pattern.compile("\\$\\{[^}]*}?");

    /** A random secret may contain a placeholder's characters, so only this counts as one. */
    private static final Pattern ONLY_A_PLACEHOLDER = Pattern.compile("\\$\\{[\\w.-]+}");

    /**
     * Returns a builder with these options, for an application that defines its own client.
     *
     * @return a new builder
     * @throws IllegalArgumentException if a property is invalid or has an unresolved placeholder
     */
    public ClientBuilder builder() {
        ClientBuilder builder = TicketingClient.builder();
        if (keyPrefix != null) {
            // Spring has bound this variable already, and may have resolved or overridden it.
            builder.environment(variable ->
                    variable.equals("TICKETING_KEY_PREFIX") ? null : System.getenv(variable));
        }
        text("url", url).ifPresent(builder::url);
        ownSecret().ifPresent(builder::secret);
        text("name", name).ifPresent(builder::name);
        resolved("key-prefix", keyPrefix).map(KeyPrefix::checked).ifPresent(builder::keyPrefix);
        Optional.ofNullable(lease).ifPresent(builder::lease);
        Optional.ofNullable(waitTimeout).ifPresent(builder::waitTimeout);
        Optional.ofNullable(autoExtend).ifPresent(builder::autoExtend);
        Optional.ofNullable(replyTimeout).ifPresent(builder::replyTimeout);
        Optional.ofNullable(connectFor).ifPresent(builder::connectFor);
        Optional.ofNullable(releaseOnClose).ifPresent(builder::releaseOnClose);
        text("fingerprint", fingerprint)
                .map(TicketingProperties::fromHex)
                .ifPresent(builder::fingerprint);
        text("tls-authority", tlsAuthority).map(Path::of).ifPresent(builder::tlsAuthority);
        text("tls-server-name", tlsServerName).ifPresent(builder::tlsServerName);
        Optional<Path> certificate = text("tls-certificate", tlsCertificate).map(Path::of);
        Optional<Path> key = text("tls-key", tlsKey).map(Path::of);
        // Spring also binds TICKETING_TLS_KEY, which is a setting of the servers.
        if (key.isPresent()
                && certificate.isEmpty()
                && !tlsKey.equals(System.getenv("TICKETING_TLS_KEY"))) {
            throw new IllegalArgumentException(
                    "ticketing.tls-key is set, but ticketing.tls-certificate is not");
        }
        certificate.ifPresent(file -> builder.tlsCertificate(file, key.orElse(file)));
        return builder;
    }

    /** Spring reads a bare number as milliseconds, which is rarely what was meant. */
    static void warnOfMissingUnits(Environment environment) {
        for (String name : List.of("lease", "wait-timeout", "reply-timeout", "connect-for")) {
            String property = "ticketing." + name;
            String given = Binder.get(environment).bind(property, String.class).orElse("").strip();
            if (given.matches("\\+?0*[1-9]\\d*")) {
                String text = "%1$s=%2$s has no unit, so it means %2$s ms. Write %2$ss or %2$sms";
                System.getLogger("io.github.ticketingproject.boot")
                        .log(Level.WARNING, text.formatted(property, given));
            }
        }
    }

    /** Spring also binds TICKETING_SECRET. If the client reads it instead, its errors name it. */
    private Optional<String> ownSecret() {
        if (secret == null
                || secret.isEmpty()
                || secret.equals(System.getenv("TICKETING_SECRET"))) {
            return Optional.empty();
        }
        if (ONLY_A_PLACEHOLDER.matcher(secret).matches()) {
            throw new IllegalArgumentException(
                    "ticketing.secret is an unresolved placeholder: set the variable or property that it names");
        }
        return Optional.of(secret);
    }

    private static Optional<String> text(String property, String given) {
        return resolved(property, given).map(String::strip).filter(text -> !text.isEmpty());
    }

    /** Spring binds a placeholder that it can't resolve as if it were the value. */
    private static Optional<String> resolved(String property, String given) {
        if (given == null) {
            return Optional.empty();
        }
        Matcher placeholder = PLACEHOLDER.matcher(given);
        if (placeholder.find()) {
            String text =
                    "ticketing.%s has the unresolved placeholder %s: set that variable or property";
            throw new IllegalArgumentException(text.formatted(property, placeholder.group()));
        }
        return Optional.of(given);
    }

    private static byte[] fromHex(String fingerprint) {
        try {
            return HexFormat.of().parseHex(fingerprint);
        } catch (IllegalArgumentException e) {
            throw new IllegalArgumentException(
                    "ticketing.fingerprint must be hexadecimal (got " + fingerprint + ")", e);
        }
    }

    /** Returns a string without the values, because they include the secret. */
    @Override
    public String toString() {
        return "TicketingProperties";
    }
}
