package io.github.ticketingproject.core;

import static io.github.ticketingproject.wire.ConstantsGen.*;

import io.github.ticketingproject.TicketingException.Kind;
import io.github.ticketingproject.wire.Greeting;
import io.github.ticketingproject.wire.Malformed;
import io.github.ticketingproject.wire.Proofs;
import io.github.ticketingproject.wire.Reply;
import java.security.MessageDigest;
import java.util.Arrays;
import java.util.HexFormat;

/**
 * Performs the handshake: reads the server's greeting, builds the client's hello frame, and
 * verifies the server's welcome frame.
 */
final class Handshake {
    private static final int TLS_ALERT = 0x15;
    private static final int TLS_HANDSHAKE = 0x16;

    private final Settings settings;
    private final byte[] greeting = new byte[GREETING_BYTES];
    private int greetingBytes;
    private int hellos;
    private int version;
    private byte[] nonce;

    Handshake(Settings settings) {
        this.settings = settings;
    }

    /** Resets the handshake for a new connection. */
    void begin() {
        greetingBytes = 0;
    }

    /** Buffers the server's greeting. Returns the number of bytes consumed. */
    int collect(byte[] data, int length) throws Malformed {
        int taken = Math.min(length, GREETING_BYTES - greetingBytes);
        System.arraycopy(data, 0, greeting, greetingBytes, taken);
        greetingBytes += taken;
        if (!Greeting.isPossible(greeting, greetingBytes)) {
            boolean isTls = greeting[0] == TLS_ALERT || greeting[0] == TLS_HANDSHAKE;
            String hint = isTls ? " (it speaks TLS: use ticketings://)" : "";
            throw new Malformed("no greeting from a ticketing server" + hint);
        }
        return taken;
    }

    boolean isGreeted() {
        return greetingBytes == GREETING_BYTES;
    }

    /**
     * Returns a failure if the server does not support this client's protocol version, or null
     * otherwise.
     */
    Failure versionProblem() throws Malformed {
        Greeting read = Greeting.read(greeting);
        if (read.speaksOurVersion()) {
            version = read.commonVersion();
            return null;
        }
        return new Failure(
                Kind.PROTOCOL,
                String.format(
                        "no common version: the server speaks %d to %d, this client %d to %d",
                        read.minVersion(),
                        read.maxVersion(),
                        PROTOCOL_VERSION_MIN,
                        PROTOCOL_VERSION));
    }

    /** Returns the protocol version of the current connection. */
    int version() {
        return version;
    }

    /** Returns what to do about a server that refuses this client's secret. */
    String secretHint() {
        String ways = "the option secret(), TICKETING_SECRET or TICKETING_SECRET_FILE)";
        return (settings.secret().length == 0 ? " (no secret is set: use " : " (check ") + ways;
    }

    byte[] hello() {
        nonce = Proofs.clientNonce(settings.seed(), ++hellos);
        byte[] identity = Proofs.identity(version, settings.clientId(), hellos, nonce);
        return Proofs.hello(
                settings.secret(), greeting, identity, settings.labels().forVersion(version));
    }

    /**
     * Verifies the server's welcome frame. Returns a failure if the server can't be trusted, or
     * null otherwise.
     */
    Failure distrust(Reply welcome) {
        byte[] proof = Proofs.serverProof(settings.secret(), greeting, nonce, welcome);
        if (!MessageDigest.isEqual(proof, welcome.proof())) {
            return new Failure(Kind.AUTH, "the server can't prove it knows the shared secret");
        }
        byte[] pinned = settings.fingerprint();
        if (pinned == null || Arrays.equals(pinned, welcome.fingerprint())) {
            return null;
        }
        String found = HexFormat.of().formatHex(welcome.fingerprint());
        return new Failure(
                Kind.AUTH, "the server belongs to another cluster: its fingerprint is " + found);
    }
}
