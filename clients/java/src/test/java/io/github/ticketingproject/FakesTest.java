package io.github.ticketingproject;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import io.github.ticketingproject.TicketingException.Kind;
import io.github.ticketingproject.testing.FakeClient;
import io.github.ticketingproject.testing.FakeTicket;
import java.io.IOException;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Optional;
import org.junit.jupiter.api.Test;

class FakesTest {
    private static final long FIRST_TOKEN = 1_800_000_000_000_000_001L;

    @Test
    void aFakeClientLocksAmongItsCallers() throws Exception {
        FakeClient client = new FakeClient();
        try (Ticket ticket = client.acquire("a")) {
            assertEquals(Optional.empty(), client.tryAcquire("a"));
            assertTrue(ClientTest.fails(Kind.TIMEOUT, () -> client.acquire("a")).endedByServer());
            assertEquals(FIRST_TOKEN, ticket.token());
            assertEquals(Duration.ofSeconds(30), ticket.lease());
        }
        assertEquals(FIRST_TOKEN + 1, client.acquireAsync("a").get().token());
        client.close();
        assertEquals(Optional.of(LostReason.CLOSED), client.tickets().get(1).lostReason());
        ClientTest.fails(Kind.CLOSED, client::ping);
    }

    /**
     * Tests running lambdas under a lock, with and without a return value. Both forms must compile
     * without explicit types or casts.
     */
    @Test
    void aBodyMayReturnSomethingOrNothing() throws Exception {
        FakeClient client = new FakeClient();
        List<Long> tokens = new ArrayList<>();
        long token = client.withTicket("a", ticket -> ticket.token());
        client.runWithTicket("a", ticket -> write(tokens, ticket.token()));
        client.runWithTicket(
                "a",
                new AcquireOptions(),
                ticket -> {
                    write(tokens, ticket.token());
                });
        assertEquals(FIRST_TOKEN, token);
        assertEquals(List.of(FIRST_TOKEN + 1, FIRST_TOKEN + 2), tokens);
        assertTrue(client.tickets().stream().noneMatch(FakeTicket::isHeld));
    }

    private static void write(List<Long> tokens, long token) throws IOException {
        tokens.add(token);
    }

    @Test
    void aFakeTicketCanBeLost() {
        FakeTicket ticket = new FakeTicket(7, "b", "a");
        assertEquals("a", ticket.key());
        ticket.extend(Duration.ofHours(1));
        ticket.lose(LostReason.OPERATOR);
        assertEquals(Optional.of(LostReason.OPERATOR), ticket.lostReason());
        ClientTest.fails(Kind.LOST, ticket::close);
        assertEquals("8:a", new FakeTicket(8, "a").handOver());
    }
}
