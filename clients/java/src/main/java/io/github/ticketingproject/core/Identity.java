package io.github.ticketingproject.core;

import io.github.ticketingproject.wire.Greeting;
import java.nio.ByteBuffer;

/** The client id and the connection numbers, which the link's and the scout's hellos share. */
final class Identity {
    /** What one hello says about its sender. */
    record Sender(long clientId, int connection) {}

    private final boolean isRandom;
    private long clientId;
    private boolean awaitsNonce;
    private int lastConnection;

    Identity(Settings settings) {
        clientId = settings.clientId();
        isRandom = settings.hasRandomId();
        awaitsNonce = isRandom;
    }

    /** Lets the next greeting change a random id again (REQ-BYTES-NEWID). */
    void renew() {
        awaitsNonce = isRandom;
    }

    /**
     * Returns the sender of the hello that answers this greeting. Copies of a process from one
     * snapshot have the same random id, so the first nonce sets them apart (REQ-BYTES-COPIES).
     */
    Sender nextHello(Greeting greeting) {
        if (awaitsNonce) {
            byte[] nonce = greeting.nonce();
            clientId ^= ByteBuffer.wrap(nonce).getLong(nonce.length - Long.BYTES);
            awaitsNonce = false;
        }
        return new Sender(clientId, ++lastConnection);
    }
}
