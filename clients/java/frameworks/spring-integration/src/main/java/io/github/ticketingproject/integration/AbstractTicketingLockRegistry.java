package io.github.ticketingproject.integration;

import io.github.ticketingproject.AcquireOptions;
import io.github.ticketingproject.Ticket;
import io.github.ticketingproject.TicketingClient;
import io.github.ticketingproject.support.Adapter;
import io.github.ticketingproject.support.Uses;
import io.github.ticketingproject.support.Uses.Use;
import io.github.ticketingproject.testing.FakeClient;
import java.lang.System.Logger.Level;
import java.time.Duration;
import java.util.HashMap;
import java.util.Map;
import java.util.Objects;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicBoolean;
import org.springframework.scheduling.TaskScheduler;
import org.springframework.util.Assert;
import org.springframework.util.ConcurrentReferenceHashMap;

/**
 * What the registries for Spring Integration 6 and 7 share.
 *
 * @param <L> the type of the locks
 */
public abstract class AbstractTicketingLockRegistry<L extends BasicTicketingLock>
        implements Adapter {
    /** A thread's hold on a lock. */
    static final class Hold {
        final Ticket ticket;
        final Use use;
        long count = 1;

        Hold(Ticket ticket, Use use) {
            this.ticket = ticket;
            this.use = use;
        }
    }

    private static final String DEFAULT_ROLE = "leader";

    final TicketingClient client;
    final Uses uses = new Uses();

    /**
     * Each thread's holds, by name. Threads queue on the server and share no local mutex, so one
     * whose lease has ended blocks nobody. A thread that dies takes its tickets with it, and the
     * client stops renewing them.
     */
    final ThreadLocal<Map<String, Hold>> holds = ThreadLocal.withInitial(HashMap::new);

    /** The lock objects. They own no tickets, so dropping one never affects a holder. */
    private final Map<String, L> locks = new ConcurrentReferenceHashMap<>();

    private final AcquireOptions renewed;
    private final AtomicBoolean hasWarned = new AtomicBoolean();
    private volatile boolean renewsAll;

    AbstractTicketingLockRegistry(TicketingClient client, AcquireOptions options) {
        this.client = Objects.requireNonNull(client, "client");
        renewed = options.withAutoExtend(true); // The client's own default may be off.
    }

    abstract L create(String name);

    L lockFor(Object lockKey) {
        // The text of another object may differ between processes, which would lock nothing.
        Assert.isInstanceOf(String.class, lockKey, "the lock key must be a string");
        if (!client.hasKeyPrefix() && !(client instanceof FakeClient)) {
            checkSharedKey((String) lockKey);
        }
        L lock = locks.computeIfAbsent((String) lockKey, this::create);
        lock.usedNs = System.nanoTime();
        return lock;
    }

    private void checkSharedKey(String name) {
        if (name.equals(DEFAULT_ROLE)) {
            throw new IllegalStateException(
                    "the lock registry has no key prefix, so all applications with the default role"
                            + " \"leader\" would have one leader between them. Set"
                            + " ticketing.key-prefix or the client's keyPrefix, or give the candidate"
                            + " a role of its own. Stop every instance first, because the old and"
                            + " the new key would each have a leader");
        }
        if (hasWarned.getAndSet(true)) {
            return;
        }
        String text =
                "the lock registry has no key prefix, so other applications on the same server"
                        + " share its locks and leader roles, such as \""
                        + name
                        + "\". Set ticketing.key-prefix or the client's keyPrefix. Stop every"
                        + " instance first, because different prefixes don't exclude each other";
        System.getLogger("io.github.ticketingproject.integration").log(Level.WARNING, text);
    }

    /**
     * Forgets the lock objects that have not been used for a while. Holders keep their locks.
     *
     * @param age the time in milliseconds
     */
    public void expireUnusedOlderThan(long age) {
        long nowNs = System.nanoTime();
        long ageNs = TimeUnit.MILLISECONDS.toNanos(age);
        locks.values().removeIf(lock -> nowNs - lock.usedNs >= ageNs);
    }

    /**
     * Restarts the lease of a lock that this thread holds.
     *
     * @param lockKey the lock's name
     */
    public void renewLock(Object lockKey) {
        L lock = lockFor(lockKey);
        lock.renew(lock.ticket().lease());
    }

    /**
     * Extends the lease of a lock that this thread holds.
     *
     * @param lockKey the lock's name
     * @param ttl the lease from now
     */
    public void renewLock(Object lockKey, Duration ttl) {
        lockFor(lockKey).renew(ttl);
    }

    /**
     * Waits up to 5 s for other threads to unlock, as a leader does just after it is stopped. Call
     * it before you close the client; Spring does so for a bean. It unlocks nothing, and leaves the
     * client open.
     */
    @Override
    public void close() {
        uses.awaitEnd();
    }

    /**
     * Turns on renewal for locks with a time to live too. The client renews them on its own thread,
     * so that a busy scheduler can't cause a loss.
     *
     * @param scheduler any scheduler, or null to turn this renewal off
     */
    public void setRenewalTaskScheduler(TaskScheduler scheduler) {
        renewsAll = scheduler != null;
    }

    /** Returns the options for a lock with this time to live, which may be null. */
    AcquireOptions options(Duration ttl) {
        return ttl == null ? renewed : renewed.withLease(ttl).withAutoExtend(renewsAll);
    }
}
