import io.github.ticketingproject.AcquireOptions;
import io.github.ticketingproject.LostReason;
import io.github.ticketingproject.TicketingClient;
import io.github.ticketingproject.testing.FakeClient;
import java.time.Duration;
import java.time.temporal.ChronoUnit;
import java.util.Optional;

/** Waits for a loss with a timeout, which 96aa00e4 added. Don't adapt this program. */
public class Application {
    static final String KEY = "96aa00e4/job";

    public static void main(String[] arguments) throws Exception {
        try (var client = TicketingClient.builder().build()) {
            var held = client.acquire(KEY);
            Optional<LostReason> reason = held.awaitLoss(Duration.ofMillis(10));
            assert reason.isEmpty() : reason;
            held.release();
            reason = held.awaitLoss(ChronoUnit.FOREVER.getDuration());
            assert reason.isEmpty() : reason;

            var brief = client.acquire(KEY, new AcquireOptions().withLease(Duration.ofSeconds(2)));
            var lost = brief.awaitLoss(Duration.ofMinutes(1)).orElseThrow();
            assert lost == LostReason.EXPIRED || lost == LostReason.LEASE_OVER : lost;
        }
        var fake = new FakeClient();
        fake.acquire(KEY);
        var ticket = fake.tickets().get(0);
        ticket.lose(LostReason.OPERATOR);
        assert ticket.awaitLoss(Duration.ZERO).orElseThrow() == LostReason.OPERATOR;
    }
}
