package io.github.ticketingproject.core;

import io.github.ticketingproject.Event;
import io.github.ticketingproject.LostReason;
import java.lang.System.Logger.Level;
import java.util.function.Consumer;

/**
 * The actions that the core asks the driver to perform, in order. These methods are invoked from
 * inside the core, so they must not call back into the core or run user code.
 */
public interface Effects {
    /**
     * Looks up a host name's addresses. The driver reports the outcome once, however late. A
     * look-up is in the background if no attempt waits for it when it starts.
     */
    void lookUp(String host, boolean isBackground);

    /**
     * Opens a connection to an endpoint at an IP address, which is null for a Unix socket. The
     * driver identifies it by this serial number when reporting back to the core.
     */
    void connect(long serial, Endpoint endpoint, String address);

    /** Like {@link #connect}, but for a scout, which exists beside the client's connection. */
    void scout(long serial, Endpoint endpoint, String address);

    /** Answers the greeting that the scout has just received. */
    void sendAsScout(byte[] hello);

    /**
     * Aborts the connection or connection attempt with this serial number, discarding any unsent
     * data.
     */
    void disconnect(long serial);

    /** Delivers the outcome of a call to its caller. */
    void settled(Call call, HeldTicket ticket, Failure failure);

    /** Notifies a listener that its ticket was lost. */
    void lost(Consumer<LostReason> listener, LostReason reason);

    /** Calls the program's event hook. */
    void event(Event event);

    /** Writes a line to the log. */
    void log(Level level, String text);

    /** Frees threads and timers after the client has closed. */
    void closed();
}
