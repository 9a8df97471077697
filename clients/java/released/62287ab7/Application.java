import io.github.ticketingproject.TicketingClient;
import java.time.Duration;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.TimeoutException;

/** 62287ab7 added no names, but changed how connecting is cancelled. Don't adapt this program. */
public class Application {
    public static void main(String[] arguments) throws Exception {
        var missing = TicketingClient.builder().url("ticketing+unix:///nonexistent/62287ab7");
        var connecting = missing.connectFor(Duration.ofMinutes(1)).buildAsync();
        try {
            connecting.get(200, TimeUnit.MILLISECONDS);
            throw new AssertionError("connected to a missing socket");
        } catch (TimeoutException expected) {
            connecting.cancel(true);
        }
        assert connecting.isCancelled();

        try (var client = TicketingClient.builder().build()) {
            client.tryAcquire("62287ab7/job").orElseThrow();
        }
    }
}
