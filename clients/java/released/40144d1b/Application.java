import io.github.ticketingproject.TicketingClient;
import io.github.ticketingproject.TicketingException;
import java.time.Duration;

/** 40144d1b added no names, but changed how a wait times out. Don't adapt this program. */
public class Application {
    public static void main(String[] arguments) throws Exception {
        try (var holder = TicketingClient.builder().build();
                var next = TicketingClient.builder().waitTimeout(Duration.ofMillis(50)).build();
                var held = holder.acquire("40144d1b/job")) {
            next.acquire("40144d1b/job");
            throw new AssertionError("the key was granted beside token " + held.token());
        } catch (TicketingException error) {
            assert error.kind() == TicketingException.Kind.TIMEOUT;
        }
    }
}
