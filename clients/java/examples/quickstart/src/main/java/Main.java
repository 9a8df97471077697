import io.github.ticketingproject.Ticket;
import io.github.ticketingproject.TicketingClient;

void main() throws InterruptedException {
    try (TicketingClient client = TicketingClient.builder().build();
            Ticket ticket = client.acquire("orders/42")) {
        IO.println("I hold " + ticket.key() + " with token " + ticket.token());
    }
}
