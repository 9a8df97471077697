package io.github.ticketingproject.core;

import static io.github.ticketingproject.core.Core.NS_PER_MS;
import static io.github.ticketingproject.wire.ConstantsGen.DEFAULT_PORT;
import static io.github.ticketingproject.wire.ConstantsGen.HOLDER_LIMIT_SHARED;
import static java.nio.charset.StandardCharsets.US_ASCII;

import io.github.ticketingproject.Key;
import io.github.ticketingproject.TicketingException;
import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.util.Arrays;
import java.util.HashMap;
import java.util.HexFormat;
import java.util.Iterator;
import java.util.List;
import java.util.Map;
import java.util.StringJoiner;

/** Passes the lines of the lockstep suite to the core (see conformance/LOCKSTEP.md). */
final class Replayer {
    private final ReplayedEffects effects = new ReplayedEffects();

    // A call's id names its request and its ticket.
    private final Map<String, Request> requests = new HashMap<>();
    private final Map<String, HeldTicket> tickets = new HashMap<>();

    private Core core;
    private long nowNs;

    /** The rest of the current line. */
    private Iterator<String> words;

    public static void main(String[] arguments) {
        BufferedReader input = new BufferedReader(new InputStreamReader(System.in, US_ASCII));
        input.lines().map(new Replayer()::answerRow).forEach(System.out::println);
    }

    private String answerRow(String row) {
        StringJoiner answers = new StringJoiner("|");
        for (String line : row.split("\\|")) {
            words = Arrays.asList(line.split(" ")).iterator();
            apply();
            answers.add(effects.take() + (core.nextNs() == Alarm.NEVER ? "none" : core.nextNs()));
        }
        return answers.toString();
    }

    private void apply() {
        long previousNs = nowNs;
        nowNs = nextNumber();
        String verb = words.next();
        switch (verb) {
            case "new" -> create();
            case "tick" -> tick(previousNs);
            case "stall" -> core.stalled(nextNumber(), nowNs);
            case "resolved" -> core.resolved(words.next(), nextList(), nowNs);
            case "not_resolved" ->
                    core.notResolved(
                            words.next(), Failure.ofConnection("no such name", null), nowNs);
            case "connected" -> core.connected(nextNumber(), "secret".getBytes(US_ASCII));
            case "receive" -> receive(nextNumber(), HexFormat.of().parseHex(words.next()));
            case "cut" -> core.disconnected(nextNumber(), Failure.ofConnection("cut", null), nowNs);
            case "write" -> effects.send(core.link.serial(), core.takeOutput(nowNs));
            case "look" -> look(words.next());
            case "cancel" -> core.abandon(requests.get(words.next()), nowNs);
            default -> begin(verb, words.next());
        }
    }

    private void create() {
        List<Endpoint> endpoints =
                nextList().stream().map(host -> new Endpoint(host, DEFAULT_PORT, null)).toList();
        long replyTimeoutNs = nextNumber() * NS_PER_MS;
        boolean releaseOnClose = nextFlag();
        long connectForNs = nextNumber() * NS_PER_MS;
        Settings settings =
                new Settings(
                        endpoints,
                        /* isUrlUnset= */ false,
                        /* clientId= */ 42,
                        /* hasRandomId= */ false,
                        /* seed= */ "x".repeat(16).getBytes(US_ASCII),
                        Labels.given("lockstep"),
                        /* secretSource= */ "",
                        /* fingerprint= */ null,
                        /* keyPrefix= */ new byte[0],
                        Terms.NONE,
                        connectForNs,
                        replyTimeoutNs,
                        releaseOnClose,
                        /* observed= */ true);
        core = new Core(settings, effects);
        requests.clear();
        tickets.clear();
    }

    private void tick(long previousNs) {
        long atNs = previousNs;
        while (core.nextNs() <= nowNs) {
            atNs = Math.max(atNs, core.nextNs());
            core.onTime(atNs);
        }
    }

    private void receive(long serial, byte[] data) {
        core.receive(serial, data, data.length, nowNs);
    }

    private void look(String id) {
        HeldTicket ticket = tickets.get(id);
        effects.add("is", id, ticket.state, ticket.expiresNs);
    }

    private void begin(String verb, String id) {
        Call call = (ticket, failure) -> settle(id, ticket, failure);
        try {
            switch (verb) {
                case "open" -> core.open(call, nowNs);
                case "close" -> core.close(call, nowNs);
                case "release" -> core.release(nextTicket(), call, nowNs);
                case "hand_over" ->
                        effects.add("done", id, "reference", core.handOver(nextTicket(), nowNs));
                default -> requests.put(id, beginCancellable(verb, call));
            }
        } catch (TicketingException error) {
            fail(id, error);
        }
    }

    private Request beginCancellable(String verb, Call call) {
        return switch (verb) {
            case "acquire" -> acquire(call);
            case "adopt" -> core.adopt(words.next(), nextLease(), call, nowNs);
            case "extend" -> core.extend(nextTicket(), nextNumber(), call, nowNs);
            case "inspect" -> core.inspect(Key.of(words.next()), _ -> {}, call, nowNs);
            case "ping" -> core.ping(call, nowNs);
            default -> throw new IllegalArgumentException("unknown line: " + verb);
        };
    }

    private Request acquire(Call call) {
        List<Key> keys = nextList().stream().map(Key::of).toList();
        Terms terms = nextLease().withWaitMs(nextNumber());
        int limit = (int) nextNumber();
        if (limit == HOLDER_LIMIT_SHARED) {
            terms = terms.withSharing(null, true);
        } else if (limit > 1) {
            terms = terms.withSharing(limit, false);
        }
        return core.acquire(keys, terms, call, nowNs);
    }

    private void settle(String id, HeldTicket ticket, Failure failure) {
        if (failure != null) {
            fail(id, failure.toException());
        } else if (ticket != null) {
            tickets.put(id, ticket);
            effects.add("done", id, "ticket", ticket.token);
        } else {
            effects.add("done", id, "ok");
        }
    }

    private void fail(String id, TicketingException error) {
        if (error.kind() == TicketingException.Kind.LOST) {
            effects.add("done", id, "lost", error.lostReason().orElseThrow());
        } else if (error.kind() == TicketingException.Kind.TIMEOUT && error.endedByServer()) {
            effects.add("done", id, "timeout by_server");
        } else {
            effects.add("done", id, error.kind());
        }
    }

    private long nextNumber() {
        return Long.parseLong(words.next());
    }

    private boolean nextFlag() {
        return words.next().equals("1");
    }

    private List<String> nextList() {
        return List.of(words.next().split(","));
    }

    private HeldTicket nextTicket() {
        return tickets.get(words.next());
    }

    private Terms nextLease() {
        return Terms.NONE.withLeaseMs(nextNumber()).withAutoExtend(nextFlag());
    }
}
