package io.github.ticketingproject.integration;

import io.github.ticketingproject.AcquireOptions;
import io.github.ticketingproject.TicketingClient;
import java.time.Duration;
import org.springframework.integration.support.locks.ExpirableLockRegistry;
import org.springframework.integration.support.locks.RenewableLockRegistry;

/**
 * A registry of fair locks that are reentrant per thread, for Spring Integration 6, whose locks
 * have no time to live. The client renews a lock while it is held.
 */
@SuppressWarnings("rawtypes") // The interfaces have no type parameter in version 6.
public final class BasicTicketingLockRegistry
        extends AbstractTicketingLockRegistry<BasicTicketingLock>
        implements ExpirableLockRegistry, RenewableLockRegistry {
    /**
     * Creates a registry whose locks have the client's default lease.
     *
     * @param client the client, which you must close
     */
    public BasicTicketingLockRegistry(TicketingClient client) {
        super(client, new AcquireOptions());
    }

    /**
     * Creates a registry with its own lease.
     *
     * @param client the client, which you must close
     * @param lease how long a lock outlasts a holder that has crashed
     */
    public BasicTicketingLockRegistry(TicketingClient client, Duration lease) {
        super(client, new AcquireOptions().withLease(lease));
    }

    @Override
    public BasicTicketingLock obtain(Object lockKey) {
        return lockFor(lockKey);
    }

    @Override
    BasicTicketingLock create(String name) {
        return new BasicTicketingLock(this, name);
    }
}
