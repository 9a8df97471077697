package io.github.ticketingproject.core;

import static io.github.ticketingproject.core.Rig.MS;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertNull;
import static org.junit.jupiter.api.Assertions.assertTrue;

import io.github.ticketingproject.LostReason;
import io.github.ticketingproject.TicketingException.Kind;
import io.github.ticketingproject.core.Rig.Outcome;
import java.util.List;
import org.junit.jupiter.api.Test;

/**
 * Tests a release that is written before the client has seen the end of its connection. The server
 * closes a connection after 15 s of silence (REQ-SILENCE-CLOSE REQ-RESEND-RELEASED).
 */
class LapseTest {
    private final Rig rig = new Rig();
    private final HeldTicket ticket = rig.held(600_000L);
    private final Outcome outcome = new Outcome();

    /** Passes time in which not even the client's timer runs. */
    private void standStill(long ms) {
        rig.nowNs += ms * MS;
    }

    private void release() {
        rig.core.release(ticket, outcome, rig.nowNs);
        assertEquals(1, rig.sent().size());
    }

    /** Writes a ping, and reads its reply after a while. */
    private void ping(long roundTripMs) {
        Request ping = rig.core.ping(new Outcome(), rig.nowNs);
        rig.sent();
        standStill(roundTripMs);
        rig.reply('P', ping.id);
    }

    private void resend() {
        rig.loseConnection();
        rig.welcome();
        assertEquals(List.of("R " + ticket.release.id + " 7 k"), rig.sent());
    }

    private void answerNotHeld() {
        assertFalse(outcome.isSettled);
        rig.reply('N', ticket.release.id);
        assertTrue(outcome.isSettled);
    }

    private void expectLoss() {
        resend();
        answerNotHeld();
        assertEquals(Kind.LOST, outcome.failure == null ? null : outcome.failure.kind());
        assertEquals(LostReason.NOT_HELD, ticket.lostReason);
    }

    private void expectSuccess() {
        resend();
        answerNotHeld();
        assertNull(outcome.failure);
    }

    @Test
    void aCopyAfterThreeSilentIntervalsHidesNoLoss() {
        standStill(15_000);
        release();
        expectLoss();
    }

    @Test
    void aCopyAfterAShorterSilenceMayHaveReleasedTheTicket() {
        standStill(14_999);
        release();
        expectSuccess();
    }

    @Test
    void neitherAnotherWriteNorOldBytesReviveTheConnection() {
        standStill(15_000);
        ping(4_999);
        release();
        expectLoss();
    }

    @Test
    void bytesThatArriveAnIntervalLaterProveThatTheConnectionIsOpen() {
        standStill(15_000);
        ping(5_000);
        release();
        expectSuccess();
    }

    @Test
    void aKeepAlivePingCountsAsAWrite() {
        for (int i = 0; i < 4; i++) {
            rig.pass(5_000);
            rig.sent();
            rig.reply('P', 0L);
        }
        release();
        expectSuccess();
    }

    @Test
    void aCallThatIsCancelledBeforeItsWriteDoesNotCountAsOne() {
        standStill(10_000);
        rig.core.abandon(rig.acquire("other", null, new Outcome()), rig.nowNs);
        assertEquals(List.of(), rig.sent());
        standStill(5_000);
        release();
        expectLoss();
    }

    @Test
    void theCopyCountsIfTheServerNeverClosesTheConnection() {
        standStill(15_000);
        release();
        rig.run(5_000);
        rig.welcome();
        assertEquals(List.of("R " + ticket.release.id + " 7 k"), rig.sent());
        answerNotHeld();
        assertNull(outcome.failure);
    }

    @Test
    void theCopyOnTheNextConnectionCounts() {
        standStill(15_000);
        release();
        resend();
        standStill(5_000);
        expectSuccess();
    }
}
