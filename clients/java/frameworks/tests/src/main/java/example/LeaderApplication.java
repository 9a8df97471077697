package example;

import io.github.ticketingproject.Ticket;
import io.github.ticketingproject.TicketingClient;
import io.github.ticketingproject.integration.TicketingLockRegistry;
import java.time.Duration;
import java.util.concurrent.atomic.AtomicReference;
import org.springframework.integration.leader.Context;
import org.springframework.integration.leader.DefaultCandidate;
import org.springframework.integration.support.leader.LockRegistryLeaderInitiator;

public final class LeaderApplication {
    public static void main(String[] arguments) throws InterruptedException {
        var client = TicketingClient.builder().keyPrefix("billing/").buildLazy();
        var registry = new TicketingLockRegistry(client, Duration.ofSeconds(2));
        var leadership = new AtomicReference<Ticket>();
        var candidate =
                new DefaultCandidate() {
                    @Override
                    public void onGranted(Context context) {
                        leadership.set(registry.obtain(getRole()).ticket());
                    }

                    @Override
                    public void onRevoked(Context context) {
                        leadership.set(null);
                    }
                };
        var initiator = new LockRegistryLeaderInitiator(registry, candidate);
        initiator.setApplicationEventPublisher(System.err::println);
        initiator.start();
        while (true) {
            Ticket ticket = leadership.get();
            // The initiator notices a loss only at its next heartbeat.
            if (ticket != null && ticket.remaining().toMillis() > 500) {
                Job.run(ticket.token());
            }
            Thread.sleep(20);
        }
    }
}
