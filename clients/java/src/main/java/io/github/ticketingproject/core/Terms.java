package io.github.ticketingproject.core;

import io.github.ticketingproject.wire.ConstantsGen;

/** The options for an acquire call. A value is null if the caller did not specify it. */
public record Terms(Long leaseMs, Long waitMs, Boolean autoExtend, Integer limit, boolean shared) {
    public static final Terms NONE = new Terms(null, null, null, null, false);

    public Terms withLeaseMs(Long leaseMs) {
        return new Terms(leaseMs, waitMs, autoExtend, limit, shared);
    }

    public Terms withWaitMs(Long waitMs) {
        return new Terms(leaseMs, waitMs, autoExtend, limit, shared);
    }

    public Terms withAutoExtend(Boolean autoExtend) {
        return new Terms(leaseMs, waitMs, autoExtend, limit, shared);
    }

    public Terms withSharing(Integer limit, boolean shared) {
        return new Terms(leaseMs, waitMs, autoExtend, limit, shared);
    }

    /** Returns the limit as the protocol writes it. */
    int wireLimit() {
        return shared ? ConstantsGen.HOLDER_LIMIT_SHARED : limit != null ? limit : 1;
    }

    /** Returns a copy of these options, with any unset values taken from the defaults. */
    Terms over(Terms defaults) {
        return new Terms(
                leaseMs != null ? leaseMs : defaults.leaseMs,
                waitMs != null ? waitMs : defaults.waitMs,
                autoExtend != null ? autoExtend : defaults.autoExtend,
                limit,
                shared);
    }
}
