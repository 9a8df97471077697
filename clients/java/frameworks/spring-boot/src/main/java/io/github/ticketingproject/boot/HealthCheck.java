package io.github.ticketingproject.boot;

import io.github.ticketingproject.Inspection;
import io.github.ticketingproject.TicketingClient;
import io.github.ticketingproject.TicketingException;
import io.github.ticketingproject.TicketingException.Kind;
import io.github.ticketingproject.support.Acquiring;
import java.util.Optional;

/** The check behind the health indicators. */
final class HealthCheck {
    /** Any key shows a pause, and this one fits behind the longest prefix. */
    private static final String KEY = "h";

    private HealthCheck() {}

    /** Returns why the client can't get locks now. It logs nothing: the client logs an outage. */
    static Optional<String> problem(TicketingClient client) throws InterruptedException {
        try {
            client.ping();
            inspect(client).ifPresent(Acquiring::checkNotPaused);
            return Optional.empty();
        } catch (TicketingException e) {
            return Optional.of(e.getMessage());
        } catch (UnsupportedOperationException _) {
            return Optional.empty(); // The application's own client has no inspect.
        }
    }

    private static Optional<Inspection> inspect(TicketingClient client)
            throws InterruptedException {
        try {
            return Optional.ofNullable(client.inspect(KEY));
        } catch (TicketingException e) {
            // An application without a key prefix may write its team's prefix into each key.
            if (e.kind() == Kind.AUTH && !client.hasKeyPrefix()) {
                return Optional.empty();
            }
            throw e;
        }
    }
}
