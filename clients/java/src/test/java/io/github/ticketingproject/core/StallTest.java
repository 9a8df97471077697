package io.github.ticketingproject.core;

import static io.github.ticketingproject.core.Rig.MS;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertNotNull;
import static org.junit.jupiter.api.Assertions.assertNull;
import static org.junit.jupiter.api.Assertions.assertTrue;

import io.github.ticketingproject.Key;
import io.github.ticketingproject.LostReason;
import io.github.ticketingproject.TicketingException.Kind;
import io.github.ticketingproject.core.Rig.Outcome;
import java.util.List;
import org.junit.jupiter.api.Test;

/** Tests the core after its program has stood still, or has run out of memory. */
class StallTest {
    private static final Failure SHORTAGE = Failure.ofShortage(new OutOfMemoryError());

    private final Outcome outcome = new Outcome();
    private Rig rig = new Rig();

    /** Stops the client as the driver sees it: the timer is due within a second, and comes late. */
    private void stall(long ms) {
        freeze(ms);
        rig.pass(0);
    }

    /** Like {@link #stall}, but the timer has yet to run. */
    private void freeze(long ms) {
        long armedNs = Math.min(rig.core.nextNs(), rig.nowNs + 1_000 * MS);
        rig.nowNs += ms * MS;
        if (rig.nowNs > armedNs) {
            rig.core.stalled(rig.nowNs - armedNs, rig.nowNs);
        }
    }

    /** REQ-HOST-STALL */
    @Test
    void aGreetingIsReadAfterAStall() {
        rig = new Rig("10.0.0.1");
        stall(3_500);
        assertFalse(rig.opened.isSettled);
        rig.welcome();
        assertTrue(rig.opened.isSettled);
        assertNull(rig.opened.failure);
    }

    /** REQ-HOST-STALL */
    @Test
    void aSilentServerTimesOutAfterAStallAndTheGracePeriod() {
        rig = new Rig("10.0.0.1");
        stall(60_000);
        rig.pass(2_249);
        assertFalse(rig.opened.isSettled);
        rig.pass(1);
        assertEquals(Kind.CONNECTION, rig.opened.failure.kind());
    }

    /** REQ-HOST-STALL */
    @Test
    void aGrantIsReadAfterAStall() {
        for (long waitMs : List.of(0L, 2_000L)) {
            rig = new Rig();
            Outcome call = new Outcome();
            Terms terms = Terms.NONE.withWaitMs(waitMs);
            Request request = rig.core.acquire(List.of(Key.of("k")), terms, call, rig.nowNs);
            rig.sent();
            stall(20_000);
            rig.reply('A', request.id, 7L, 0);
            assertNotNull(call.ticket);
        }
    }

    /** REQ-HOST-STALL REQ-ALIVE-DEAD: the connection has died without a sign meanwhile. */
    @Test
    void theFirstTryAfterAThawSucceedsOnANewConnection() {
        for (boolean isTimerFirst : List.of(true, false)) {
            rig = new Rig();
            freeze(60_000);
            if (isTimerFirst) {
                rig.pass(0);
            }
            Outcome call = new Outcome();
            Terms terms = Terms.NONE.withWaitMs(0L);
            Request request = rig.core.acquire(List.of(Key.of("k")), terms, call, rig.nowNs);
            List<String> first = rig.sent();
            assertEquals(1, first.size());
            for (int ms = 0; ms < 5_000 && rig.attempts().size() < 2; ms += 100) {
                rig.run(100);
            }
            assertEquals(2, rig.attempts().size());
            rig.welcome();
            assertEquals(first, rig.sent());
            rig.reply('A', request.id, 7L, 0);
            assertNotNull(call.ticket);
        }
    }

    /** REQ-HOST-STALL REQ-HOST-COST */
    @Test
    void aRequestAllowsForAStallOnlyWhenItsAlarmFires() {
        Request ping = rig.core.ping(outcome, rig.nowNs);
        long dueNs = ping.dueNs;
        stall(3_000);
        assertEquals(dueNs, ping.dueNs);
        rig.loseConnection();
        rig.pass(9_249);
        assertFalse(outcome.isSettled);
        rig.pass(1);
        assertEquals(Kind.CONNECTION, outcome.failure.kind());
    }

