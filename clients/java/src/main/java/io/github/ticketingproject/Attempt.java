package io.github.ticketingproject;

import java.io.Closeable;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.util.concurrent.atomic.AtomicReference;
import java.util.concurrent.locks.Lock;
import java.util.concurrent.locks.ReentrantLock;

/** A connection or connection attempt. Any thread can abort it at any time without blocking. */
final class Attempt {
    private static final Closeable GIVEN_UP = () -> {};
    private static final int READ_BYTES = 32 * 1024;

    private final long serial;
    private final AtomicReference<Closeable> socket = new AtomicReference<>();

    /** Held by the thread that reads, which also owns the buffer. */
    final Lock reading = new ReentrantLock();

    final byte[] buffer = new byte[READ_BYTES];

    /** What the reading thread must write before it reads on: a scout's hello. */
    byte[] answer;

    /** The stream, if threads other than the reader and the writer may use it. */
    volatile ChannelStream shared;

    // The driver's lock guards the next three fields.

    /** Whether the writer thread has finished all the writes that it was given. */
    boolean isWriterIdle;

    /** Whether nothing has been written since bytes last arrived. */
    boolean isAnswered;

    /** The rest of a caller's write, which the writer thread must write before anything else. */
    ByteBuffer unsent;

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
        Closeable before = socket.getAndUpdate(held -> held == GIVEN_UP ? held : opened);
        if (before == GIVEN_UP) {
            opened.close();
            throw new IOException("the attempt was abandoned");
        }
    }

    void giveUp() {
        Closeable held = socket.getAndSet(GIVEN_UP);
        if (held != null) {
            try {
                held.close();
            } catch (IOException e) {
                // It is safe to ignore this error, because the socket is no longer in use.
            }
        }
    }
}
