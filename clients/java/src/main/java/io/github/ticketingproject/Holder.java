package io.github.ticketingproject;

import java.time.Duration;
import java.util.OptionalInt;

/**
 * One of the tickets that hold a key.
 *
 * @param token the ticket's fencing token, an unsigned number
 * @param limit how many holders the ticket tolerates: 1 for an exclusive lock, and empty for a
 *     reader
 * @param remaining the time remaining on the lease
 * @param label the name, language and version of the ticket's client; empty while that client is
 *     disconnected
 */
public record Holder(long token, OptionalInt limit, Duration remaining, String label) {
    /**
     * Returns whether the holder is a reader.
     *
     * @return true if the ticket has no limit
     */
    public boolean shared() {
        return limit.isEmpty();
    }

    /**
     * Returns the name of the ticket's client.
     *
     * @return the label up to its last semicolon, or all of it
     */
    public String name() {
        int end = label.lastIndexOf(';');
        return end < 0 ? label : label.substring(0, end);
    }
}
