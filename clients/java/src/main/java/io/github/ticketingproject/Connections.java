package io.github.ticketingproject;

import io.github.ticketingproject.core.Endpoint;
import io.github.ticketingproject.core.Failure;
import java.io.EOFException;
import java.io.IOException;
import java.lang.System.Logger.Level;
import java.nio.ByteBuffer;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.locks.Condition;
import java.util.concurrent.locks.Lock;
import java.util.function.BooleanSupplier;

/**
 * Runs the driver's sockets. The client's connection has a reader thread and a writer thread, and a
 * scout has one thread. The driver calls the methods with its lock held, which guards the fields.
 *
 * <p>A hand-off between threads costs more than the core's work for a call, so {@link #send} and
 * {@link #standIn} let other threads use a {@link ChannelStream} too.
 */
final class Connections {
    /** What a thread does with its socket, until that ends. */
    @FunctionalInterface
    private interface Conversation {
        void run() throws IOException;
    }

    private final Driver driver;
    private final Transport transport;
    private final Log log;
    private final Lock lock;
    private final Condition outputReady;
    private final List<Thread> threads = new ArrayList<>();
    private volatile Attempt own;
    private Attempt scout;

    Connections(Driver driver, Lock lock, Transport transport, Log log) {
        this.driver = driver;
        this.lock = lock;
        this.transport = transport;
        this.log = log;
        outputReady = lock.newCondition();
    }

    /** Returns the threads that may still be running. */
    List<Thread> threads() {
        return new ArrayList<>(threads);
    }

    /**
     * Sends the core's output. The calling thread writes the first output after a reply itself,
     * without blocking. Further output goes to the writer thread, which batches it.
     */
    void send() {
        Attempt mine = own;
        if (mine != null && mine.shared != null && mine.isWriterIdle && mine.isAnswered) {
            mine.isWriterIdle = false;
            mine.isAnswered = false;
            mine.unsent = driver.takeOutput();
            try {
                mine.shared.offer(mine.unsent);
            } catch (IOException e) {
                // The writer thread meets the same failure.
            }
            if (!mine.unsent.hasRemaining()) {
                mine.unsent = null;
                mine.isWriterIdle = true;
                return;
            }
        }
        outputReady.signalAll();
    }

    /**
     * Lets an idle thread read for a short time, or until its reading has produced work. Unlike the
     * other methods, this one is called without the driver's lock.
     */
    void standIn(int seat, BooleanSupplier hasWork) {
        Attempt mine = own;
        ChannelStream stream = mine == null ? null : mine.shared;
        if (stream != null) {
            ChannelStream.Reading reading =
                    () -> !(readOnce(mine, stream) && hasWork.getAsBoolean());
            run(mine, () -> stream.standIn(seat, reading));
        }
    }

    void resolve(long serial, String host) {
        // Nothing waits for this thread, because a lookup can't be stopped.
        driver.startWorker("ticketing-resolve", () -> lookUp(serial, host));
    }

    void connect(long serial, Endpoint endpoint, String address) {
        Attempt next = new Attempt(serial);
        own = next;
        start("ticketing-read", next, () -> runOwn(next, endpoint, address));
    }

    void scout(long serial, Endpoint endpoint, String address) {
        Attempt next = new Attempt(serial);
        scout = next;
        start("ticketing-scout", next, () -> runScout(next, endpoint, address));
    }

    void sendAsScout(byte[] hello) {
        scout.answer = hello;
    }

    void disconnect(long serial) {
        if (own != null && own.serial() == serial) {
            leave(own);
        } else if (scout != null && scout.serial() == serial) {
            leave(scout);
        }
    }

    private void leave(Attempt left) {
        left.giveUp();
        if (own == left) {
            own = null;
            outputReady.signalAll(); // The writing thread ends.
        } else if (scout == left) {
            scout = null;
        }
    }

