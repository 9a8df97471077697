package io.github.ticketingproject;

import java.time.Duration;
import java.util.List;

/**
 * Who holds a key and how many wait for it. The state may have changed by the time you read it.
 *
 * @param holders the 16 oldest holders at most, oldest first
 * @param holderCount the number of all holders
 * @param waiterCount the number of waiters
 * @param pausedFor how much longer the server grants nothing after a restart or a restore; usually
 *     0
 */
public record Inspection(
        List<Holder> holders, long holderCount, long waiterCount, Duration pausedFor) {}
