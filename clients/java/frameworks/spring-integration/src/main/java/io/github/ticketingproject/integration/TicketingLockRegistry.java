package io.github.ticketingproject.integration;

import io.github.ticketingproject.AcquireOptions;
import io.github.ticketingproject.TicketingClient;
import java.time.Duration;
import org.springframework.integration.support.locks.ExpirableLockRegistry;
import org.springframework.integration.support.locks.RenewableLockRegistry;

/**
 * A registry of fair locks that are reentrant per thread, for Spring Integration 7. The client
 * renews a lock while it is held, unless you give that lock a time to live.
 */
public final class TicketingLockRegistry extends AbstractTicketingLockRegistry<TicketingLock>
        implements ExpirableLockRegistry<TicketingLock>, RenewableLockRegistry<TicketingLock> {
    /**
     * Creates a registry whose locks have the client's default lease.
     *
     * @param client the client, which you must close
     */
    public TicketingLockRegistry(TicketingClient client) {
        super(client, new AcquireOptions());
    }

    /**
     * Creates a registry with its own lease.
     *
     * @param client the client, which you must close
     * @param lease how long a lock outlasts a holder that has crashed
     */
    public TicketingLockRegistry(TicketingClient client, Duration lease) {
        super(client, new AcquireOptions().withLease(lease));
    }

    @Override
    public TicketingLock obtain(Object lockKey) {
        return lockFor(lockKey);
    }

    @Override
    TicketingLock create(String name) {
        return new TicketingLock(this, name);
    }
}
