package io.github.ticketingproject.core;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertTrue;

import io.github.ticketingproject.Key;
import io.github.ticketingproject.LostReason;
import io.github.ticketingproject.TicketingException.Kind;
import io.github.ticketingproject.core.Rig.Outcome;
import java.util.ArrayList;
import java.util.List;
import org.junit.jupiter.api.Test;

class CoreTest {
    private final Rig rig = new Rig();

    @Test
    void anAbortedConnectLogsTheLastFailure() {
        Rig opening = new Rig("10.0.0.1", 60_000);
        opening.loseConnection();
        assertFalse(opening.effects.toString().contains("WARNING"));
        opening.core.close(new Outcome(), opening.nowNs);
        String warning = "WARNING gave up connecting: no server could be reached: 10.0.0.1:1: gone";
        assertTrue(opening.effects.contains(warning), opening.effects::toString);
    }

    /**
     * REQ-DEFAULT-LEASE REQ-TICKET-EXPIRY: the default 30-second lease is renewed after 10 seconds.
     * The client sets the expiry time 0.2 % early to allow for clock drift.
     */
    @Test
    void aTicketIsRenewedAfterAThirdOfItsLease() {
        HeldTicket ticket = rig.held(null);
        assertEquals(rig.nowNs + 30_000 * Rig.MS * 998 / 1000, ticket.expiresNs);
        rig.pass(9_999);
        assertEquals(List.of(), rig.sent());
        rig.pass(1);
        assertEquals(List.of("X 2 7 30000 k"), rig.sent());
    }

    /** REQ-DEFAULT-FIXED */
    @Test
    void aLeaseOfTheCallIsRenewedToo() {
        rig.held(3_000L);
        rig.pass(1_000);
        assertEquals(List.of("X 2 7 3000 k"), rig.sent());
    }

    /** REQ-DEFAULT-FIXED */
    @Test
    void anAdoptedTicketIsRenewedUnlessAutoExtendIsOff() {
        Terms terms = Terms.NONE.withLeaseMs(3_000L);
        rig.core.adopt("7:renewed", terms, new Outcome(), rig.nowNs);
        rig.core.adopt("8:fixed", terms.withAutoExtend(false), new Outcome(), rig.nowNs);
        rig.sent();
        rig.reply('X', 1L, 3_000);
        rig.reply('X', 2L, 3_000);
        rig.pass(1_000);
        assertEquals(List.of("X 3 7 3000 renewed"), rig.sent());
    }

    /**
     * REQ-LOST-EXPIRED REQ-SCOPE-EXPIRED: a ticket with a fixed lease is reported as lost when the
     * lease expires. Releasing it afterwards fails, although the client still sends the release
     * request.
     */
    @Test
    void anUnrenewedTicketIsLostAtExpiryAndStillReleased() {
        HeldTicket ticket = rig.fixed(1_000);
        List<LostReason> heard = new ArrayList<>();
        rig.core.listen(ticket, heard::add, rig.nowNs);
        rig.pass(998);
        assertEquals(List.of(LostReason.EXPIRED), heard);
        Outcome released = new Outcome();
        rig.core.release(ticket, released, rig.nowNs);
        assertEquals(List.of("R 2 7 k"), rig.sent());
        rig.reply('R', 2L);
        assertEquals(LostReason.EXPIRED, released.failure.lostReason());
    }

    @Test
    void aReleaseAfterShutdownDoesNotHang() {
        HeldTicket old = rig.fixed(1_000);
        Outcome granted = new Outcome();
        Request request = rig.acquire("new", 100_000L, granted);
        rig.sent();
        rig.reply('A', request.id, 8L, 0);
        for (HeldTicket ticket : List.of(old, granted.ticket)) {
            rig.nowNs = ticket.expiresNs; // A minute later, the core forgets the first.
            assertTrue(rig.core.tickets.markLostIfExpired(ticket, rig.nowNs));
        }
        rig.core.close(new Outcome(), rig.nowNs);
        Outcome released = new Outcome();
        rig.core.release(old, released, rig.nowNs);
        assertEquals(LostReason.EXPIRED, released.failure.lostReason());
    }

    /**
     * REQ-BOUND-UNSENT REQ-BOUND-CANCEL: when an acquire is abandoned, the client sends a cancel
     * request only if it has already sent the acquire request.
     */
    @Test
    void anAbandonedAcquireIsCancelledIfItWasSent() {
        rig.core.abandon(rig.acquire("k", null, new Outcome()), rig.nowNs);
        assertEquals(List.of(), rig.sent());
        Request request = rig.acquire("k", null, new Outcome());
        rig.sent();
        rig.core.abandon(request, rig.nowNs);
        assertEquals(List.of("C 3 2 k"), rig.sent());
    }

    /**
     * REQ-STOP-READ: if an acquire is cancelled after the grant has arrived, the client releases
     * the ticket exactly once.
     */
    @Test
    void aCancelAfterTheGrantReleasesTheTicket() {
        Outcome outcome = new Outcome();
        Request request = rig.acquire("k", null, outcome);
        rig.sent();
        rig.reply('A', 1L, 7L, 0);
        assertEquals(7, outcome.ticket.token());
        rig.core.abandon(request, rig.nowNs);
        assertEquals(List.of("R 2 7 k"), rig.sent());
        rig.core.abandon(request, rig.nowNs);
        assertEquals(List.of(), rig.sent());
    }

