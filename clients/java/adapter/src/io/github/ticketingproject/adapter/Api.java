package io.github.ticketingproject.adapter;

import io.github.ticketingproject.ClientBuilder;
import io.github.ticketingproject.Inspection;
import io.github.ticketingproject.Key;
import io.github.ticketingproject.Ticket;
import io.github.ticketingproject.TicketingClient;
import java.time.Duration;
import java.util.List;

/**
 * The client operations that differ between the Java and Kotlin APIs. Each method blocks, and can
 * be cancelled by interrupting its thread.
 */
public interface Api {
    static Api named(String name) throws ReflectiveOperationException {
        if (name.equals("sync")) {
            return new BlockingApi();
        }
        // Load the class by name, so that the rest of the adapter builds without Kotlin.
        Class<?> api = Class.forName("io.github.ticketingproject.adapter.CoroutineApi");
        return (Api) api.getConstructor().newInstance();
    }

    TicketingClient open(ClientBuilder builder) throws Exception;

    void ping(TicketingClient client) throws Exception;

    Inspection inspect(TicketingClient client, String key) throws Exception;

    Inspection inspectKey(TicketingClient client, Key key) throws Exception;

    void close(TicketingClient client) throws Exception;

    Ticket acquire(TicketingClient client, String key, Fields fields) throws Exception;

    /** Acquires a key without waiting. Returns null if the key is already held. */
    Ticket tryAcquire(TicketingClient client, String key, Fields fields) throws Exception;

    Ticket acquireSet(TicketingClient client, List<String> keys, Fields fields) throws Exception;

    Ticket acquireKeys(TicketingClient client, List<Key> keys, Fields fields) throws Exception;

    Ticket adopt(TicketingClient client, String reference, Fields fields) throws Exception;

    void withTicket(TicketingClient client, String key, Fields fields, Body body) throws Exception;

    /** Runs the body while holding the ticket, then releases the ticket. */
    void hold(Ticket ticket, Body body) throws Exception;

    void release(Ticket ticket) throws Exception;

    void extend(Ticket ticket, Duration lease) throws Exception;

    String handOver(Ticket ticket) throws Exception;

    /**
     * Waits until the ticket is lost or the timeout expires. Returns true if the ticket was lost.
     */
    boolean awaitLoss(Ticket ticket, long timeoutMs) throws Exception;
}
