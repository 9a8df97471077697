package io.github.ticketingproject;

import io.github.ticketingproject.core.Arguments;
import io.github.ticketingproject.core.Terms;
import io.github.ticketingproject.wire.ConstantsGen;
import java.time.Duration;
import java.util.Optional;
import java.util.OptionalInt;

/**
 * Options for acquiring a key. Instances are immutable: setting an option returns a modified copy.
 *
 * <pre>{@code
 * client.acquire("key", new AcquireOptions().withWaitTimeout(Duration.ofSeconds(5)));
 * }</pre>
 */
public final class AcquireOptions {
    private final Terms terms;

    /** Creates an empty set of options, so the client's defaults apply. */
    public AcquireOptions() {
        this(Terms.NONE);
    }

    private AcquireOptions(Terms terms) {
        this.terms = terms;
    }

    Terms terms() {
        return terms;
    }

    /**
     * Sets how soon the key is free after the program dies or is cut off. Defaults to 30 seconds.
     * The client renews the lease while you hold the ticket, unless you turn that off with {@link
     * #withAutoExtend}.
     *
     * @param lease a positive duration; rounded up to a whole millisecond
     * @return a modified copy of these options
     */
    public AcquireOptions withLease(Duration lease) {
        long leaseMs = Arguments.positiveMs("the lease", lease);
        return new AcquireOptions(terms.withLeaseMs(leaseMs));
    }

    /**
     * Sets how long to wait for the key. By default, a call waits indefinitely.
     *
     * @param timeout the timeout, rounded up to a whole millisecond; 0 means no waiting, and {@code
     *     ChronoUnit.FOREVER.getDuration()} means no limit
     * @return a modified copy of these options
     */
    public AcquireOptions withWaitTimeout(Duration timeout) {
        return withWaitMs(Arguments.timeoutMs("the wait timeout", timeout));
    }

    /**
     * Makes the call wait indefinitely, even if the client has a default timeout.
     *
     * @return a modified copy of these options
     */
    public AcquireOptions withoutWaitTimeout() {
        return withWaitMs(ConstantsGen.WAIT_MS_FOREVER);
    }

    AcquireOptions withWaitMs(long waitMs) {
        return new AcquireOptions(terms.withWaitMs(waitMs));
    }

    /**
     * Sets whether the client renews the lease while you hold the ticket.
     *
     * @param autoExtend whether to renew; defaults to true. With false, the lease is fixed, and the
     *     ticket is lost when it ends
     * @return a modified copy of these options
     */
    public AcquireOptions withAutoExtend(boolean autoExtend) {
        return new AcquireOptions(terms.withAutoExtend(autoExtend));
    }

    /**
     * Makes the key a semaphore. The key is granted in order of arrival, when its holders would
     * exceed neither this limit nor that of any other holder. A set of keys can't have a limit.
     *
     * @param limit how many tickets may hold the key at once, from 1 to 65,534
     * @return a modified copy of these options
     */
    public AcquireOptions withLimit(int limit) {
        Arguments.checkLimit(limit, terms.shared());
        return new AcquireOptions(terms.withSharing(limit, false));
    }

    /**
     * Sets whether to acquire the key as a reader. Readers hold a key together, and never overtake
     * a waiting writer, which is a plain acquire. A reader has one key and no limit.
     *
     * @param shared whether to be a reader; defaults to false
     * @return a modified copy of these options
     */
    public AcquireOptions withShared(boolean shared) {
        if (terms.limit() != null) {
            Arguments.checkLimit(terms.limit(), shared);
        }
        return new AcquireOptions(terms.withSharing(terms.limit(), shared));
    }

    /**
     * Returns how many tickets may hold the key at once.
     *
     * @return the limit, if one was set
     */
    public OptionalInt limit() {
        return terms.limit() == null ? OptionalInt.empty() : OptionalInt.of(terms.limit());
    }

    /**
     * Returns whether the key is acquired as a reader.
     *
     * @return true for a reader
     */
    public boolean shared() {
        return terms.shared();
    }

    /**
     * Returns the lease.
     *
     * @return the lease, if one was set
     */
    public Optional<Duration> lease() {
        return Optional.ofNullable(terms.leaseMs()).map(Duration::ofMillis);
    }

    /**
     * Returns how long to wait for the key.
     *
     * @return the timeout, if one was set
     */
    public Optional<Duration> waitTimeout() {
        return Optional.ofNullable(terms.waitMs())
                .filter(waitMs -> waitMs != ConstantsGen.WAIT_MS_FOREVER)
                .map(Duration::ofMillis);
    }

    /** Returns a string describing the options that were set. */
    @Override
    public String toString() {
        return "AcquireOptions[lease="
                + lease()
                + ", waitTimeout="
                + waitTimeout()
                + ", autoExtend="
                + Optional.ofNullable(terms.autoExtend())
                + (terms.limit() == null ? "" : ", limit=" + terms.limit())
                + (terms.shared() ? ", shared" : "")
                + "]";
    }
}
