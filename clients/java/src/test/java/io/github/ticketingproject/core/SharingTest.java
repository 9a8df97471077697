package io.github.ticketingproject.core;

import static java.nio.charset.StandardCharsets.UTF_8;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertNull;
import static org.junit.jupiter.api.Assertions.assertTrue;

import io.github.ticketingproject.Holder;
import io.github.ticketingproject.Inspection;
import io.github.ticketingproject.Key;
import io.github.ticketingproject.TicketingException.Kind;
import io.github.ticketingproject.core.Rig.Outcome;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.OptionalInt;
import org.junit.jupiter.api.Test;

class SharingTest {
    private final Rig rig = new Rig();
    private final List<Inspection> answers = new ArrayList<>();

    private Outcome acquire(Integer limit, boolean shared) {
        Outcome outcome = new Outcome();
        Terms terms = Terms.NONE.withSharing(limit, shared);
        rig.core.acquire(List.of(Key.of("k")), terms, outcome, rig.nowNs);
        return outcome;
    }

    private Outcome inspect() {
        Outcome outcome = new Outcome();
        rig.core.inspect(Key.of("k"), answers::add, outcome, rig.nowNs);
        return outcome;
    }

    private void reconnect(int maxVersion) {
        rig.maxVersion = maxVersion;
        rig.pass(100);
        rig.welcome();
    }

    private String hello() {
        return rig.hello[3] + " " + new String(rig.hello, 64, rig.hello.length - 64, UTF_8);
    }

    @Test
    void onlyALimitAboveOneSendsAcquireLimited() {
        acquire(1, false);
        acquire(3, false);
        acquire(null, true);
        assertEquals(
                List.of("A 1 4294967295 30000 k", "M 2 -1 30000 3 k", "M 3 -1 30000 65535 k"),
                rig.sent());
    }

    @Test
    void theHelloHasVersion5EvenIfTheServerIsNewer() {
        assertEquals("5 é t", hello());
        rig.loseConnection();
        reconnect(9);
        assertEquals("5 é t", hello());
    }

    @Test
    void aServerWithoutVersion5GetsNoHello() {
        Rig opening = new Rig("10.0.0.1");
        opening.maxVersion = 4;
        opening.greet();
        assertFalse(opening.core.hasOutput());
        assertEquals(
                "no server could be reached: 10.0.0.1:1: no common version: the server speaks"
                        + " 4 to 4, this client 5",
                opening.opened.failure.text());
    }

    @Test
    void aNameIsCleanedAndCutBetweenCharacters() {
        byte[] label = Labels.of("a b\u0085\ud83d\ud83d\ude00", "1");
        assertEquals("a b__\ud83d\ude00;java/1", new String(label, UTF_8));
        byte[] cut = Labels.of("é".repeat(40), "1");
        assertEquals("é".repeat(27) + "…;java/1", new String(cut, UTF_8));
        String longest = "n".repeat(57);
        assertEquals(longest + ";java/1", new String(Labels.of(longest, "1"), UTF_8));
    }

    @Test
    void inspectIsSentAgainAfterAMalformedAnswer() {
        Outcome outcome = inspect();
        rig.sent();
        rig.reply('Q', 1L, 1, 0, 0, 7L, (short) 0, 40, (byte) 0);
        assertFalse(outcome.isSettled);
        reconnect(5);
        assertEquals(List.of("Q 1 k"), rig.sent());
        rig.reply('Q', 1L, 20, 2, 30, 7L, (short) -1, 40, (byte) 1, (byte) 'x');
        Holder reader = new Holder(7, OptionalInt.empty(), Duration.ofMillis(40), "x");
        assertEquals(
                List.of(new Inspection(List.of(reader), 20, 2, Duration.ofMillis(30))), answers);
        assertTrue(outcome.isSettled);
        assertNull(outcome.failure);
    }

    @Test
    void aRefusalFailsOnlyItsCall() {
        Outcome pending = acquire(2, false);
        Outcome forbidden = inspect();
        rig.sent();
        rig.reply('E', 1L, (byte) 12);
        rig.reply('E', 2L, (byte) 11);
        assertEquals(Kind.INVALID_ARGUMENT, pending.failure.kind());
        assertEquals(Kind.AUTH, forbidden.failure.kind());
        assertFalse(rig.effects.contains("disconnect"));
    }

    @Test
    void aForbiddenRenewalIsLoggedOnce() {
        rig.held(null);
        for (long id = 2; id <= 3; id++) {
            rig.pass(id == 2 ? 10_000 : 1_000);
            assertEquals(List.of("X " + id + " 7 30000 k"), rig.sent());
            rig.reply('E', id, (byte) 11, (byte) 'n', (byte) 'o');
        }
        String line = "WARNING could not renew the ticket for \"k\": forbidden: no";
        assertEquals(List.of(line), rig.warnings());
    }

    @Test
    void theLongWaitWarningConsidersAnOlderTicketForTheSameKey() {
        acquire(null, true);
        Outcome younger = acquire(null, true);
        rig.sent();
        rig.reply('A', 1L, 7L, 0);
        rig.reply('A', 2L, 8L, 0);
        rig.core.release(younger.ticket, null, rig.nowNs);
        acquire(null, false);
        rig.pass(10_000);
        assertTrue(rig.warnings().stream().anyMatch(line -> line.contains("holds itself")));
    }
}
