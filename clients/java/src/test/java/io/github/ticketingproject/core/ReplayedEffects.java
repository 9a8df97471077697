package io.github.ticketingproject.core;

import io.github.ticketingproject.Event;
import io.github.ticketingproject.LostReason;
import java.lang.System.Logger.Level;
import java.util.HexFormat;
import java.util.Locale;
import java.util.function.Consumer;

/** Writes the core's effects in the words of the lockstep suite, for {@link Replayer}. */
final class ReplayedEffects implements Effects {
    private final StringBuilder text = new StringBuilder();
    private long scoutSerial;

    /** Adds an effect. Enum constants are written in lower case. */
    void add(String verb, Object... words) {
        text.append(verb);
        for (Object word : words) {
            text.append(' ');
            text.append(word instanceof Enum ? word.toString().toLowerCase(Locale.ROOT) : word);
        }
        text.append(';');
    }

    /** Removes and returns the effects that were added. */
    String take() {
        String taken = text.toString();
        text.setLength(0);
        return taken;
    }

    void send(long serial, byte[] data) {
        if (data.length > 0) {
            add("send", serial, HexFormat.of().formatHex(data));
        }
    }

    @Override
    public void lookUp(String host, boolean isBackground) {
        add("look_up", host);
    }

    @Override
    public void connect(long serial, Endpoint endpoint, String address) {
        add("dial", serial, address);
    }

    @Override
    public void scout(long serial, Endpoint endpoint, String address) {
        scoutSerial = serial;
        add("dial", serial, address);
    }

    @Override
    public void sendAsScout(byte[] hello) {
        send(scoutSerial, hello);
    }

    @Override
    public void disconnect(long serial) {
        add("drop", serial);
    }

    @Override
    public void settled(Call call, HeldTicket ticket, Failure failure) {
        call.settled(ticket, failure);
    }

    @Override
    public void event(Event event) {
        switch (event) {
            case Event.Lost(_, long token, LostReason reason) ->
                    add("event", "lost", token, reason);
            case Event.TimedOut _ -> add("event", "timed_out");
            default -> add("event", event.getClass().getSimpleName().toLowerCase(Locale.ROOT));
        }
    }

    // The remaining effects aren't compared.

    @Override
    public void lost(Consumer<LostReason> listener, LostReason reason) {}

    @Override
    public void log(Level level, String line) {}

    @Override
    public void closed() {}
}
