package io.github.ticketingproject;

import java.io.Closeable;
import java.io.IOException;
import java.util.concurrent.atomic.AtomicReference;

/** A connection or connection attempt. Any thread can abort it at any time without blocking. */
final class Attempt {
    private static final Closeable ABORTED = () -> {};

    private final long serial;
    private final AtomicReference<Closeable> socket = new AtomicReference<>();

    /** What the reading thread must write before it reads on: a scout's hello. */
    byte[] answer;

    Attempt(long serial) {
        this.serial = serial;
    }

    long serial() {
        return serial;
    }

    /**
     * Takes ownership of a socket, replacing the previous one. Throws if the connection attempt was
     * aborted.
     */
    void hold(Closeable opened) throws IOException {
        Closeable before = socket.getAndUpdate(held -> held == ABORTED ? held : opened);
        if (before == ABORTED) {
            opened.close();
            throw new IOException("the attempt was abandoned");
        }
    }

    void abort() {
        Closeable held = socket.getAndSet(ABORTED);
        if (held != null) {
            try {
                held.close();
            } catch (IOException _) {
                // It is safe to ignore this error, because the socket is no longer in use.
            }
        }
    }
}
