package io.github.ticketingproject;

import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.channels.ClosedChannelException;
import java.nio.channels.ClosedSelectorException;
import java.nio.channels.SelectionKey;
import java.nio.channels.Selector;
import java.nio.channels.SocketChannel;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.concurrent.locks.LockSupport;

/**
 * A stream on a channel in non-blocking mode. Threads that run the program's code can safely use
 * it, because an interrupt closes a channel only in blocking mode.
 *
 * <p>Up to two stand-ins wait for input beside the reader thread. Once there are two, the reader
 * thread rests, and either stand-in can leave for a callback without waking anybody. The last one
 * to leave wakes the reader thread, so some thread always watches the socket.
 */
final class ChannelStream implements Stream {
    /** Reads once, and returns whether the stand-in should go on. */
    @FunctionalInterface
    interface Reading {
        boolean read() throws IOException;
    }

    static final int SEATS = 2;

    private static final long STAND_IN_MS = 100;

    private final SocketChannel channel;
    private final Thread reader = Thread.currentThread();
    private final AtomicInteger standIns = new AtomicInteger();
    private volatile boolean isReaderResting;
    private volatile boolean isAborted;

    // Only one thread at a time can wait on a selector. The stand-ins use the first ones.
    private final List<Selector> selectors = new ArrayList<>();
    private final Selector ofReader;
    private final Selector ofWriter;

    /** Takes over a connected channel. The calling thread is the reader, and must close it. */
    ChannelStream(SocketChannel channel, Attempt attempt) throws IOException {
        this.channel = channel;
        try {
            channel.configureBlocking(false);
            for (int seat = 0; seat < SEATS; seat++) {
                watch(SelectionKey.OP_READ);
            }
            ofReader = watch(SelectionKey.OP_READ);
            ofWriter = watch(SelectionKey.OP_WRITE);
            attempt.hold(this::abort);
        } catch (Throwable e) {
            close();
            throw e;
        }
    }

    private Selector watch(int operation) throws IOException {
        Selector selector = Selector.open();
        selectors.add(selector);
        channel.register(selector, operation);
        return selector;
    }

    @Override
    public void awaitInput() throws IOException {
        await(ofReader, 0);
        while (isReaderResting) {
            Thread.interrupted();
            LockSupport.park(this);
        }
    }

    /** Reads whenever there is input, for a short time. No other thread may be using the seat. */
    void standIn(int seat, Reading reading) throws IOException {
        int count = standIns.incrementAndGet();
        try {
            if (count == SEATS && !isReaderResting) {
                isReaderResting = true;
                ofReader.wakeup();
            }
            long untilNs = System.nanoTime() + STAND_IN_MS * 1_000_000;
            boolean staysOn = true;
            while (staysOn && System.nanoTime() - untilNs < 0) {
                staysOn = await(selectors.get(seat), STAND_IN_MS) && reading.read();
            }
        } catch (ClosedChannelException e) {
            // The thread that ended the connection knows the real reason.
        } finally {
            if (standIns.decrementAndGet() == 0 && isReaderResting) {
                isReaderResting = false;
                LockSupport.unpark(reader);
            }
        }
    }

    @Override
    public int read(byte[] buffer) throws IOException {
        return channel.read(ByteBuffer.wrap(buffer));
    }

    /** Writes as many bytes as the socket takes without blocking. */
    void offer(ByteBuffer bytes) throws IOException {
        channel.write(bytes);
    }

    @Override
    public void write(ByteBuffer bytes) throws IOException {
        for (offer(bytes); bytes.hasRemaining(); offer(bytes)) {
            await(ofWriter, 0);
        }
    }

    @Override
    public void close() throws IOException {
        try (channel) {
            for (Selector selector : selectors) {
                selector.close();
            }
        }
    }

    /** Has the reader thread close the stream, because closing waits for other threads. */
    private void abort() {
        isAborted = true;
        for (Selector selector : selectors) {
            selector.wakeup();
        }
    }

    private boolean await(Selector selector, long timeoutMs) throws IOException {
        if (isAborted) {
            throw new ClosedChannelException();
        }
        Thread.interrupted(); // An interrupt would end every later wait at once.
        try {
            return selector.select(key -> {}, timeoutMs) > 0;
        } catch (ClosedSelectorException e) {
            throw new ClosedChannelException();
        }
    }
}
