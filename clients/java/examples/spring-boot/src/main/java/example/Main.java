package example;

import io.github.ticketingproject.Ticket;
import io.github.ticketingproject.TicketingClient;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.SpringBootApplication;

@SpringBootApplication
public class Main {
    public static void main(String[] arguments) throws InterruptedException {
        try (var context = SpringApplication.run(Main.class, arguments);
                Ticket ticket = context.getBean(TicketingClient.class).acquire("orders/42")) {
            IO.println("I hold " + ticket.key() + " with token " + ticket.token());
        }
    }
}
