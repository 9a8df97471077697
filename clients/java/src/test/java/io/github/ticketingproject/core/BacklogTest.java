package io.github.ticketingproject.core;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertTrue;

import io.github.ticketingproject.Key;
import io.github.ticketingproject.core.Rig.Outcome;
import java.util.List;
import org.junit.jupiter.api.Test;

/** Tests a client with many calls under way. */
class BacklogTest {
    private final Rig rig = new Rig();

    /** Lets the calls wait for 10 s, on a connection that stays alive. */
    private void waitLong() {
        rig.sent();
        rig.pass(10_000);
        rig.reply('P', 0L);
    }

    /** REQ-EVENT-LONGWAIT */
    @Test
    void aKeyGetsOneWarningUntilItsLongWaitsHaveEnded() {
        Request first = rig.acquire("k", null, new Outcome());
        Request second = rig.acquire("k", null, new Outcome());
        rig.acquire("other", null, new Outcome());
        waitLong();
        assertEquals(2, rig.warnings().size());
        rig.core.abandon(first, rig.nowNs);
        Request third = rig.acquire("k", null, new Outcome());
        waitLong();
        assertEquals(2, rig.warnings().size());
        rig.core.abandon(second, rig.nowNs);
        rig.core.abandon(third, rig.nowNs);
        rig.acquire("k", null, new Outcome());
        waitLong();
        assertEquals(3, rig.warnings().size());
    }

    /** REQ-EVENT-LONGWAIT */
    @Test
    void waitingForASemaphoreIsNormalUse() {
        Terms terms = Terms.NONE.withSharing(2, false);
        rig.core.acquire(List.of(Key.of("k")), terms, new Outcome(), rig.nowNs);
        waitLong();
        assertEquals(List.of(), rig.warnings());
    }

    /** The count replaces a scan, so it must follow every way out of the table. */
    @Test
    void cleanupIsPendingUntilTheLastReleaseOrCancelIsAnswered() {
        rig.core.release(rig.held(null), null, rig.nowNs);
        Request waiting = rig.acquire("other", null, new Outcome());
        rig.sent();
        rig.core.abandon(waiting, rig.nowNs);
        rig.sent();
        rig.reply('R', 2L);
        assertTrue(rig.core.hasPendingCleanup());
        rig.reply('C', 4L);
        assertFalse(rig.core.hasPendingCleanup());

        rig.core.release(rig.held(null), null, rig.nowNs);
        rig.pass(10_000); // The release times out, and stays queued.
        assertFalse(rig.core.requests.pruneExpiredCleanups(rig.nowNs + 30_000 * Rig.MS));
        assertFalse(rig.core.hasPendingCleanup());

        rig.core.release(rig.held(null), null, rig.nowNs);
        rig.core.crashed(new Error(), rig.nowNs);
        assertFalse(rig.core.hasPendingCleanup());
    }
}
