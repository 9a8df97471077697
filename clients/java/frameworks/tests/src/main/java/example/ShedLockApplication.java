package example;

import io.github.ticketingproject.TicketingClient;
import io.github.ticketingproject.shedlock.TicketingLockProvider;
import java.time.Duration;
import java.time.Instant;
import net.javacrumbs.shedlock.core.DefaultLockingTaskExecutor;
import net.javacrumbs.shedlock.core.LockConfiguration;
import net.javacrumbs.shedlock.support.LockException;

public final class ShedLockApplication {
    public static void main(String[] arguments) throws InterruptedException {
        var client = TicketingClient.builder().buildLazy();
        var executor = new DefaultLockingTaskExecutor(new TicketingLockProvider(client));
        Runnable task = () -> Job.run(TicketingLockProvider.currentTicket().token());
        while (true) {
            Duration atMost = Duration.ofSeconds(2);
            Duration atLeast = Duration.ofMillis(200);
            try {
                executor.executeWithLock(
                        task, new LockConfiguration(Instant.now(), "report", atMost, atLeast));
            } catch (LockException e) {
                System.err.println(e);
            }
            Thread.sleep(50);
        }
    }
}
