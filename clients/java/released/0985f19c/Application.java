import io.github.ticketingproject.TicketingClient;
import java.time.temporal.ChronoUnit;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.function.Consumer;

/** Uses what 0985f19c added to the API as applications do. Don't adapt it to a later client. */
public class Application {
    public static void main(String[] arguments) throws Exception {
        var errors = new CopyOnWriteArrayList<Object>();
        Consumer<Object> hook = errors::add;
        var forever = ChronoUnit.FOREVER.getDuration();
        var builder =
                TicketingClient.builder()
                        .onFatalError(hook)
                        .connectFor(forever)
                        .replyTimeout(forever);
        try (var client = builder.keyPrefix("0985f19c/").build();
                var ticket = client.acquire("job")) {
            assert client.inspect("job").holders().get(0).token() == ticket.token();
        }
        assert errors.isEmpty();
    }
}
