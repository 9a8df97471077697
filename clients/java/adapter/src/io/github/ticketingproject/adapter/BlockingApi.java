package io.github.ticketingproject.adapter;

import io.github.ticketingproject.ClientBuilder;
import io.github.ticketingproject.Inspection;
import io.github.ticketingproject.Key;
import io.github.ticketingproject.Ticket;
import io.github.ticketingproject.TicketingClient;
import java.time.Duration;
import java.util.List;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.TimeoutException;

/** Implements {@code api=sync} using the Java client's blocking methods. */
final class BlockingApi implements Api {
    @Override
    public TicketingClient open(ClientBuilder builder) throws Exception {
        return builder.build();
    }

    @Override
    public void ping(TicketingClient client) throws Exception {
        client.ping();
    }

    @Override
    public Inspection inspect(TicketingClient client, String key) throws Exception {
        return client.inspect(key);
    }

    @Override
    public Inspection inspectKey(TicketingClient client, Key key) throws Exception {
        return client.inspectKey(key);
    }

    @Override
    public void close(TicketingClient client) throws Exception {
        client.close();
    }

    @Override
    public Ticket acquire(TicketingClient client, String key, Fields fields) throws Exception {
        return client.acquire(key, Options.acquire(fields));
    }

    @Override
    public Ticket tryAcquire(TicketingClient client, String key, Fields fields) throws Exception {
        return client.tryAcquire(key, Options.acquire(fields)).orElse(null);
    }

    @Override
    public Ticket acquireSet(TicketingClient client, List<String> keys, Fields fields)
            throws Exception {
        return client.acquireSet(keys, Options.acquire(fields));
    }

    @Override
    public Ticket acquireKeys(TicketingClient client, List<Key> keys, Fields fields)
            throws Exception {
        return client.acquireKeys(keys, Options.acquire(fields));
    }

    @Override
    public Ticket adopt(TicketingClient client, String reference, Fields fields) throws Exception {
        return client.adopt(reference, Options.acquire(fields));
    }

    @Override
    public void withTicket(TicketingClient client, String key, Fields fields, Body body)
            throws Exception {
        client.withTicket(key, Options.acquire(fields), ticket -> run(body, ticket));
    }

    @Override
    public void hold(Ticket ticket, Body body) throws Exception {
        try (ticket) {
            run(body, ticket);
        }
    }

    @Override
    public void release(Ticket ticket) throws Exception {
        ticket.release();
    }

    @Override
    public void extend(Ticket ticket, Duration lease) throws Exception {
        ticket.extend(lease);
    }

    @Override
    public String handOver(Ticket ticket) throws Exception {
        return ticket.handOver();
    }

    @Override
    public boolean awaitLoss(Ticket ticket, long timeoutMs) throws Exception {
        try {
            ticket.lost().toCompletableFuture().get(timeoutMs, TimeUnit.MILLISECONDS);
            return true;
        } catch (TimeoutException _) {
            return false;
        }
    }

    private static Void run(Body body, Ticket ticket) throws Exception {
        body.begin(ticket);
        Thread.sleep(body.holdMs());
        body.end();
        return null;
    }
}
