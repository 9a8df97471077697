package io.github.ticketingproject.core;

import java.util.List;

/**
 * The core's configuration. All values have already been validated.
 *
 * @param isUrlUnset whether the endpoint is the default address, because nothing gave a URL
 * @param hasRandomId whether the library chose the client id, which the first greeting then changes
 * @param secretSource where the secret comes from, as an error says it
 * @param fingerprint the required cluster fingerprint, or null to accept any cluster
 * @param observed whether an event hook is set
 */
public record Settings(
        List<Endpoint> endpoints,
        boolean isUrlUnset,
        long clientId,
        boolean hasRandomId,
        byte[] seed,
        byte[] label,
        String secretSource,
        byte[] fingerprint,
        byte[] keyPrefix,
        Terms defaults,
        long connectForNs,
        long replyTimeoutNs,
        boolean releaseOnClose,
        boolean observed) {}
