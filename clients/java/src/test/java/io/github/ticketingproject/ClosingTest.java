package io.github.ticketingproject;

import static io.github.ticketingproject.ClientTest.fails;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import io.github.ticketingproject.TicketingException.Kind;
import java.util.ArrayList;
import java.util.List;
import java.util.Optional;
import java.util.ResourceBundle;
import java.util.UUID;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.locks.LockSupport;
import org.junit.jupiter.api.AutoClose;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;

/** Tests what closing a client does by default (REQ-SHUT-OPTION REQ-SHUT-LEFT). */
class ClosingTest {
    private final String prefix = UUID.randomUUID() + "/";
    private final SilentLogger log = new SilentLogger();
    private final ClientBuilder builder =
            TestServer.shared().defaultClient().keyPrefix(prefix).logger(log);

    @AutoClose
    private final TicketingClient other = TestServer.shared().client().keyPrefix(prefix).build();

    ClosingTest() throws Exception {}

    private void expectFree(String key) throws Exception {
        TestServer.eventually(key + " is free", () -> other.inspect(key).holderCount() == 0);
    }

    @Test
    void runningWorkKeepsItsKeysAndOneWarningNamesThem() throws Exception {
        TicketingClient client = builder.build();
        List<Ticket> tickets = new ArrayList<>();
        for (String key : List.of("e", "d", "c", "b", "a")) {
            tickets.add(client.acquire(key));
        }
        client.close();
        for (Ticket ticket : tickets) {
            assertEquals(Optional.of(LostReason.CLOSED), ticket.lostReason());
            fails(Kind.LOST, ticket::release);
            assertEquals(1, other.inspect(ticket.key()).holderCount());
        }
        String names = "5 unreleased tickets (\"e\", \"d\", \"c\" and 2 more)";
        TestServer.eventually("it warns", () -> log.count(names) == 1);
    }

    @Test
    void aWaiterLeavesTheQueueAndAHoldersReleaseIsDelivered() throws Exception {
        TicketingClient client = builder.build();
        Ticket taken = other.acquire("taken");
        Ticket ticket = client.acquire("held");
        client.acquireAsync("taken");
        client.ping();
        CompletableFuture<Void> closed = client.closeAsync();
        fails(Kind.LOST, ticket::close);
        closed.get(TestServer.PATIENCE_S, TimeUnit.SECONDS);
        expectFree("held");
        assertEquals(0, other.inspect(taken.key()).waiterCount());
        assertEquals(0, log.count("unreleased"));
    }

    @Test
    void aGrantWhoseFutureIsCancelledDuringTheCloseIsReleased() throws Exception {
        var completions = new LinkedBlockingQueue<Runnable>();
        TicketingClient client = builder.executor(completions::add).build();
        CompletableFuture<Ticket> granted = client.acquireAsync("granted");
        TestServer.eventually("the grant has arrived", () -> !completions.isEmpty());
        client.closeAsync();
        granted.cancel(false);
        client.close();
        assertEquals(0, log.count("unreleased"));
        expectFree("granted");
    }

    @ParameterizedTest
    @ValueSource(booleans = {true, false})
    void theCloseWaitsUntilASlowLoggerHasTheWarning(boolean isBlocking) throws Exception {
        SilentLogger slow =
                new SilentLogger() {
                    @Override
                    public void log(
                            Level level, ResourceBundle bundle, String text, Throwable cause) {
                        if (level == Level.WARNING) {
                            LockSupport.parkNanos(TimeUnit.MILLISECONDS.toNanos(200));
                        }
                        lines.add(text);
                    }
                };
        TicketingClient client = builder.logger(slow).build();
        Ticket ticket = client.acquire("left");
        if (isBlocking) {
            client.close();
        } else {
            client.closeAsync().get(TestServer.PATIENCE_S, TimeUnit.SECONDS);
        }
        assertEquals(1, slow.count("1 unreleased ticket (\"" + ticket.key() + "\")"));
    }

    @Test
    void theWarningIsPrintedInAShutdownHook() throws Exception {
        String printed = Programs.run("close-in-hook", TestServer.shared().url());
        assertTrue(printed.contains("1 unreleased ticket (\"close-in-hook\")"), printed);
    }
}
