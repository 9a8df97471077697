import io.github.ticketingproject.TicketingClient;
import io.github.ticketingproject.integration.AbstractTicketingLockRegistry;
import io.github.ticketingproject.integration.BasicTicketingLock;
import io.github.ticketingproject.integration.BasicTicketingLockRegistry;
import io.github.ticketingproject.integration.TicketingLockRegistry;
import io.github.ticketingproject.shedlock.TicketingLockProvider;
import java.time.Duration;
import java.time.Instant;
import net.javacrumbs.shedlock.core.LockConfiguration;

/** Uses what 31feb5d3 added to the framework adapters. Don't adapt it to a later client. */
public class Adapters {
    private static final Duration HOUR = Duration.ofHours(1);

    public static void main(String[] arguments) throws Exception {
        try (var client = TicketingClient.builder().keyPrefix("31feb5d3/").build()) {
            try (var provider = new TicketingLockProvider(client)) {
                var job = new LockConfiguration(Instant.now(), "job", HOUR, Duration.ZERO);
                provider.lock(job).orElseThrow().unlock();
            }
            try (var basic = new BasicTicketingLockRegistry(client, HOUR);
                    AbstractTicketingLockRegistry<?> full = new TicketingLockRegistry(client)) {
                BasicTicketingLock lock = basic.obtain("report");
                lock.lock();
                basic.renewLock("report");
                assert client.inspect("report").holders().get(0).token() == lock.ticket().token();
                BasicTicketingLock rival = ((TicketingLockRegistry) full).obtain("report");
                assert !rival.tryLock();
                lock.unlock();
                assert client.inspect("report").holderCount() == 0;
            }
        }
    }
}
