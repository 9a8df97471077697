package io.github.ticketingproject.core;

import static io.github.ticketingproject.wire.ConstantsGen.ROLE_LEADER;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertNull;
import static org.junit.jupiter.api.Assertions.assertTrue;

import io.github.ticketingproject.TicketingException.Kind;
import java.util.List;
import org.junit.jupiter.api.Test;

/** REQ-SERVICE-SINGLE */
class SingleServerTest {
    private static final String REASON =
            "it is a single server, but the URL has several endpoints; single servers don't"
                    + " exclude each other's holders, so list only one, or the nodes of one cluster";

    @Test
    void twoSingleServersAreRefused() {
        Rig rig = new Rig("10.0.0.1,10.0.0.2");
        rig.welcome();
        assertFalse(rig.opened.isSettled);
        rig.welcome();
        assertEquals(Kind.CONNECTION, rig.opened.failure.kind());
        assertEquals(
                "no server could be reached: 10.0.0.1:1: " + REASON + "; 10.0.0.2:1: " + REASON,
                rig.opened.failure.text());
    }

    @Test
    void aSingleServerIsPassedOverForALeader() {
        Rig rig = new Rig("10.0.0.1,10.0.0.2");
        rig.welcome();
        rig.slot = 0;
        rig.welcome(ROLE_LEADER, "10.0.0.2:1");
        assertEquals(List.of("10.0.0.1", "10.0.0.2"), rig.attempts());
        assertOpenedQuietly(rig);
    }

    @Test
    void aRepeatedEndpointCountsOnce() {
        Rig rig = new Rig("10.0.0.1,10.0.0.1");
        rig.welcome();
        assertOpenedQuietly(rig);
    }

    private static void assertOpenedQuietly(Rig rig) {
        assertTrue(rig.opened.isSettled);
        assertNull(rig.opened.failure);
        assertEquals(List.of(), rig.warnings());
    }
}
