package io.github.ticketingproject.adapter;

import io.github.ticketingproject.AcquireOptions;
import io.github.ticketingproject.ClientBuilder;
import io.github.ticketingproject.TicketingClient;
import io.github.ticketingproject.TicketingException;
import java.nio.charset.StandardCharsets;
import java.nio.file.Path;
import java.time.Duration;
import java.util.Optional;
import java.util.function.Consumer;

/**
 * Translates the options in a harness request into client API options. Omitted options are left
 * unset.
 */
final class Options {
    private Options() {}

    static ClientBuilder builder(Fields fields) {
        ClientBuilder builder = TicketingClient.builder().logger(new StderrLogger());
        text(fields, "url", builder::url);
        text(fields, "name", builder::name);
        text(fields, "label", builder::label);
        text(fields, "key_prefix", builder::keyPrefix);
        text(fields, "tls_server_name", builder::tlsServerName);
        text(fields, "tls_ca", path -> builder.tlsAuthority(Path.of(path)));
        text(
                fields,
                "tls_cert",
                path -> builder.tlsCertificate(Path.of(path), Path.of(textOf(fields, "tls_key"))));
        bytes(fields, "secret", builder::secret);
        bytes(fields, "seed", builder::seed);
        bytes(fields, "fingerprint", builder::fingerprint);
        duration(fields, "lease").ifPresent(builder::lease);
        duration(fields, "wait").ifPresent(builder::waitTimeout);
        duration(fields, "connect_for").ifPresent(builder::connectFor);
        duration(fields, "reply_timeout").ifPresent(builder::replyTimeout);
        if (fields.has("client_id")) {
            builder.clientId(fields.number("client_id"));
        }
        if (fields.has("release_on_close")) {
            builder.releaseOnClose(fields.flag("release_on_close"));
        }
        return builder;
    }

    static AcquireOptions acquire(Fields fields) {
        AcquireOptions options = new AcquireOptions().withShared(fields.flag("shared"));
        if (fields.has("limit")) {
            options = options.withLimit(limit(fields));
        }
        Optional<Duration> lease = duration(fields, "lease");
        Optional<Duration> wait = duration(fields, "wait");
        if (lease.isPresent()) {
            options = options.withLease(lease.get());
        }
        if (wait.isPresent()) {
            options = options.withWaitTimeout(wait.get());
        }
        return fields.has("auto_extend")
                ? options.withAutoExtend(fields.flag("auto_extend"))
                : options;
    }

    /** Returns the limit, or refuses it if it can't be written as an int. */
    static int limit(Fields fields) {
        try {
            return Integer.parseInt(fields.word("limit", ""));
        } catch (NumberFormatException _) {
            throw new TicketingException(
                    TicketingException.Kind.INVALID_ARGUMENT, "the limit is not an int");
        }
    }

    static Optional<Duration> duration(Fields fields, String name) {
        if (fields.has(name + "_ns")) {
            return Optional.of(Duration.ofNanos(fields.number(name + "_ns")));
        }
        return fields.has(name + "_ms")
                ? Optional.of(Duration.ofMillis(fields.number(name + "_ms")))
                : Optional.empty();
    }

    private static void text(Fields fields, String name, Consumer<String> option) {
        if (fields.has(name)) {
            option.accept(textOf(fields, name));
        }
    }

    private static String textOf(Fields fields, String name) {
        return new String(fields.bytes(name), StandardCharsets.UTF_8);
    }

    private static void bytes(Fields fields, String name, Consumer<byte[]> option) {
        if (fields.has(name)) {
            option.accept(fields.bytes(name));
        }
    }
}
