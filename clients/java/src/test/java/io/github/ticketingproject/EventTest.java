package io.github.ticketingproject;

import static org.junit.jupiter.api.Assertions.assertEquals;

import java.time.Duration;
import java.util.List;
import java.util.Map;
import org.junit.jupiter.api.Test;

class EventTest {
    @Test
    void jsonHasTheKindAndAnUnsignedTokenAsAString() {
        List<String> keys = List.of("k");
        assertEquals(
                Map.of(
                        "kind",
                        "granted",
                        "keys",
                        keys,
                        "token",
                        "18446744073709551615",
                        "waited",
                        1.5),
                new Event.Granted(keys, -1, Duration.ofMillis(1500)).asJson());
        assertEquals(
                Map.of("kind", "lost", "keys", keys, "token", "7", "reason", "lease_over"),
                new Event.Lost(keys, 7, LostReason.LEASE_OVER).asJson());
    }
}
