package example;

import io.github.ticketingproject.TicketingClient;
import io.github.ticketingproject.integration.TicketingLockRegistry;
import java.time.Duration;
import java.util.ConcurrentModificationException;
import org.springframework.dao.CannotAcquireLockException;

public final class RegistryApplication {
    public static void main(String[] arguments) throws InterruptedException {
        var client = TicketingClient.builder().buildLazy();
        var registry = new TicketingLockRegistry(client, Duration.ofSeconds(2));
        var lock = registry.obtain("report");
        while (true) {
            try {
                lock.lock();
                try {
                    Job.run(lock.ticket().token());
                } finally {
                    lock.unlock();
                }
            } catch (CannotAcquireLockException | ConcurrentModificationException e) {
                System.err.println(e);
            }
        }
    }
}
