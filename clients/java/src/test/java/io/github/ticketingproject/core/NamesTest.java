package io.github.ticketingproject.core;

import static io.github.ticketingproject.wire.ConstantsGen.CLIENT_REFRESH_FIRST_MS;
import static io.github.ticketingproject.wire.ConstantsGen.CLIENT_REFRESH_MS;
import static io.github.ticketingproject.wire.ConstantsGen.CLIENT_RESOLVE_FRESH_MS;
import static io.github.ticketingproject.wire.ConstantsGen.ROLE_LEADER;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertTrue;

import io.github.ticketingproject.core.Rig.Outcome;
import java.util.Collections;
import java.util.List;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;

/** Tests what the lockstep suite can't see: a changed secret file, a recovery, and refreshes. */
class NamesTest {
    private static final Failure SHORTAGE = Failure.ofShortage(new OutOfMemoryError());

    private final Rig rig = new Rig("nodes");

    @BeforeEach
    void aClusterServesTheClient() {
        rig.slot = 0;
        rig.resolved("10.0.0.1");
        rig.welcome(ROLE_LEADER, "nodes:1");
        rig.effects.clear();
    }

    private int lookUps() {
        return Collections.frequency(rig.effects, "look up nodes");
    }

    /** REQ-NAMES-STRANGER REQ-CONNECT-AUTH */
    @Test
    void aStrangerThatRefusesBothSecretsFailsNoWaiter() {
        Outcome waiter = new Outcome();
        rig.acquire("k", null, waiter);
        rig.loseConnection();
        rig.pass(CLIENT_RESOLVE_FRESH_MS);
        rig.resolved("10.0.0.2"); // No look-up is awaited now, so a failed round is reported.
        rig.loseConnection();
        rig.run(100 + CLIENT_RESOLVE_FRESH_MS);
        rig.effects.clear();
        rig.refuse("a newer secret");
        assertEquals(List.of("10.0.0.2"), rig.attempts());
        assertTrue(rig.core.names.isTrusted());
        rig.refuse("a newer secret");
        assertFalse(rig.core.names.isTrusted());
        assertFalse(waiter.isSettled);
    }

    /** REQ-HOST-DEATH */
    @Test
    void aRecoveryForgetsALookUpThatMayNeverReport() {
        rig.loseConnection();
        rig.core.recover(SHORTAGE, rig.nowNs);
        rig.acquire("k", null, new Outcome());
        assertEquals(2, lookUps());
        rig.resolved("10.0.0.2");
        rig.resolved("10.0.0.3");
        assertEquals(List.of("10.0.0.2"), rig.attempts());
        assertEquals(List.of("10.0.0.2"), rig.core.names.answer("nodes"));
    }

    /** REQ-NAMES-REFRESH */
    @Test
    void aRecoveryKeepsTheRefresh() {
        rig.core.recover(SHORTAGE, rig.nowNs);
        rig.run(CLIENT_REFRESH_FIRST_MS + CLIENT_REFRESH_MS);
        assertEquals(1, Collections.frequency(rig.effects, "refresh nodes"));
        assertEquals(0, lookUps());
    }

    /** REQ-NAMES-REFRESH */
    @Test
    void aLookUpThatAnAttemptWaitsForIsNotInTheBackground() {
        rig.pass(CLIENT_REFRESH_FIRST_MS);
        rig.pass(20_000); // After a late timer, the connection is dead at the next deadline.
        rig.effects.clear();
        rig.pass(CLIENT_REFRESH_MS);
        assertEquals(0, Collections.frequency(rig.effects, "refresh nodes"));
        assertEquals(1, lookUps());
    }
}
