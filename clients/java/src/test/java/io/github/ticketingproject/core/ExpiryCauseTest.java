package io.github.ticketingproject.core;

import static io.github.ticketingproject.wire.ConstantsGen.DROP_LEASE_OVER;
import static io.github.ticketingproject.wire.ConstantsGen.DROP_OPERATOR;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertNull;
import static org.junit.jupiter.api.Assertions.assertTrue;

import io.github.ticketingproject.core.Rig.Outcome;
import org.junit.jupiter.api.Test;

/** Tests the cause that the error and the log line give for an expiry. */
class ExpiryCauseTest {
    private static final String LOST = "the ticket for \"k\" with token 7 is lost ";
    private static final String OFF =
            ": its lease ended, and automatic renewal (autoExtend) is off";
    private static final String UNCONFIRMED = ": no renewal was confirmed in time";

    private final Rig rig = new Rig();

    @Test
    void aFixedLeaseIsNamedEvenIfTheProgramWasLate() {
        HeldTicket ticket = rig.fixed(3_000);
        rig.pass(9_000);
        assertLost(ticket, "(expired)" + OFF);
    }

    @Test
    void aPauseIsNamed() {
        HeldTicket ticket = rig.held(3_000L);
        rig.pass(5_299);
        assertLost(ticket, "(expired)" + late("4.2"));
    }

    @Test
    void anUnansweredRenewalIsNamed() {
        HeldTicket ticket = rig.held(3_000L);
        rig.run(3_000);
        assertLost(ticket, "(expired)" + UNCONFIRMED);
    }

    @Test
    void anUnansweredExtendOfAFixedLeaseIsNamed() {
        HeldTicket ticket = rig.fixed(3_000);
        rig.core.extend(ticket, 3_000, new Outcome(), rig.nowNs);
        rig.pass(9_000);
        assertLost(ticket, "(expired)" + UNCONFIRMED);
    }

    @Test
    void twoLateStepsAddUpToASixthOfTheLease() {
        HeldTicket ticket = rig.held(3_000L);
        rig.pass(1_250);
        rig.pass(1_994);
        assertLost(ticket, "(expired)" + late("0.5"));
    }

    @Test
    void lessThanASixthOfTheLeaseIsNotBlamed() {
        HeldTicket ticket = rig.held(3_000L);
        rig.pass(1_250);
        rig.pass(1_993);
        assertLost(ticket, "(expired)" + UNCONFIRMED);
    }

    @Test
    void shortDelaysDoNotAddUp() {
        HeldTicket ticket = rig.held(600L);
        rig.pass(300);
        rig.pass(398);
        assertLost(ticket, "(expired)" + UNCONFIRMED);
    }

    @Test
    void aConfirmedRenewalClearsTheLateness() {
        HeldTicket ticket = rig.held(3_000L);
        rig.pass(1_900);
        confirmRenewal(ticket);
        rig.run(3_000);
        assertLost(ticket, "(expired)" + UNCONFIRMED);
    }

    @Test
    void aDeadServerIsNotBlamedOnALateProgram() {
        HeldTicket ticket = rig.held(3_000L);
        failRound();
        rig.pass(9_000);
        assertLost(ticket, "(expired)" + UNCONFIRMED);
    }

    @Test
    void aConfirmedRenewalClearsTheOutage() {
        HeldTicket ticket = rig.held(3_000L);
        failRound();
        rig.run(500);
        rig.welcome();
        confirmRenewal(ticket);
        rig.pass(5_000);
        assertLost(ticket, "(expired)" + late("4.0"));
    }

    @Test
    void theServersNoticeGetsTheCause() {
        HeldTicket ticket = rig.held(3_000L);
        rig.nowNs += 5_000 * Rig.MS;
        rig.reply('D', 7L, (byte) DROP_LEASE_OVER);
        assertLost(ticket, "(lease_over)" + late("4.0"));
    }

    @Test
    void anotherReasonGetsNoCause() {
        HeldTicket ticket = rig.held(3_000L);
        rig.nowNs += 5_000 * Rig.MS;
        rig.reply('D', 7L, (byte) DROP_OPERATOR);
        assertLost(ticket, "(operator)");
        assertNull(ticket.lostCause(rig.nowNs));
    }

    @Test
    void theCauseIsKnownBeforeTheTimerFires() {
        HeldTicket ticket = rig.held(3_000L);
        assertNull(ticket.lostCause(ticket.expiresNs - 1));
        assertEquals(late("4.0"), ": " + ticket.lostCause(rig.nowNs + 5_000 * Rig.MS));
    }

    @Test
    void aGrantThatIsReadTooLateIsNamed() {
        Outcome outcome = new Outcome();
        Request request = rig.acquire("k", 3_000L, outcome);
        rig.sent();
        rig.nowNs += 3_000 * Rig.MS;
        rig.reply('A', request.id, 7L, 0);
        assertEquals(
                LOST + "(expired): its lease had ended when the client read the grant",
                outcome.failure.text());
    }

    @Test
    void aDropThatStoppedTheRenewalIsNamed() {
        HeldTicket ticket = rig.held(3_000L);
        rig.core.onUnreachable(ticket, rig.nowNs);
        rig.run(3_000);
        assertLost(
                ticket,
                "(expired): automatic renewal had stopped, because the program kept no reference"
                        + " to the ticket");
    }

    @Test
    void aDropIsNotBlamedForAFixedLease() {
        HeldTicket ticket = rig.fixed(3_000);
        rig.core.onUnreachable(ticket, rig.nowNs);
        rig.run(3_000);
        assertLost(ticket, "(expired)" + OFF);
    }

    private static String late(String seconds) {
        return ": the client ran at least "
                + seconds
                + " s late, because the program was blocked or paused";
    }

    private void confirmRenewal(HeldTicket ticket) {
        rig.sent();
        rig.reply('X', ticket.extending.id, (int) ticket.leaseMs);
    }

    /** Breaks the connection, and fails the next attempt. */
    private void failRound() {
        rig.loseConnection();
        rig.run(200);
        rig.loseConnection();
    }

    private void assertLost(HeldTicket ticket, String ending) {
        Outcome extended = new Outcome();
        rig.core.extend(ticket, 1, extended, rig.nowNs);
        assertEquals(LOST + ending, extended.failure.text());
        assertTrue(rig.warnings().contains("WARNING " + LOST + ending), rig.effects::toString);
    }
}
