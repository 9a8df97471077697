import io.github.ticketingproject.AcquireOptions;
import io.github.ticketingproject.TicketingClient;
import io.github.ticketingproject.TicketingException;
import java.time.Duration;

/** Asks whether a server ended a wait, which ff24fa34 added. Don't adapt this program. */
public class Application {
    static final String KEY = "ff24fa34/job";

    static boolean isEndedByServer(TicketingClient client) throws InterruptedException {
        var options = new AcquireOptions().withWaitTimeout(Duration.ofSeconds(2));
        try (var ticket = client.acquire(KEY, options)) {
            throw new AssertionError("acquired a held key");
        } catch (TicketingException e) {
            assert e.kind().name().equals("TIMEOUT") : e;
            return e.endedByServer();
        }
    }

    public static void main(String[] arguments) throws Exception {
        var missing = TicketingClient.builder().url("ticketing+unix:///nonexistent/ff24fa34");
        try (var holder = TicketingClient.builder().build();
                var other = TicketingClient.builder().build();
                var cutOff = missing.buildLazy();
                var held = holder.acquire(KEY)) {
            assert isEndedByServer(other);
            assert !isEndedByServer(cutOff);
        }
        assert TicketingException.timeoutEndedByServer("from a mock").endedByServer();
    }
}
