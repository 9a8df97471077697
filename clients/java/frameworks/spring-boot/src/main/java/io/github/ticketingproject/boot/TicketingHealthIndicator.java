package io.github.ticketingproject.boot;

import io.github.ticketingproject.TicketingClient;
import org.springframework.boot.health.contributor.AbstractHealthIndicator;
import org.springframework.boot.health.contributor.Health;

/** Reports whether a server responds within the client's reply timeout, and grants locks. */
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
            HealthCheck.problem(client)
                    .ifPresentOrElse(why -> health.down().withDetail("error", why), health::up);
        } catch (InterruptedException _) {
            Thread.currentThread().interrupt();
            health.unknown();
        }
    }
}
