package io.github.ticketingproject.boot;

import io.github.ticketingproject.TicketingClient;
import io.github.ticketingproject.TicketingException;
import org.springframework.boot.health.contributor.AbstractHealthIndicator;
import org.springframework.boot.health.contributor.Health;

/** Reports whether a server responds within the client's reply timeout. */
public final class TicketingHealthIndicator extends AbstractHealthIndicator {
    private final TicketingClient client;

    /**
     * Creates an indicator.
     *
     * @param client the client to check
     */
    public TicketingHealthIndicator(TicketingClient client) {
        this.client = client;
    }

    @Override
    protected void doHealthCheck(Health.Builder health) {
        try {
            client.ping();
            health.up();
        } catch (TicketingException e) {
            health.down().withDetail("error", e.getMessage()); // The client logs an outage once.
        } catch (InterruptedException e) {
            Thread.currentThread().interrupt();
            health.unknown();
        }
    }
}
