package io.github.ticketingproject.core;

import static io.github.ticketingproject.core.Core.NS_PER_MS;
import static io.github.ticketingproject.wire.ConstantsGen.*;

import io.github.ticketingproject.wire.Greeting;
import io.github.ticketingproject.wire.Malformed;
import io.github.ticketingproject.wire.Reply;
import io.github.ticketingproject.wire.ReplyReader;
import java.util.Arrays;
import java.util.List;

/**
 * Asks other nodes who leads, while the client keeps its connection to a silent leader. It makes
 * one short connection after another, until it finds a new leader or is stopped.
 */
final class Scout extends Alarm {
    /** The silent leader, as the client's own connection knows it. */
    record Suspect(Place place, int slot, Welcome welcome, byte[] secret) {}

    private final Core core;
    private final Handshake handshake;
    private Suspect suspect;
    private Rounds rounds;
    private Place place;
    private ReplyReader reader;

    /** The serial number of the scout's connection, or 0 if it has none. */
    private long serial;

    /** The host name whose look-up the scout waits for, or null. */
    private String awaited;

    Scout(Core core) {
        this.core = core;
        handshake = new Handshake(core);
    }

    boolean owns(long serial) {
        return serial == this.serial;
    }

    boolean awaits(String host) {
        return host.equals(awaited);
    }

    void start(Suspect suspect, long nowNs) {
        this.suspect = suspect;
        List<Endpoint> all = core.settings.endpoints();
        Endpoint silent = suspect.place.endpoint();
        List<Endpoint> others = all.stream().filter(one -> !one.equals(silent)).toList();
        // A single endpoint may still lead to other nodes: a load balancer, or several addresses.
        rounds = new Rounds(others.isEmpty() ? all : others);
        rounds.lost(suspect.place);
        rounds.begin();
        tryNext(nowNs);
    }

    /** Closes the scout's connection, if it has one, and clears its timer. */
    void stop() {
        if (serial != 0) {
            core.effects.disconnect(serial);
        }
        serial = 0;
        awaited = null;
        core.deadlines.clear(this);
    }

    /**
     * Goes on to the next node, or to the last answer of an awaited name, new or old. This is also
     * what the scout's timer does.
     */
    void tryNext(long nowNs) {
        if (awaited != null) {
            rounds.resolved(place.endpoint(), core.names.answer(awaited));
        }
        stop();
        place = rounds.next();
        if (place == null) {
            rounds.begin();
            pause(CLIENT_EARLY_PING_DIVISOR, nowNs);
            return;
        }
        long next = core.takeSerial();
        if (place.isName()) {
            awaited = place.endpoint().host();
            core.deadlines.set(this, core.names.lookUp(awaited, nowNs));
            return;
        }
        serial = next;
        reader = new ReplyReader();
        handshake.begin(suspect.secret);
        setTimeout(CLIENT_CONNECT_TIMEOUT_SEVERAL_MS, nowNs);
        core.effects.scout(serial, place.endpoint(), place.address());
    }

    /** Handles received bytes. Returns the new leader if they prove that there is one, or null. */
    Endpoint receive(byte[] data, int length, long nowNs) {
        try {
            int taken = handshake.greeting() == null ? readGreeting(data, length, nowNs) : 0;
            reader.add(data, taken, length - taken);
            Reply reply = reader.next();
            if (reply == null) {
                return null;
            }
            if (reply.op() != REPLY_WELCOME || handshake.verifyWelcome(reply) != null) {
                throw new Malformed("the node sent no valid welcome");
            }
            return onWelcome(Handshake.welcome(reply), nowNs);
        } catch (Malformed _) {
            tryNext(nowNs);
            return null;
        }
    }

    private int readGreeting(byte[] data, int length, long nowNs) throws Malformed {
        int taken = handshake.collect(data, length);
        Greeting greeting = handshake.greeting();
        if (greeting == null) {
            return taken;
        }
        // A hello to the suspect itself would take over the client's connection.
        if (!greeting.speaksOurVersion()
                || greeting.mode() != MODE_CLUSTER
                || greeting.slot() == suspect.slot) {
            throw new Malformed("not another node");
        }
        core.effects.sendAsScout(handshake.hello());
        setTimeout(CLIENT_HANDSHAKE_TIMEOUT_MS, nowNs);
        return taken;
    }

    private Endpoint onWelcome(Welcome welcome, long nowNs) {
        boolean isOurs = Arrays.equals(welcome.fingerprint(), suspect.welcome.fingerprint());
        if (!isOurs || (welcome.role() != ROLE_LEADER && welcome.role() != ROLE_FOLLOWER)) {
            tryNext(nowNs);
            return null;
        }
        stop();
        if (welcome.role() == ROLE_LEADER) {
            // The endpoint is known to work, unlike the node's own address, unless it is shared.
            boolean isShared = place.endpoint().equals(suspect.place.endpoint());
            return isShared && welcome.leader() != null ? welcome.leader() : place.endpoint();
        }
        if (!welcome.leader().equals(suspect.welcome.leader())) {
            return welcome.leader();
        }
        pause(CLIENT_SCOUT_DIVISOR, nowNs);
        return null;
    }

    private void setTimeout(long limitMs, long nowNs) {
        core.deadlines.set(this, nowNs + limitMs * NS_PER_MS);
    }

    private void pause(int keepaliveDivisor, long nowNs) {
        core.deadlines.set(this, nowNs + suspect.welcome.keepaliveNs() / keepaliveDivisor);
    }
}
