import io.github.ticketingproject.TicketingClient;

/** 967af443 added no names, but changed how a repeated release ends. Don't adapt this program. */
public class Application {
    static final String KEY = "967af443/job";

    public static void main(String[] arguments) throws Exception {
        var first = TicketingClient.builder().build();
        var released = first.acquire(KEY);
        released.release();
        try (var next = TicketingClient.builder().build();
                var held = next.acquire(KEY)) {
            first.close();
            released.release();
            assert released.lostReason().isEmpty();
            assert next.tryAcquire(KEY).isEmpty();
        }
    }
}