    /**
     * REQ-RESEND-ALL REQ-RESEND-CHECK: after reconnecting, the client resends unanswered requests,
     * then sends an extend request to check that it still holds its ticket.
     */
    @Test
    void pendingRequestsAreResentAfterAReconnect() {
        rig.held(null);
        rig.acquire("other", null, new Outcome());
        List<String> before = rig.sent();
        rig.loseConnection();
        rig.pass(100);
        rig.welcome();
        assertEquals(List.of(before.getFirst(), "X 3 7 30000 k"), rig.sent());
    }

    /**
     * REQ-HOSTILE-REPLY: the client disconnects if the server replies to the same request twice.
     */
    @Test
    void aDuplicateReplyClosesTheConnection() {
        rig.held(null);
        rig.reply('A', 1L, 8L, 0);
        assertTrue(rig.effects.contains("disconnect"));
    }

    /**
     * REQ-SHUT-ORDER REQ-SHUT-BOUND: on closing, the client sends its cancel and release requests
     * in one batch, in the order the keys were requested. It then waits at most one second for the
     * replies.
     */
    @Test
    void closeWritesEverythingAtOnceAndWaitsForASecond() {
        rig.acquire("waits", null, new Outcome());
        List<LostReason> heard = new ArrayList<>();
        rig.core.listen(rig.held(null), heard::add, rig.nowNs);
        Outcome closed = new Outcome();
        rig.core.close(closed, rig.nowNs);
        assertEquals(List.of(LostReason.CLOSED), heard); // REQ-SHUT-LOST
        assertEquals(List.of("C 3 1 waits", "R 4 7 k"), rig.sent());
        rig.run(999);
        assertFalse(closed.isSettled);
        rig.run(1);
        assertTrue(closed.isSettled);
        assertTrue(rig.effects.contains("closed"));
    }

    /** REQ-SHUT-OFFLINE REQ-SHUT-BOUND */
    @Test
    void closeReconnectsAtOnceToRelease() {
        rig.held(null);
        rig.loseConnection();
        rig.run(100);
        rig.loseConnection();
        int before = rig.attempts().size();
        Outcome closed = new Outcome();
        rig.core.close(closed, rig.nowNs);
        assertEquals(before + 1, rig.attempts().size());
        rig.welcome();
        List<String> sent = rig.sent();
        assertTrue(sent.size() == 1 && sent.getFirst().matches("R \\d+ 7 k"), sent.toString());
        assertFalse(closed.isSettled);
        rig.run(1_000);
        assertTrue(closed.isSettled);
    }

    /** REQ-BOUND-RELEASE REQ-BOUND-QUEUED */
    @Test
    void anUnansweredReleaseSucceedsAtTheReplyTimeoutAndStaysQueued() {
        Outcome released = new Outcome();
        rig.core.release(rig.held(600_000L), released, rig.nowNs);
        rig.pass(9_999);
        assertFalse(released.isSettled);
        rig.pass(1);
        assertTrue(released.isSettled && released.failure == null);
        assertEquals(1, rig.warnings().size());
        rig.loseConnection();
        rig.welcome();
        assertEquals(List.of("R 2 7 k"), rig.sent());
    }

    /** REQ-EVENT-OWNKEY */
    @Test
    void waitingForOnesOwnKeyIsMentionedInTheLongWaitWarning() {
        rig.held(600_000L);
        rig.acquire("k", null, new Outcome());
        rig.pass(9_999);
        assertEquals(List.of(), rig.warnings());
        rig.pass(1);
        assertEquals(1, rig.warnings().size());
        assertTrue(rig.warnings().getFirst().contains("holds itself"));
    }

    /** REQ-CONNECT-ADDRESSES REQ-URL-RESOLVE */
    @Test
    void aSilentAddressIsSkippedAndADisconnectedOneIsTriedLast() {
        Rig named = new Rig("nodes");
        named.pass(9_000); // Resolving doesn't count towards the connect timeout.
        named.resolved("10.0.0.1", "10.0.0.2");
        named.pass(1_000);
        named.welcome();
        assertTrue(named.opened.isSettled && named.opened.failure == null);
        named.loseConnection();
        named.resolved("10.0.0.2", "10.0.0.1");
        assertEquals(List.of("10.0.0.1", "10.0.0.2", "10.0.0.1"), named.attempts());
    }

    /** REQ-CONNECT-EXTRA REQ-CONNECT-SILENT */
    @Test
    void reachingAFollowerStartsThirtyExtraRoundsThatSkipASilentLeader() {
        Rig balanced = new Rig("10.0.0.1");
        balanced.welcome(2, "10.0.0.9:1");
        balanced.pass(3_000);
        for (int round = 0; round < 30; round++) {
            assertFalse(balanced.opened.isSettled);
            balanced.pass(50);
            balanced.welcome(2, "10.0.0.9:1");
        }
        assertEquals(32, balanced.attempts().size());
        assertTrue(balanced.opened.failure.text().contains("10.0.0.9:1: no greeting"));
    }

    /** REQ-ERROR-OUTAGE */
    @Test
    void aTimeoutSaysWhetherAServerAnswered() {
        for (String state : List.of("held", "frozen", "dead")) {
            Rig own = new Rig();
            Outcome call = new Outcome();
            Terms terms = Terms.NONE.withWaitMs(1_000L);
            Request request = own.core.acquire(List.of(Key.of("k")), terms, call, own.nowNs);
            own.sent();
            if (state.equals("held")) {
                own.reply('T', request.id);
            }
            for (int i = 0; i < 3 && state.equals("dead"); i++) {
                own.loseConnection();
                own.pass(200);
            }
            own.pass(5_000);
            String text = call.failure.text();
            assertEquals(Kind.TIMEOUT, call.failure.kind());
            assertEquals(!state.equals("held"), text.contains("no server answered"), text);
            assertEquals(state.equals("held"), call.failure.toException().endedByServer());
        }
    }
}
