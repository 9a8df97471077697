package io.github.ticketingproject.boot;

import io.github.ticketingproject.Event;
import io.github.ticketingproject.LostReason;
import io.micrometer.core.instrument.Counter;
import io.micrometer.core.instrument.MeterRegistry;
import io.micrometer.core.instrument.Timer;
import java.util.EnumMap;
import java.util.Locale;
import java.util.Map;
import java.util.function.Consumer;

/**
 * An event hook that records the timers {@code ticketing.wait} and {@code ticketing.hold}, and the
 * counter {@code ticketing.lost}. Keys are not tags, because their number has no bound.
 */
public final class TicketingMetrics implements Consumer<Event> {
    private final Timer granted;
    private final Timer timedOut;
    private final Timer held;
    private final Map<LostReason, Counter> lost = new EnumMap<>(LostReason.class);

    /**
     * Registers the timers and the counters.
     *
     * @param registry the registry
     */
    public TicketingMetrics(MeterRegistry registry) {
        granted = registry.timer("ticketing.wait", "result", "granted");
        timedOut = registry.timer("ticketing.wait", "result", "timed_out");
        held = registry.timer("ticketing.hold");
        for (LostReason reason : LostReason.values()) {
            String tag = reason.name().toLowerCase(Locale.ROOT);
            lost.put(reason, registry.counter("ticketing.lost", "reason", tag));
        }
    }

    @Override
    public void accept(Event event) {
        switch (event) {
            case Event.Granted grant -> granted.record(grant.waited());
            case Event.TimedOut timeout -> timedOut.record(timeout.waited());
            case Event.Released release -> held.record(release.held());
            case Event.Lost loss -> lost.get(loss.reason()).increment();
            case null, default -> {}
        }
    }
}
