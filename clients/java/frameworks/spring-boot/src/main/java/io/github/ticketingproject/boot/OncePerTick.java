package io.github.ticketingproject.boot;

import io.github.ticketingproject.Ticket;
import io.github.ticketingproject.TicketingException;
import io.github.ticketingproject.TicketingException.Kind;
import io.github.ticketingproject.shedlock.TicketingLockProvider;
import java.lang.System.Logger.Level;
import java.lang.reflect.Method;
import java.time.Duration;
import java.util.Collections;
import java.util.List;
import net.javacrumbs.shedlock.core.LockExtender;
import net.javacrumbs.shedlock.support.LockException;
import org.aopalliance.intercept.MethodInterceptor;
import org.aopalliance.intercept.MethodInvocation;
import org.springframework.aop.Advisor;
import org.springframework.aop.ProxyMethodInvocation;
import org.springframework.aop.framework.Advised;
import org.springframework.aop.support.NameMatchMethodPointcutAdvisor;

/**
 * Claims a key for each tick of one job, so that an instance that fires the tick late skips it.
 *
 * <p>The claim is made inside the job's own lock. So a tick is claimed only if it runs, and
 * instances that make no claims still can't run beside it.
 */
final class OncePerTick {
    private static final String ATTRIBUTE = Tick.class.getName();

    /** How long a claim outlasts the next tick, for instances whose clocks are behind. */
    private static final Duration CLOCK_MARGIN = Duration.ofSeconds(5);

    private final TicketingLockProvider provider;
    private final Method method;
    private final String job;

    /** This begins as the servers' default limit. */
    private volatile Duration longestLease = Duration.ofDays(1);

    private volatile boolean isRefused;

    /** The latest tick that this instance has claimed, and which a retry may run again. */
    private volatile Tick claimed;

    OncePerTick(TicketingLockProvider provider, String bean, Method method) {
        this.provider = provider;
        this.method = method;
        job = bean + "." + method.getName(); // Jobs may share a lock's name.
    }

    void addTo(Advised proxy, int lockIndex) {
        proxy.addAdvisor(lockIndex + 1, advisor(this::runOnce));
        proxy.addAdvisor(0, advisor(this::attachTick));
    }

    private Advisor advisor(MethodInterceptor advice) {
        var advisor = new NameMatchMethodPointcutAdvisor(advice);
        advisor.setMappedName(method.getName());
        return advisor;
    }

    /** The call carries its tick, because {@code @Async} continues it on another thread. */
    private Object attachTick(MethodInvocation call) throws Throwable {
        Tick tick = Tick.CURRENT.isBound() ? Tick.CURRENT.get() : null;
        // A proxy of an interface is scheduled with that interface's method.
        if (tick == null || !(tick.belongsTo(method) || tick.belongsTo(call.getMethod()))) {
            return call.proceed();
        }
        ((ProxyMethodInvocation) call).setUserAttribute(ATTRIBUTE, tick);
        // The jobs that this one calls don't belong to its schedule.
        return ScopedValue.where(Tick.CURRENT, null).call(call::proceed);
    }

    private Object runOnce(MethodInvocation call) throws Throwable {
        if (((ProxyMethodInvocation) call).getUserAttribute(ATTRIBUTE) instanceof Tick tick
                && tick != claimed
                && !isRefused) {
            Ticket lock = TicketingLockProvider.currentTicket();
            if (!claim(tick.latest(), lock)) {
                // This ends lockAtLeastFor, which could otherwise block the next tick.
                LockExtender.extendActiveLock(lock.lease(), Duration.ZERO);
                return null;
            }
            claimed = tick;
        }
        return call.proceed();
    }

    /** Returns whether to run. A job whose claim is not allowed still has its lock, so it runs. */
    private boolean claim(Tick tick, Ticket lock) {
        String key = lock.key() + "/" + job + "@" + tick.time();
        Duration lease = Collections.min(List.of(tick.left().plus(CLOCK_MARGIN), longestLease));
        try {
            return claimOrShorten(key, lease, lock.lease());
        } catch (LockException e) {
            if (!isCausedBy(e, Kind.INVALID_ARGUMENT) && !isCausedBy(e, Kind.AUTH)) {
                throw e;
            }
            isRefused = true;
            warn(
                    "%s. An instance that is late can now repeat a tick of %s. To prevent that,"
                            + " give the lock, the bean or the method a shorter name",
                    e);
            return true;
        }
    }

    private boolean claimOrShorten(String key, Duration lease, Duration allowed) {
        try {
            return provider.claim(key, lease);
        } catch (LockException e) {
            if (!isCausedBy(e, Kind.INVALID_ARGUMENT) || lease.compareTo(allowed) <= 0) {
                throw e;
            }
            boolean isClaimed = provider.claim(key, allowed);
            longestLease = allowed;
            warn(
                    "%s. An instance that is later than lockAtMostFor can now repeat a tick of %s."
                            + " To prevent that, raise the server's --max-lease",
                    e);
            return isClaimed;
        }
    }

    private static boolean isCausedBy(LockException error, Kind kind) {
        return error.getCause() instanceof TicketingException cause && cause.kind() == kind;
    }

    private void warn(String text, LockException error) {
        System.getLogger("io.github.ticketingproject.boot")
                .log(Level.WARNING, text.formatted(error.getMessage(), job));
    }
}