    private void start(String name, Attempt mine, Conversation conversation) {
        threads.removeIf(thread -> !thread.isAlive());
        threads.add(driver.startWorker(name, () -> run(mine, conversation)));
    }

    // The threads.

    private void lookUp(long serial, String host) {
        try {
            List<String> addresses = Transport.resolve(host);
            driver.enter(
                    (core, nowNs) -> {
                        core.resolved(serial, addresses, nowNs);
                        return null;
                    });
        } catch (IOException e) {
            gone(new Attempt(serial), Failure.ofConnection(transport.explain(e), e));
        }
    }

    private void run(Attempt mine, Conversation conversation) {
        try {
            conversation.run();
        } catch (IOException e) {
            gone(mine, Failure.ofConnection(transport.explain(e), e));
        } catch (TicketingException e) { // TLS can no longer be set up.
            gone(mine, Failure.ofConnection(e.getMessage(), e));
        } catch (RuntimeException e) {
            log.write(Level.ERROR, "the client has a bug", e);
            gone(mine, Failure.ofConnection("the client failed: " + e, e));
        }
    }

    private void runOwn(Attempt mine, Endpoint endpoint, String address) throws IOException {
        byte[] secret = transport.secret();
        try (Stream stream = transport.open(endpoint, address, mine)) {
            Runnable writer = () -> write(mine, stream);
            driver.enter(
                    (core, nowNs) -> {
                        core.connected(mine.serial(), secret);
                        threads.add(driver.startWorker("ticketing-write", writer));
                        return null;
                    });
            mine.shared = stream instanceof ChannelStream channel ? channel : null;
            read(mine, stream);
        }
    }

    private void runScout(Attempt mine, Endpoint endpoint, String address) throws IOException {
        try (Stream stream = transport.open(endpoint, address, mine)) {
            read(mine, stream);
        }
    }

    private void read(Attempt mine, Stream stream) throws IOException {
        while (true) {
            stream.awaitInput();
            readOnce(mine, stream);
            if (mine.answer != null) {
                stream.write(ByteBuffer.wrap(mine.answer));
                mine.answer = null;
            }
        }
    }

    /** Passes the available bytes to the core, and returns whether there were any. */
    private boolean readOnce(Attempt mine, Stream stream) throws IOException {
        mine.reading.lock();
        try {
            int length = stream.read(mine.buffer);
            if (length < 0) {
                throw new EOFException();
            }
            return length > 0
                    && driver.enter(
                            (core, nowNs) -> {
                                mine.isAnswered = true;
                                core.receive(mine.serial(), mine.buffer, length, nowNs);
                                return true;
                            });
        } finally {
            mine.reading.unlock();
        }
    }

    /** Notifies the core that a connection or connection attempt has ended. */
    private void gone(Attempt mine, Failure failure) {
        driver.enter(
                (core, nowNs) -> {
                    leave(mine);
                    core.disconnected(mine.serial(), failure, nowNs);
                    return null;
                });
    }

    /**
     * Writes queued output in batches. If a write fails, the reader thread is left to report the
     * failure. This gives it a chance to read any final message from the server first.
     */
    private void write(Attempt mine, Stream stream) {
        try {
            for (ByteBuffer output = nextOutput(mine); output != null; output = nextOutput(mine)) {
                stream.write(output);
            }
        } catch (IOException e) {
            // The reader thread will detect the same failure, if it hasn't already.
        }
    }

    /**
     * Blocks until there are bytes to write, and returns them. Returns null once the connection has
     * been abandoned.
     */
    private ByteBuffer nextOutput(Attempt mine) {
        lock.lock();
        try {
            while (own == mine) {
                ByteBuffer output = mine.unsent != null ? mine.unsent : driver.takeOutput();
                mine.isWriterIdle = output == null;
                if (output != null) {
                    mine.unsent = null;
                    mine.isAnswered = false;
                    return output;
                }
                outputReady.awaitUninterruptibly();
            }
            return null;
        } finally {
            lock.unlock();
        }
    }
}
