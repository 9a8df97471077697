package io.github.ticketingproject.core;

import static io.github.ticketingproject.wire.ConstantsGen.*;

import io.github.ticketingproject.TicketingException.Kind;
import io.github.ticketingproject.wire.Checks;
import io.github.ticketingproject.wire.Greeting;
import io.github.ticketingproject.wire.Malformed;
import io.github.ticketingproject.wire.Proofs;
import io.github.ticketingproject.wire.Reply;
import java.nio.charset.StandardCharsets;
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

    private final Core core;
    private final byte[] received = new byte[GREETING_BYTES];
    private int receivedBytes;
    private Greeting greeting;
    private byte[] secret;
    private byte[] nonce;

    Handshake(Core core) {
        this.core = core;
    }

    /** Resets the handshake for a new connection. */
    void begin(byte[] secret) {
        this.secret = secret;
        receivedBytes = 0;
        greeting = null;
    }

    byte[] secret() {
        return secret;
    }

    /** Buffers the server's greeting. Returns the number of bytes consumed. */
    int collect(byte[] data, int length) throws Malformed {
        int taken = Math.min(length, GREETING_BYTES - receivedBytes);
        System.arraycopy(data, 0, received, receivedBytes, taken);
        receivedBytes += taken;
        if (!Greeting.isPossible(received, receivedBytes)) {
            boolean isTls = received[0] == TLS_ALERT || received[0] == TLS_HANDSHAKE;
            String hint = isTls ? " (it speaks TLS: use ticketings://)" : "";
            throw new Malformed("no greeting from a ticketing server" + hint);
        }
        if (receivedBytes == GREETING_BYTES) {
            greeting = Greeting.read(received);
        }
        return taken;
    }

    /** Returns the server's greeting, or null until it is complete. */
    Greeting greeting() {
        return greeting;
    }

    /** Returns the failure for a server that doesn't speak this client's protocol version. */
    Failure noCommonVersion() {
        return new Failure(
                Kind.PROTOCOL,
                String.format(
                        "no common version: the server speaks %d to %d, this client %d",
                        greeting.minVersion(), greeting.maxVersion(), PROTOCOL_VERSION));
    }

    byte[] hello() {
        Settings settings = core.settings;
        Identity.Sender sender = core.identity.nextHello(greeting);
        nonce = Proofs.clientNonce(settings.seed(), sender.connection());
        byte[] identity =
                Proofs.identity(PROTOCOL_VERSION, sender.clientId(), sender.connection(), nonce);
        return Proofs.hello(secret, received, identity, settings.label());
    }

    /** Returns the failure for an error that the server sent instead of its welcome. */
    Failure refusal(Reply error) {
        String text = Replies.describeError(error);
        if (error.code() == ERROR_AUTH_FAILED && secret.length > 0) {
            text += " (the secret came from " + core.settings.secretSource() + ")";
            // Java puts U+FFFD, here in UTF-8, in place of each byte that it can't decode.
            if (new String(secret, StandardCharsets.ISO_8859_1).contains("\u00ef\u00bf\u00bd")) {
                text += "; Java couldn't decode the secret in this locale: ";
                text += "set LC_ALL=C.UTF-8, or use TICKETING_SECRET_FILE instead";
            }
        } else if (error.code() == ERROR_AUTH_FAILED) {
            text += " (no secret is set: use ";
            text += "the option secret(), TICKETING_SECRET or TICKETING_SECRET_FILE)";
        }
        Kind kind =
                switch (ERRORS.get(error.code()).kind()) {
                    case "auth" -> Kind.AUTH;
                    case "protocol" -> Kind.PROTOCOL;
                    default -> Kind.CONNECTION;
                };
        return new Failure(kind, text);
    }

    /**
     * Verifies the server's welcome frame. Returns a failure if the server can't be trusted, or
     * null otherwise.
     */
    Failure verifyWelcome(Reply welcome) {
        byte[] proof = Proofs.serverProof(secret, received, nonce, welcome);
        if (!MessageDigest.isEqual(proof, welcome.proof())) {
            return new Failure(Kind.AUTH, "the server can't prove it knows the shared secret");
        }
        byte[] pinned = core.settings.fingerprint();
        if (pinned == null || Arrays.equals(pinned, welcome.fingerprint())) {
            return null;
        }
        String found = HexFormat.of().formatHex(welcome.fingerprint());
        return new Failure(
                Kind.AUTH, "the server belongs to another cluster: its fingerprint is " + found);
    }

    /** Checks the fields of a welcome frame that {@link #verifyWelcome} has accepted. */
    static Welcome welcome(Reply reply) throws Malformed {
        Checks.welcome(reply.code(), reply.keepaliveS());
        Endpoint leader = leaderIn(reply.tail());
        if (reply.code() == ROLE_FOLLOWER && leader == null) {
            throw new Malformed("a follower did not name a leader");
        }
        long keepaliveNs = reply.keepaliveS() * 1000L * Core.NS_PER_MS;
        return new Welcome(reply.code(), keepaliveNs, reply.fingerprint(), leader);
    }

    /** Parses the leader address reported by a server. Returns null if the address is empty. */
    static Endpoint leaderIn(byte[] address) throws Malformed {
        if (address.length == 0) {
            return null;
        }
        Endpoint named = Urls.address(new String(address, StandardCharsets.ISO_8859_1), 0);
        if (named == null) {
            String shown = Arguments.sanitised(address);
            throw new Malformed("the leader \"" + shown + "\" is not host:port");
        }
        return named;
    }
}
