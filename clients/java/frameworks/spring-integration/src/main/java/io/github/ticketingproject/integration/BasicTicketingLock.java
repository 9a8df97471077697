package io.github.ticketingproject.integration;

import io.github.ticketingproject.AcquireOptions;
import io.github.ticketingproject.Ticket;
import io.github.ticketingproject.TicketingException;
import io.github.ticketingproject.TicketingException.Kind;
import io.github.ticketingproject.integration.AbstractTicketingLockRegistry.Hold;
import io.github.ticketingproject.support.Acquiring;
import io.github.ticketingproject.support.Uses.Use;
import java.time.Duration;
import java.util.ConcurrentModificationException;
import java.util.Optional;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.locks.Condition;
import java.util.concurrent.locks.Lock;
import org.springframework.dao.CannotAcquireLockException;
import org.springframework.dao.DataAccessResourceFailureException;

/**
 * A fair lock that is reentrant per thread. Locking throws {@link CannotAcquireLockException} if
 * the server is unavailable, or if the thread re-enters a lock that it has lost. The last unlock of
 * a lost lock throws {@link ConcurrentModificationException}.
 */
public class BasicTicketingLock implements Lock {
    /** A longer wait has no limit, because the protocol can't express it. */
    private static final Duration LONGEST_WAIT = Duration.ofDays(49);

    /** How long after the end of its wait a call still waits for the server's answer. */
    private static final Duration OVERRUN = Duration.ofSeconds(1);

    static final Duration FOREVER = Duration.ofSeconds(Long.MAX_VALUE);

    private final AbstractTicketingLockRegistry<?> registry;
    private final String name;
    volatile long usedNs = System.nanoTime();

    BasicTicketingLock(AbstractTicketingLockRegistry<?> registry, String name) {
        this.registry = registry;
        this.name = name;
    }

    /**
     * Returns this thread's ticket, for its fencing token and the notice of a loss. Don't release
     * it yourself.
     *
     * @return the ticket
     * @throws IllegalMonitorStateException if the thread has not locked this lock
     */
    public Ticket ticket() {
        return hold().ticket;
    }

    @Override
    public void lock() {
        enterUninterruptibly(FOREVER, null);
    }

    @Override
    public void lockInterruptibly() throws InterruptedException {
        enter(FOREVER, null);
    }

    @Override
    public boolean tryLock() {
        return enterUninterruptibly(Duration.ZERO, null);
    }

    @Override
    public boolean tryLock(long time, TimeUnit unit) throws InterruptedException {
        return enter(Duration.ofNanos(unit.toNanos(time)), null);
    }

    /** Locks with a time to live, or with renewal if that is null. */
    boolean enter(Duration waitTime, Duration ttl) throws InterruptedException {
        if (Thread.interrupted()) {
            throw new InterruptedException();
        }
        usedNs = System.nanoTime();
        try {
            Acquiring call = new Acquiring(registry.client, limitOf(waitTime)).excusingStall();
            Hold hold = registry.holds.get().get(name);
            if (hold == null) {
                return acquire(call, waitTime, registry.options(ttl));
            }
            if (hold.ticket.lostReason().isPresent()) {
                throw new CannotAcquireLockException(
                        "this thread has lost the lock "
                                + shownName()
                                + ", and must unlock it first");
            }
            if (ttl != null) {
                call.answer(hold.ticket.extendAsync(ttl));
            }
            hold.count++;
            return true;
        } catch (TicketingException e) {
            throw new CannotAcquireLockException(describe("acquire", e), e);
        }
    }

    private static Duration limitOf(Duration wait) {
        if (wait.isNegative() || wait.isZero()) {
            return Acquiring.ANSWER_TIMEOUT;
        }
        return wait.compareTo(LONGEST_WAIT) > 0 ? FOREVER : wait.plus(OVERRUN);
    }

    private boolean acquire(Acquiring call, Duration wait, AcquireOptions lease)
            throws InterruptedException {
        boolean isUnlimited = wait.compareTo(LONGEST_WAIT) > 0;
        AcquireOptions options =
                isUnlimited
                        ? lease.withoutWaitTimeout()
                        : lease.withWaitTimeout(wait.isNegative() ? Duration.ZERO : wait);
        Use use = registry.uses.begin();
        Optional<Ticket> ticket = Optional.empty();
        try {
            ticket = call.take(name, options);
        } finally {
            if (ticket.isEmpty()) {
                use.end();
            }
        }
        if (ticket.isEmpty() && isUnlimited) { // A fake client never waits.
            throw new CannotAcquireLockException(
                    "the wait for the lock " + shownName() + " has ended");
        }
        ticket.ifPresent(granted -> registry.holds.get().put(name, new Hold(granted, use)));
        return ticket.isPresent();
    }

    boolean enterUninterruptibly(Duration wait, Duration ttl) {
        boolean isInterrupted = false;
        try {
            while (true) {
                try {
                    return enter(wait, ttl);
                } catch (InterruptedException _) {
                    isInterrupted = true;
                }
            }
        } finally {
            if (isInterrupted) {
                Thread.currentThread().interrupt();
            }
        }
    }

    @Override
    public void unlock() {
        Hold hold = hold();
        usedNs = System.nanoTime();
        if (--hold.count > 0) {
            return;
        }
        registry.holds.get().remove(name);
        try {
            hold.ticket.release();
        } catch (TicketingException e) {
            if (e.kind() == Kind.LOST) {
                throw new ConcurrentModificationException(e.getMessage(), e);
            }
            throw new DataAccessResourceFailureException(describe("release", e), e);
        } finally {
            hold.use.end();
        }
    }

    void renew(Duration ttl) {
        Ticket ticket = ticket();
        try {
            ticket.extend(ttl);
        } catch (TicketingException e) {
            if (e.kind() == Kind.LOST) {
                throw new IllegalStateException(describe("renew", e), e);
            }
            throw new DataAccessResourceFailureException(describe("renew", e), e);
        } catch (InterruptedException e) {
            Thread.currentThread().interrupt();
            throw new IllegalStateException(
                    "interrupted while renewing the lock " + shownName(), e);
        }
    }

    @Override
    public Condition newCondition() {
        throw new UnsupportedOperationException("a distributed lock has no conditions");
    }

    /** Returns the name without characters that could hide, reorder or break a message. */
    private String shownName() {
        return name.replaceAll("[\\p{Cc}\\p{Cf}\\p{Zl}\\p{Zp}]", "?");
    }

    @Override
    public String toString() {
        return "TicketingLock[" + shownName() + "]";
    }

    private Hold hold() {
        Hold hold = registry.holds.get().get(name);
        if (hold == null) {
            throw new IllegalMonitorStateException(
                    "this thread does not hold the lock " + shownName());
        }
        return hold;
    }

    private String describe(String verb, TicketingException cause) {
        return "could not " + verb + " the lock " + shownName() + ": " + cause.getMessage();
    }
}
