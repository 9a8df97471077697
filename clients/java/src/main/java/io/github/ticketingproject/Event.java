package io.github.ticketingproject;

import java.time.Duration;
import java.util.List;
import java.util.Locale;
import java.util.Map;

/** A client event, passed to the hook set with {@link ClientBuilder#onEvent}. */
public sealed interface Event {
    /**
     * Returns the kind and the fields, for a JSON library or a structured logger. The token is a
     * string, because JavaScript and many log systems would round the number.
     *
     * @return a map with a {@code kind} such as {@code timed_out}, and durations in seconds
     */
    default Map<String, Object> asJson() {
        return switch (this) {
            case Granted e -> json("granted", e.keys, e.token, "waited", seconds(e.waited));
            case Released e -> json("released", e.keys, e.token, "held", seconds(e.held));
            case Extended e -> json("extended", e.keys, e.token, "remaining", seconds(e.remaining));
            case Lost e ->
                    json(
                            "lost",
                            e.keys,
                            e.token,
                            "reason",
                            e.reason.name().toLowerCase(Locale.ROOT));
            case TimedOut e ->
                    Map.of("kind", "timed_out", "keys", e.keys, "waited", seconds(e.waited));
            case Connected e -> Map.of("kind", "connected", "address", e.address);
            case Disconnected e ->
                    Map.of("kind", "disconnected", "address", e.address, "reason", e.reason);
        };
    }

    private static Map<String, Object> json(
            String kind, List<String> keys, long token, String field, Object value) {
        return Map.of(
                "kind", kind, "keys", keys, "token", Long.toUnsignedString(token), field, value);
    }

    private static double seconds(Duration duration) {
        return duration.toNanos() / 1e9;
    }

    /**
     * An acquire request was granted.
     *
     * @param keys the ticket's keys
     * @param token the ticket's fencing token
     * @param waited how long the call waited
     */
    record Granted(List<String> keys, long token, Duration waited) implements Event {}

    /**
     * An acquire request timed out.
     *
     * @param keys the requested keys
     * @param waited how long the call waited
     */
    record TimedOut(List<String> keys, Duration waited) implements Event {}

    /**
     * A ticket was released.
     *
     * @param keys the ticket's keys
     * @param token the ticket's fencing token
     * @param held how long the ticket was held
     */
    record Released(List<String> keys, long token, Duration held) implements Event {}

    /**
     * A ticket's lease was extended.
     *
     * @param keys the ticket's keys
     * @param token the ticket's fencing token
     * @param remaining the time remaining on the lease
     */
    record Extended(List<String> keys, long token, Duration remaining) implements Event {}

    /**
     * A ticket was lost before its holder released it.
     *
     * @param keys the ticket's keys
     * @param token the ticket's fencing token
     * @param reason why it was lost
     */
    record Lost(List<String> keys, long token, LostReason reason) implements Event {}

    /**
     * The client is connected to an authenticated server that is ready for requests.
     *
     * @param address the server address
     */
    record Connected(String address) implements Event {}

    /**
     * The connection ended. Unless the client was closed, it reconnects automatically.
     *
     * @param address the server address
     * @param reason why the connection ended
     */
    record Disconnected(String address, String reason) implements Event {}
}
