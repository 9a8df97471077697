package io.github.ticketingproject;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;

import io.github.ticketingproject.TicketingException.Kind;
import java.nio.file.Files;
import java.nio.file.Path;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.function.Executable;
import org.junit.jupiter.api.io.TempDir;

/** Tests the block that the conformance adapter doesn't use, while the secret is refused. */
class RefusedSecretTest {
    private static final String SECRET = "the-first-long-secret";

    // REQ-BOUND-LATE
    @Test
    void runWithTicketReportsTheLoss(@TempDir Path folder) throws Exception {
        Path file = Files.writeString(folder.resolve("secret"), SECRET);
        AcquireOptions brief = new AcquireOptions().withLease(TestServer.UNIT.multipliedBy(2));
        try (TestServer server = new TestServer("--secret-file", file.toString());
                TicketingClient client = server.client().secret(SECRET).build()) {
            TicketAction<Exception> action =
                    ticket -> {
                        server.kill();
                        Files.writeString(file, "the-second-long-secret");
                        server.restart();
                        assertFails(Kind.AUTH, client::ping);
                        TestServer.eventually("it is lost", () -> ticket.lostReason().isPresent());
                    };
            assertFails(Kind.LOST, () -> client.runWithTicket("k", brief, action));
        }
    }

    private static void assertFails(Kind kind, Executable call) {
        assertEquals(kind, assertThrows(TicketingException.class, call).kind());
    }
}
