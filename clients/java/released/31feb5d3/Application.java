import io.github.ticketingproject.TicketingClient;
import io.github.ticketingproject.testing.FakeClient;
import java.util.function.Predicate;

/** Uses what 31feb5d3 added to the API as applications do. Don't adapt it to a later client. */
public class Application {
    public static void main(String[] arguments) throws Exception {
        Predicate<TicketingClient> hasKeyPrefix = TicketingClient::hasKeyPrefix;
        try (var plain = TicketingClient.builder().buildLazy();
                var prefixed = TicketingClient.builder().keyPrefix("31feb5d3/").build()) {
            assert hasKeyPrefix.test(prefixed) && !plain.hasKeyPrefix();
        }
        assert !new FakeClient().hasKeyPrefix();
    }
}
