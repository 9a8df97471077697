import io.github.ticketingproject.TicketingClient;

/** e37a5199 added no names, but changed how a client closes. Don't adapt this program. */
public class Application {
    public static void main(String[] arguments) throws Exception {
        for (int turn = 0; turn < 2; turn++) {
            try (var client = TicketingClient.builder().build()) {
                client.tryAcquire("e37a5199/job").orElseThrow();
            }
        }
    }
}
