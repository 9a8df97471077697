package io.github.ticketingproject.core;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertTrue;

import io.github.ticketingproject.TicketingException.Kind;
import io.github.ticketingproject.core.Rig.Outcome;
import java.util.List;
import org.junit.jupiter.api.Test;

/** REQ-URL-UNSET */
class UnsetUrlTest {
    private static final String GONE = "no server could be reached: 10.0.0.1:1: gone";
    private static final String HINT =
            "; TICKETING_URL is unset, so the client tried the default address";

    private final Rig rig = Rig.withoutUrl();

    @Test
    void aFailedFirstConnectionNamesTheVariable() {
        rig.open();
        rig.loseConnection();
        assertEquals(GONE + HINT, rig.opened.failure.text());
    }

    @Test
    void aRefusedSecretNamesTheVariable() {
        Outcome pinged = ping();
        rig.refuse("wrong");
        assertEquals(Kind.AUTH, pinged.failure.kind());
        assertTrue(pinged.failure.text().endsWith(HINT), pinged.failure.text());
    }

    @Test
    void aLazyClientNamesTheVariableInItsWarningAndItsError() {
        Outcome pinged = ping();
        rig.loseConnection();
        assertEquals(List.of("WARNING " + GONE + HINT), rig.warnings());
        rig.run(10_000);
        String text = pinged.failure.text();
        assertEquals(text.length() - HINT.length(), text.indexOf(HINT), text);
    }

    @Test
    void aLaterOutageDoesNotNameTheVariable() {
        rig.open();
        rig.welcome();
        rig.loseConnection();
        Outcome pinged = ping();
        rig.run(10_000);
        assertFalse(pinged.failure.text().contains(HINT));
        assertFalse(rig.warnings().toString().contains(HINT));
    }

    private Outcome ping() {
        Outcome outcome = new Outcome();
        rig.core.ping(outcome, rig.nowNs);
        return outcome;
    }
}
