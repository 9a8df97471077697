package io.github.ticketingproject;

import static io.github.ticketingproject.ClientTest.fails;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import io.github.ticketingproject.TicketingException.Kind;
import io.github.ticketingproject.testing.FakeClient;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Optional;
import java.util.stream.IntStream;
import java.util.stream.Stream;
import org.junit.jupiter.api.Named;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.MethodSource;

/** Runs each test against the real client and the fake. JUnit closes the clients. */
class ContractTest {
    private static final AcquireOptions NONE = new AcquireOptions();

    static Stream<Named<TicketingClient>> clients() throws Exception {
        return Stream.of(
                Named.of("real", TestServer.shared().client().build()),
                Named.of("fake", new FakeClient()));
    }

    @ParameterizedTest
    @MethodSource("clients")
    void badArgumentsAreRefusedAtOnce(TicketingClient client) throws Exception {
        List<String> tooMany = IntStream.range(0, 17).mapToObj(String::valueOf).toList();
        AcquireOptions waiting = NONE.withWaitTimeout(Duration.ofSeconds(1));
        fails(Kind.INVALID_ARGUMENT, () -> client.acquireSet(List.of()));
        fails(Kind.INVALID_ARGUMENT, () -> client.acquireSet(tooMany));
        fails(Kind.INVALID_ARGUMENT, () -> client.acquireSetAsync(tooMany, NONE));
        fails(Kind.INVALID_ARGUMENT, () -> client.tryAcquire("k", waiting));
        fails(Kind.INVALID_ARGUMENT, () -> client.tryAcquireAsync("", NONE));
        fails(Kind.INVALID_ARGUMENT, () -> client.adopt("nonsense", NONE));
        fails(Kind.INVALID_ARGUMENT, () -> client.adoptAsync("1:k", waiting));
        try (Ticket ticket = client.acquire("arguments")) {
            fails(Kind.INVALID_ARGUMENT, () -> ticket.extend(Duration.ZERO));
            fails(Kind.INVALID_ARGUMENT, () -> ticket.extendAsync(Duration.ofSeconds(-1)));
        }
    }

    @ParameterizedTest
    @MethodSource("clients")
    void badSharingIsRefusedAtOnce(TicketingClient client) {
        for (int limit : new int[] {-1, 0, 65_535}) {
            fails(Kind.INVALID_ARGUMENT, () -> NONE.withLimit(limit));
        }
        fails(Kind.INVALID_ARGUMENT, () -> NONE.withLimit(1).withShared(true));
        fails(Kind.INVALID_ARGUMENT, () -> NONE.withShared(true).withLimit(2));
        List<Key> two = List.of(Key.of("a"), Key.of("b"));
        for (AcquireOptions options : List.of(NONE.withLimit(1), NONE.withShared(true))) {
            fails(Kind.INVALID_ARGUMENT, () -> client.acquireSet(List.of("a"), options));
            fails(Kind.INVALID_ARGUMENT, () -> client.acquireSetAsync(List.of("a"), options));
            fails(Kind.INVALID_ARGUMENT, () -> client.acquireKeys(two, options));
            fails(Kind.INVALID_ARGUMENT, () -> client.adopt("1:k", options));
        }
        fails(Kind.INVALID_ARGUMENT, () -> client.inspectAsync(""));
    }

    @ParameterizedTest
    @MethodSource("clients")
    void theSmallestLimitCountsAndSurvivesAHandOver(TicketingClient client) throws Exception {
        AcquireOptions reader = NONE.withShared(true);
        String reference = client.acquire("limit", NONE.withLimit(2)).handOver();
        Ticket limited = client.adopt(reference, NONE);
        Ticket second = client.acquire("limit", NONE.withLimit(9));
        assertEquals(Optional.empty(), client.tryAcquire("limit", reader));
        limited.release();
        assertEquals(Optional.empty(), client.tryAcquire("limit"));
        Ticket third = client.tryAcquire("limit", reader).orElseThrow();
        assertEquals(Optional.empty(), client.tryAcquire("limit", NONE.withLimit(2)));
        List<Holder> holders = client.inspect("limit").holders();
        assertEquals(
                List.of(second.token(), third.token()),
                holders.stream().map(Holder::token).toList());
        assertEquals(9, holders.get(0).limit().orElseThrow());
        assertTrue(holders.get(1).shared());
        second.release();
        third.release();
    }

    @ParameterizedTest
    @MethodSource("clients")
    void inspectCountsAllHoldersAndListsSixteen(TicketingClient client) throws Exception {
        assertEquals(new Inspection(List.of(), 0, 0, Duration.ZERO), client.inspect("readers"));
        List<Ticket> readers = new ArrayList<>();
        while (readers.size() < 17) {
            readers.add(client.acquire("readers", NONE.withShared(true)));
        }
        Inspection seen = client.inspectAsync("readers").get();
        assertEquals(17, seen.holderCount());
        assertEquals(16, seen.holders().size());
        assertEquals(readers.getFirst().token(), seen.holders().getFirst().token());
        readers.forEach(Ticket::release);
    }

    @ParameterizedTest
    @MethodSource("clients")
    void aLeaseIsKeptAndNeverShortened(TicketingClient client) throws Exception {
        try (Ticket ticket = client.acquire("lease", NONE.withLease(Duration.ofMinutes(10)))) {
            ticket.extend(Duration.ofMillis(1));
            assertEquals(Duration.ofMinutes(10), ticket.lease());
            assertTrue(ticket.remaining().compareTo(Duration.ofMinutes(5)) > 0);
        }
    }

    @ParameterizedTest
    @MethodSource("clients")
    void aSetStaysLockedDuringAHandOver(TicketingClient client) throws Exception {
        Ticket ticket = client.acquireSet(List.of("over/1", "over/2"));
        String reference = ticket.handOver();
        assertEquals(Long.toUnsignedString(ticket.token()) + ":over%2F1", reference);
        assertEquals(Optional.empty(), client.tryAcquire("over/2"));
        Ticket adopted = client.adopt(reference, NONE);
        assertEquals(Optional.empty(), client.tryAcquire("over/2"));
        adopted.release();
        fails(Kind.NOT_HELD, () -> client.adopt(reference, NONE));
        client.tryAcquire("over/2").orElseThrow().release();
    }

    @ParameterizedTest
    @MethodSource("clients")
    void anErrorReleasesAndAnInterruptAcquiresNothing(TicketingClient client) throws Exception {
        TicketAction<RuntimeException> failing =
                _ -> {
                    throw new InternalError();
                };
        assertThrows(InternalError.class, () -> client.runWithTicket("out", failing));
        Thread.currentThread().interrupt();
        assertThrows(InterruptedException.class, () -> client.acquire("out"));
        client.tryAcquire("out").orElseThrow().release();
    }

    @ParameterizedTest
    @MethodSource("clients")
    void aTimedTryGivesNothingIfTheKeyStaysHeld(TicketingClient client) throws Exception {
        Duration brief = Duration.ofMillis(1);
        Duration patient = Duration.ofSeconds(TestServer.PATIENCE_S);
        Ticket ticket = client.tryAcquire("timed", patient).orElseThrow();
        assertEquals(Optional.empty(), client.tryAcquire("timed", brief));
        assertEquals(Optional.empty(), client.tryAcquire("timed", Duration.ZERO));
        assertEquals(Optional.empty(), client.tryAcquireAsync("timed", brief, NONE).get());
        client.tryAcquireAsync("timed", patient, NONE).cancel(false);
        ticket.release();
        client.tryAcquireAsync("timed", Duration.ZERO, NONE).get().orElseThrow().release();
    }
}
