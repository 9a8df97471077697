package io.github.ticketingproject;

import io.github.ticketingproject.core.Endpoint;
import io.github.ticketingproject.core.Failure;
import java.io.EOFException;
import java.io.IOException;
import java.lang.System.Logger.Level;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.locks.Condition;
import java.util.concurrent.locks.Lock;

/**
 * Runs the driver's sockets. The client's connection has a reader thread and a writer thread, and a
 * scout has one thread. The driver calls the methods with its lock held, which guards the fields.
 */
final class Connections {
    /** What a thread does with its socket, until that ends. */
    @FunctionalInterface
    private interface Conversation {
        void run() throws IOException;
    }

    private static final int READ_BYTES = 32 * 1024;

    private final Driver driver;
    private final Transport transport;
    private final Log log;
    private final Lock lock;
    private final Condition outputReady;
    private final List<Thread> threads = new ArrayList<>();
    private Attempt primary;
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

    void wakeWriter() {
        outputReady.signalAll();
    }

    void connect(long serial, Endpoint endpoint, String address) {
        Attempt next = new Attempt(serial);
        primary = next;
        start("ticketing-read", next, () -> runPrimary(next, endpoint, address));
    }

    void scout(long serial, Endpoint endpoint, String address) {
        Attempt next = new Attempt(serial);
        scout = next;
        start("ticketing-scout", next, () -> read(next, transport.open(endpoint, address, next)));
    }

    void sendAsScout(byte[] hello) {
        scout.answer = hello;
    }

    void disconnect(long serial) {
        if (primary != null && primary.serial() == serial) {
            close(primary);
        } else if (scout != null && scout.serial() == serial) {
            close(scout);
        }
    }

    private void close(Attempt attempt) {
        attempt.abort();
        if (primary == attempt) {
            primary = null;
            outputReady.signalAll(); // The writing thread ends.
        } else if (scout == attempt) {
            scout = null;
        }
    }

    private void start(String name, Attempt attempt, Conversation conversation) {
        threads.removeIf(thread -> !thread.isAlive());
        threads.add(driver.startWorker(name, () -> run(attempt, conversation)));
    }

    // The threads.

    private void run(Attempt attempt, Conversation conversation) {
        try {
            conversation.run();
        } catch (IOException e) {
            onDisconnected(attempt, Failure.ofConnection(transport.explain(e), e));
        } catch (TicketingException e) { // TLS can no longer be set up.
            onDisconnected(attempt, Failure.ofConnection(e.getMessage(), e));
        } catch (RuntimeException e) {
            log.write(Level.ERROR, "the client has a bug", e);
            onDisconnected(attempt, Failure.ofConnection("the client failed: " + e, e));
        }
    }

    private void runPrimary(Attempt attempt, Endpoint endpoint, String address) throws IOException {
        byte[] secret = transport.secret();
        Stream stream = transport.open(endpoint, address, attempt);
        driver.enter((core, _) -> {
            core.connected(attempt.serial(), secret);
            threads.add(driver.startWorker("ticketing-write", () -> write(attempt, stream)));
            return null;
        });
        read(attempt, stream);
    }

    private void read(Attempt attempt, Stream stream) throws IOException {
        byte[] buffer = new byte[READ_BYTES];
        for (int count = stream.read(buffer); count >= 0; count = stream.read(buffer)) {
            int length = count;
            driver.enter((core, nowNs) -> {
                core.receive(attempt.serial(), buffer, length, nowNs);
                return null;
            });
            if (attempt.answer != null) {
                stream.write(attempt.answer);
                attempt.answer = null;
            }
        }
        throw new EOFException();
    }

    /** Notifies the core that a connection or connection attempt has ended. */
    private void onDisconnected(Attempt attempt, Failure failure) {
        driver.enter((core, nowNs) -> {
            close(attempt);
            core.disconnected(attempt.serial(), failure, nowNs);
            return null;
        });
    }

    /**
     * Writes queued output in batches. If a write fails, the reader thread is left to report the
     * failure. This gives it a chance to read any final message from the server first.
     */
    private void write(Attempt attempt, Stream stream) {
        try {
            for (byte[] output = nextOutput(attempt);
                    output != null;
                    output = nextOutput(attempt)) {
                stream.write(output);
            }
        } catch (IOException _) {
            // The reader thread will detect the same failure, if it hasn't already.
        }
    }

    /**
     * Blocks until there are bytes to write, and returns them. Returns null once the connection has
     * been abandoned.
     */
    private byte[] nextOutput(Attempt attempt) {
        lock.lock();
        try {
            while (primary == attempt) {
                byte[] output = driver.takeOutput();
                if (output != null) {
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
