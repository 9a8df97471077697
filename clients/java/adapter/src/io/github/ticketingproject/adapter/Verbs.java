package io.github.ticketingproject.adapter;

import io.github.ticketingproject.ClientBuilder;
import io.github.ticketingproject.Event;
import io.github.ticketingproject.Holder;
import io.github.ticketingproject.Inspection;
import io.github.ticketingproject.Key;
import io.github.ticketingproject.Ticket;
import io.github.ticketingproject.TicketingClient;
import io.github.ticketingproject.TicketingException;
import io.github.ticketingproject.TicketingException.Kind;
import io.github.ticketingproject.adapter.Opened.Held;
import io.github.ticketingproject.wire.ConstantsGen;
import java.lang.ref.WeakReference;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.StandardOpenOption;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Queue;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.ConcurrentLinkedQueue;

/**
 * Implements the harness commands (verbs) that call the client's API. Each command runs on its own
 * thread and is cancelled by interrupting that thread.
 */
final class Verbs {
    private static final int COLLECTIONS_MAX = 100;

    private final Map<String, Opened> clients = new ConcurrentHashMap<>();
    private final Map<String, Held> tickets = new ConcurrentHashMap<>();

    /**
     * These queues hold strong references to prevent garbage collection. They contain all opened
     * clients, all unnamed tickets, and the futures that complete when a ticket is lost.
     */
    private final Queue<TicketingClient> opened = new ConcurrentLinkedQueue<>();

    private final Queue<Object> kept = new ConcurrentLinkedQueue<>();

    /** Clears the tables of named clients and tickets, and returns all clients that were opened. */
    List<TicketingClient> forgetAll() {
        List<TicketingClient> all = new ArrayList<>(opened);
        opened.clear();
        clients.clear();
        tickets.clear();
        kept.clear();
        return all;
    }

    Answer run(String verb, Fields fields) throws Exception {
        return switch (verb) {
            case "open" -> open(fields);
            case "acquire" -> keep(fields, acquire(fields), client(fields).api());
            case "release" -> release(fields);
            case "extend" -> extend(fields);
            case "hand_over" -> handOver(held(fields));
            case "adopt" -> adopt(fields);
            case "inspect" -> inspect(fields);
            case "ping" -> ping(fields);
            case "close" -> close(fields);
            case "scope" -> scope(fields);
            case "contend" -> contend(fields);
            case "wait_lost" -> waitLost(fields);
            case "forget" -> forget(fields);
            case "ticket" -> describe(held(fields).ticket());
            case "events" -> events(fields);
            default -> Answer.unsupported();
        };
    }

    private Answer open(Fields fields) throws Exception {
        Queue<String> events = new ConcurrentLinkedQueue<>();
        ClientBuilder builder = Options.builder(fields);
        long delayMs = fields.number("event_delay_ms", 0);
        builder.onEvent(event -> remember(event, delayMs, events));
        Api api = Api.named(fields.word("api", ""));
        TicketingClient client =
                fields.has("lazy") && fields.flag("lazy") ? builder.buildLazy() : api.open(builder);
        opened.add(client);
        clients.put(fields.word("as", "c"), new Opened(client, api, events));
        return Answer.ok();
    }

    private static void remember(Event event, long delayMs, Queue<String> events) {
        try {
            Thread.sleep(delayMs);
        } catch (InterruptedException e) {
            throw new IllegalStateException(e);
        }
        String name = event.getClass().getSimpleName();
        events.add(name.equals("TimedOut") ? "timed_out" : name.toLowerCase(java.util.Locale.ROOT));
    }

    private Answer ping(Fields fields) throws Exception {
        Opened used = client(fields);
        used.api().ping(used.client());
        return Answer.ok();
    }

    private Answer inspect(Fields fields) throws Exception {
        Opened used = client(fields);
        byte[] key = fields.bytes("key");
        Inspection seen =
                fields.flag("text") || isText(key)
                        ? used.api().inspect(used.client(), text(key))
                        : used.api().inspectKey(used.client(), Key.of(key));
        List<Holder> all = seen.holders();
        int reader = ConstantsGen.HOLDER_LIMIT_SHARED;
        return Answer.ok()
                .with("holders", seen.holderCount())
                .with("waiters", seen.waiterCount())
                .with("paused_ms", seen.pausedFor().toMillis())
                .with("tokens", all.stream().map(Holder::token).toList())
                .with("limits", all.stream().map(one -> one.limit().orElse(reader)).toList())
                .with("remaining_ms", all.stream().map(one -> one.remaining().toMillis()).toList())
                .with("labels", all.stream().map(one -> utf8(one.label())).toList())
                .with("names", all.stream().map(one -> utf8(one.name())).toList());
    }

    private static byte[] utf8(String text) {
        return text.getBytes(StandardCharsets.UTF_8);
    }

    private Answer close(Fields fields) throws Exception {
        Opened used = client(fields);
        used.api().close(used.client());
        return Answer.ok();
    }

    private Answer events(Fields fields) {
        Queue<String> events = client(fields).events();
        List<String> seen = new ArrayList<>();
        for (String next = events.poll(); next != null; next = events.poll()) {
            seen.add(next);
        }
        return Answer.ok().with("events", seen);
    }

    // Ticket commands.