    /** REQ-BOUND-REPLY */
    @Test
    void aStallDoesNotExtendTheTimeoutOfALaterCall() {
        stall(3_000);
        rig.core.ping(outcome, rig.nowNs);
        rig.pass(10_000);
        assertEquals(Kind.CONNECTION, outcome.failure.kind());
    }

    /** REQ-HOST-STALL */
    @Test
    void anExtendThatWaitsForAnotherAllowsForAStall() {
        HeldTicket ticket = rig.held(60_000L);
        Request first = rig.core.extend(ticket, 60_000, new Outcome(), rig.nowNs);
        rig.core.extend(ticket, 70_000, outcome, rig.nowNs);
        rig.sent();
        stall(20_000);
        rig.reply('X', first.id, 60_000);
        assertEquals(List.of("X 3 7 70000 k"), rig.sent());
    }

    /** REQ-BOUND-REPLY */
    @Test
    void aCallTimesOutInAProgramThatStallsAgainAndAgain() {
        rig.core.ping(outcome, rig.nowNs);
        for (int i = 0; i < 150; i++) {
            rig.nowNs += 600 * MS;
            rig.core.stalled(500 * MS, rig.nowNs);
            rig.pass(0);
        }
        assertTrue(outcome.isSettled);
    }

    /** REQ-HOST-STALL REQ-SHUT-OFFLINE */
    @Test
    void closeStillReleasesAfterAStall() {
        rig.held(null);
        rig.loseConnection();
        rig.core.close(outcome, rig.nowNs);
        stall(3_000);
        rig.welcome();
        assertEquals(List.of("R 2 7 k"), rig.sent());
    }

    /** REQ-SHUT-BOUND */
    @Test
    void closeHasFiveSecondsInAProgramThatStallsAgainAndAgain() {
        rig.held(null);
        rig.loseConnection();
        rig.core.close(outcome, rig.nowNs);
        for (int i = 0; i < 10; i++) {
            assertFalse(outcome.isSettled);
            stall(500);
        }
        assertTrue(outcome.isSettled);
    }

    /** REQ-SHUT-BOUND */
    @Test
    void closeEndsSoonerAfterAFailedRound() {
        rig.held(null);
        rig.loseConnection();
        rig.core.close(outcome, rig.nowNs);
        for (int i = 0; i < 2; i++) {
            rig.loseConnection();
            rig.pass(200);
        }
        for (int i = 0; i < 2; i++) {
            stall(500);
        }
        assertTrue(outcome.isSettled);
    }

    /** REQ-HOST-STALL REQ-HOST-EXPIRED */
    @Test
    void aStallDoesNotPostponeALeasesExpiry() {
        HeldTicket ticket = rig.held(2_000L);
        assertEquals(LostReason.EXPIRED, ticket.lostReason(rig.nowNs + 2_000 * MS));
        stall(2_000);
        assertEquals(LostReason.EXPIRED, ticket.lostReason);
    }

    /** REQ-HOST-DEATH REQ-BYTES-NOREUSE */
    @Test
    void aRecoveryKeepsThePendingReleaseAndCancelsTheWait() {
        rig.core.release(rig.held(null), null, rig.nowNs);
        rig.acquire("other", null, outcome);
        rig.sent();
        rig.core.recover(SHORTAGE, rig.nowNs);
        assertEquals(SHORTAGE, outcome.failure);
        rig.pass(50);
        rig.welcome();
        assertEquals(List.of("R 2 7 k", "C 4 3 other"), rig.sent());
    }

    /** REQ-HOST-DEATH: memory ran out after the reply's request had left the table. */
    @Test
    void aReleaseThatAShortageInterruptedCanBeRepeated() {
        HeldTicket ticket = rig.held(null);
        rig.core.release(ticket, null, rig.nowNs);
        rig.core.requests.forget(ticket.release.id);
        rig.core.recover(SHORTAGE, rig.nowNs);
        rig.core.release(ticket, outcome, rig.nowNs);
        rig.welcome();
        assertEquals(List.of("R 3 7 k"), rig.sent());
    }
}
