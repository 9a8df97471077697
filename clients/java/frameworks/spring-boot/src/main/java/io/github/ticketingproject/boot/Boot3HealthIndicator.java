package io.github.ticketingproject.boot;

import io.github.ticketingproject.TicketingClient;
import org.springframework.boot.actuate.health.AbstractHealthIndicator;
import org.springframework.boot.actuate.health.Health;

/** The health indicator for Spring Boot 3, whose health classes are in another package. */
final class Boot3HealthIndicator extends AbstractHealthIndicator {
    private final TicketingClient client;

    Boot3HealthIndicator(TicketingClient client) {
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