    /**
     * Acquires the requested keys, using whichever acquire method an application would normally
     * call.
     */
    private Ticket acquire(Fields fields) throws Exception {
        Opened used = client(fields);
        TicketingClient client = used.client();
        Api api = used.api();
        List<byte[]> given =
                fields.has("keys") ? fields.list("keys") : List.of(fields.bytes("key"));
        boolean isText = fields.flag("text") || given.stream().allMatch(Verbs::isText);
        if (fields.flag("try") && fields.has("key") && isText) {
            Ticket ticket = api.tryAcquire(client, text(given.getFirst()), fields);
            if (ticket == null) {
                throw new TicketingException(Kind.HELD, "an empty result");
            }
            return ticket;
        }
        if (fields.flag("try")) {
            fields.set("wait_ms", "0"); // A try takes a single string key.
        }
        if (!isText) {
            return api.acquireKeys(client, given.stream().map(Key::of).toList(), fields);
        }
        List<String> texts = given.stream().map(Verbs::text).toList();
        return fields.has("keys")
                ? api.acquireSet(client, texts, fields)
                : api.acquire(client, texts.getFirst(), fields);
    }

    private static boolean isText(byte[] bytes) {
        String text = new String(bytes, StandardCharsets.UTF_8);
        return java.util.Arrays.equals(text.getBytes(StandardCharsets.UTF_8), bytes);
    }

    /**
     * Decodes UTF-8 without validation, so that encoded surrogates are preserved in the Java
     * string.
     */
    private static String text(byte[] bytes) {
        StringBuilder text = new StringBuilder();
        for (int at = 0; at < bytes.length; at++) {
            int first = bytes[at] & 0xFF;
            int more = first < 0xC0 ? 0 : first < 0xE0 ? 1 : first < 0xF0 ? 2 : 3;
            int point = more == 0 ? first : first & (0x3F >> more);
            for (int end = at + more; at < end; ) {
                point = point << 6 | bytes[++at] & 0x3F;
            }
            text.appendCodePoint(point);
        }
        return text.toString();
    }

    private Answer adopt(Fields fields) throws Exception {
        Opened used = client(fields);
        String reference = fields.word("reference", "");
        Ticket ticket = used.api().adopt(used.client(), reference, fields);
        return keep(fields, ticket, used.api());
    }

    private static Answer handOver(Held used) throws Exception {
        return Answer.ok().with("reference", used.api().handOver(used.ticket()));
    }

    private Answer release(Fields fields) throws Exception {
        Held used = held(fields);
        used.api().release(used.ticket());
        return Answer.ok();
    }

    private Answer extend(Fields fields) throws Exception {
        Held used = held(fields);
        Duration lease = Options.duration(fields, "lease").orElse(used.ticket().lease());
        used.api().extend(used.ticket(), lease);
        return Answer.ok().with("remaining_ms", used.ticket().remaining().toMillis());
    }

    private Answer scope(Fields fields) throws Exception {
        Opened used = client(fields);
        Body body = new Body(fields, ticket -> keep(fields, ticket, used.api()));
        try {
            if (fields.has("keys") || fields.flag("try")) {
                used.api().hold(acquire(fields), body);
            } else {
                used.api().withTicket(used.client(), text(fields.bytes("key")), fields, body);
            }
            return body.report(Answer.ok());
        } catch (Body.Raised _) {
            return Answer.error("body");
        } catch (TicketingException e) {
            return body.report(Answer.error(e));
        }
    }

    private Answer contend(Fields fields) throws Exception {
        Path file = Path.of(text(fields.bytes("file")));
        Path tokens = Path.of(file + ".tokens");
        for (long left = fields.number("times"); left > 0; left--) {
            Ticket ticket = acquire(fields);
            String before = Files.readString(file);
            long count = before.isEmpty() ? 0 : Long.parseLong(before.trim());
            Files.writeString(file, Long.toString(count + 1));
            String token = Long.toUnsignedString(ticket.token()) + "\n";
            Files.writeString(tokens, token, StandardOpenOption.CREATE, StandardOpenOption.APPEND);
            client(fields).api().release(ticket);
        }
        return Answer.ok();
    }

    private Answer waitLost(Fields fields) throws Exception {
        Held used = held(fields);
        boolean isLost = used.api().awaitLoss(used.ticket(), fields.number("timeout_ms", 30_000));
        return isLost ? Answer.ok() : Answer.error("pending");
    }

    private Answer forget(Fields fields) {
        WeakReference<Ticket> dropped = drop(fields);
        // The thread that delivered the ticket may not have returned yet, and still refer to it.
        int collections = fields.has("keep") ? 1 : COLLECTIONS_MAX;
        do {
            System.gc();
        } while (--collections > 0 && !dropped.refersTo(null));
        return Answer.ok();
    }

    /**
     * Drops the adapter's references to a ticket. This is a separate method so that no local
     * variable still references the ticket when the garbage collector runs.
     */
    private WeakReference<Ticket> drop(Fields fields) {
        Ticket ticket = held(fields).ticket();
        if (fields.word("keep", "").equals("lost")) {
            kept.add(ticket.lost());
        }
        tickets.values().removeIf(other -> other.ticket() == ticket);
        return new WeakReference<>(ticket);
    }

    private Opened client(Fields fields) {
        return clients.get(fields.word("client", "c"));
    }

    private Held held(Fields fields) {
        return tickets.get(fields.word("ticket", "t"));
    }

    /**
     * Stores a ticket under a name. Any ticket that previously had that name is retained, so that
     * it is not garbage-collected.
     */
    private Answer keep(Fields fields, Ticket ticket, Api api) {
        Held before = tickets.put(fields.word("as", "t"), new Held(ticket, api));
        if (before != null) {
            kept.add(before);
        }
        return describe(ticket);
    }

    private static Answer describe(Ticket ticket) {
        List<byte[]> keys = ticket.rawKeys().stream().map(Key::toBytes).toList();
        return Answer.ok()
                .with("key", keys.getFirst())
                .with("keys", keys)
                .with("token", ticket.token())
                .with("remaining_ms", ticket.remaining().toMillis())
                .with("lost", ticket.lostReason().isPresent() ? 1 : 0);
    }
}
