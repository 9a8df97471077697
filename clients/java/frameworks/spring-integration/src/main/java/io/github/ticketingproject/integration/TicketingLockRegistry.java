package io.github.ticketingproject.integration;

import io.github.ticketingproject.AcquireOptions;
import io.github.ticketingproject.Ticket;
import io.github.ticketingproject.TicketingClient;
import java.time.Duration;
import java.util.HashMap;
import java.util.Map;
import java.util.Objects;
import java.util.concurrent.TimeUnit;
import org.springframework.integration.support.locks.ExpirableLockRegistry;
import org.springframework.integration.support.locks.RenewableLockRegistry;
import org.springframework.scheduling.TaskScheduler;
import org.springframework.util.Assert;
import org.springframework.util.ConcurrentReferenceHashMap;

/**
 * A Spring Integration registry of fair locks that are reentrant per thread. The client renews a
 * lock while it is held, unless you give that lock a time to live.
 */
public final class TicketingLockRegistry
        implements ExpirableLockRegistry<TicketingLock>, RenewableLockRegistry<TicketingLock> {
    /** A thread's hold on a lock. */
    static final class Hold {
        final Ticket ticket;
        long count = 1;

        Hold(Ticket ticket) {
            this.ticket = ticket;
        }
    }

    final TicketingClient client;

    /**
     * Each thread's holds, by name. Threads queue on the server and share no local mutex, so one
     * whose lease has ended blocks nobody. A thread that dies takes its tickets with it, and the
     * client stops renewing them.
     */
    final ThreadLocal<Map<String, Hold>> holds = ThreadLocal.withInitial(HashMap::new);

    /** The lock objects. They own no tickets, so dropping one never affects a holder. */
    private final Map<String, TicketingLock> locks = new ConcurrentReferenceHashMap<>();

    private final AcquireOptions renewed;
    private volatile boolean renewsAll;

    /**
     * Creates a registry whose locks have the client's default lease.
     *
     * @param client the client, which you must close. Build it with {@code releaseOnClose(false)},
     *     so that closing it doesn't unlock a thread that is still working
     */
    public TicketingLockRegistry(TicketingClient client) {
        this(client, new AcquireOptions());
    }

    /**
     * Creates a registry with its own lease.
     *
     * @param client the client, which you must close
     * @param lease how long a lock outlasts a holder that has crashed
     */
    public TicketingLockRegistry(TicketingClient client, Duration lease) {
        this(client, new AcquireOptions().withLease(lease));
    }

    private TicketingLockRegistry(TicketingClient client, AcquireOptions options) {
        this.client = Objects.requireNonNull(client, "client");
        renewed = options.withAutoExtend(true);
    }

    @Override
    public TicketingLock obtain(Object lockKey) {
        // The text of another object may differ between processes, which would lock nothing.
        Assert.isInstanceOf(String.class, lockKey, "the lock key must be a string");
        TicketingLock lock =
                locks.computeIfAbsent((String) lockKey, name -> new TicketingLock(this, name));
        lock.usedNs = System.nanoTime();
        return lock;
    }

    @Override
    public void expireUnusedOlderThan(long age) {
        long nowNs = System.nanoTime();
        long ageNs = TimeUnit.MILLISECONDS.toNanos(age);
        locks.values().removeIf(lock -> nowNs - lock.usedNs >= ageNs);
    }

    @Override
    public void renewLock(Object lockKey) {
        TicketingLock lock = obtain(lockKey);
        lock.renew(lock.ticket().lease());
    }

    @Override
    public void renewLock(Object lockKey, Duration ttl) {
        obtain(lockKey).renew(ttl);
    }

    /**
     * Turns on renewal for locks with a time to live too. The client renews them on its own thread,
     * so that a busy scheduler can't cause a loss.
     *
     * @param scheduler any scheduler, or null to turn this renewal off
     */
    @Override
    public void setRenewalTaskScheduler(TaskScheduler scheduler) {
        renewsAll = scheduler != null;
    }

    /** Returns the options for a lock with this time to live, which may be null. */
    AcquireOptions options(Duration ttl) {
        return ttl == null ? renewed : renewed.withLease(ttl).withAutoExtend(renewsAll);
    }
}
