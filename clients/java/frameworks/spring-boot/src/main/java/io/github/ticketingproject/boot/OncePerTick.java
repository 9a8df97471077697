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
    private final String method;
    private final String job;

    /** This begins as the servers' default limit. */
    private volatile Duration longestLease = Duration.ofDays(1);

    /** The latest tick that this instance has claimed, and which a retry may run again. */
    private volatile Tick claimed;

    OncePerTick(TicketingLockProvider provider, Class<?> type, Method method) {
        this.provider = provider;
        this.method = method.getName();
        job = type.getSimpleName() + "." + this.method; // Jobs may share a lock's name.
    }

    void addTo(Advised proxy, int lockIndex) {
        proxy.addAdvisor(lockIndex + 1, advisor(this::runOnce));
        proxy.addAdvisor(0, advisor(this::attachTick));
    }

    private Advisor advisor(MethodInterceptor advice) {
        var advisor = new NameMatchMethodPointcutAdvisor(advice);
        advisor.setMappedName(method);
        return advisor;
    }

    /** The call carries its tick, because {@code @Async} continues it on another thread. */
    private Object attachTick(MethodInvocation call) throws Throwable {
        Tick tick = Tick.CURRENT.isBound() ? Tick.CURRENT.get() : null;
        if (tick == null || !tick.task().endsWith("." + method)) {
            return call.proceed();
        }
        ((ProxyMethodInvocation) call).setUserAttribute(ATTRIBUTE, tick);
        // The jobs that this one calls don't belong to its schedule.
        return ScopedValue.where(Tick.CURRENT, null).call(call::proceed);
    }

    private Object runOnce(MethodInvocation call) throws Throwable {
        if (((ProxyMethodInvocation) call).getUserAttribute(ATTRIBUTE) instanceof Tick tick
                && tick != claimed) {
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

    private boolean claim(Tick tick, Ticket lock) {
        String key = lock.key() + "/" + job + "@" + tick.time();
        Duration lease = Collections.min(List.of(tick.left().plus(CLOCK_MARGIN), longestLease));
        try {
            return provider.claim(key, lease);
        } catch (LockException e) {
            if (!(e.getCause() instanceof TicketingException refusal)
                    || refusal.kind() != Kind.INVALID_ARGUMENT
                    || lease.compareTo(lock.lease()) <= 0) {
                throw e;
            }
            longestLease = lock.lease();
            String text =
                    "%s. An instance that is later than lockAtMostFor can now repeat a tick of %s."
                            + " To prevent that, raise the server's --max-lease";
            System.getLogger("io.github.ticketingproject.boot")
                    .log(Level.WARNING, text.formatted(e.getMessage(), job));
            return provider.claim(key, longestLease);
        }
    }
}
