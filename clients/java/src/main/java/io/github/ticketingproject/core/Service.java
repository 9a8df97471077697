package io.github.ticketingproject.core;

import static io.github.ticketingproject.core.Alarm.NEVER;
import static io.github.ticketingproject.core.Core.NS_PER_MS;
import static io.github.ticketingproject.wire.ConstantsGen.*;

import java.lang.System.Logger.Level;
import java.util.Arrays;
import java.util.List;
import java.util.Set;

/** Keeps a client with one service, because two services don't exclude each other's holders. */
final class Service {
    private final Effects effects;
    private final boolean expectsCluster;

    /** The fingerprint of the node that last served the client, or null. */
    private byte[] fingerprint;

    private boolean mayMove;

    /** Since when the nodes of this service have known no leader. */
    private long leaderlessNs = NEVER;

    private long highestToken;

    /** The highest token of all earlier connections. */
    private long earlierToken;

    // What this round has met.
    private boolean hasMetOther;
    private boolean hasMetOwn;
    private boolean hasMetOwnLeader;

    /** Whether this round relied on kept addresses, and so may have missed its own service. */
    private boolean hasGuessed;

    Service(List<Endpoint> endpoints, Effects effects) {
        this.effects = effects;
        expectsCluster = Set.copyOf(endpoints).size() > 1;
    }

    /** Returns whether the URL has several endpoints, which only a cluster's nodes may be. */
    boolean expectsCluster() {
        return expectsCluster;
    }

    /** Records a welcome, and returns whether the client may use or follow its node. */
    boolean admits(Welcome welcome, long nowNs) {
        if (fingerprint == null) {
            return true;
        }
        if (!isOwn(welcome)) {
            hasMetOther = true;
            return mayMove;
        }
        hasMetOwn = true;
        if (welcome.role() != ROLE_UNKNOWN) {
            hasLeader(welcome);
        } else if (leaderlessNs == NEVER) {
            leaderlessNs = nowNs;
        }
        return true;
    }

    /** Records that the node that sent this welcome leads, or has named a leader. */
    void hasLeader(Welcome welcome) {
        if (isOwn(welcome)) {
            hasMetOwnLeader = true;
            mayMove = false;
            leaderlessNs = NEVER;
        }
    }

    /** Records that this round has skipped a look-up, or has turned to kept addresses. */
    void guessed() {
        hasGuessed = true;
    }

    /** Records a failed round. Returns whether the client has just been allowed to move. */
    boolean onRoundFailed(long nowNs) {
        boolean hasWaited = leaderlessNs <= nowNs - CLIENT_MOVE_WAIT_MS * NS_PER_MS;
        boolean couldMove = mayMove;
        boolean isGone = !hasMetOwnLeader && (hasWaited || !hasMetOwn);
        mayMove = hasMetOther && isGone && !hasGuessed;
        beginRound();
        return mayMove && !couldMove;
    }

    /** Records that a node serves the client, and warns if it may not be the one intended. */
    void served(Endpoint endpoint, Welcome welcome) {
        if (fingerprint != null && !isOwn(welcome)) {
            effects.log(
                    Level.WARNING,
                    endpoint
                            + " belongs to another service than the one that served this client"
                            + " before; unless that one was restored, recovered or grown, a key can"
                            + " now have two holders, so check the URL");
        }
        fingerprint = welcome.fingerprint();
        mayMove = false;
        leaderlessNs = NEVER;
        earlierToken = highestToken;
        beginRound();
    }

    /** Checks a new token. A resent request may get the token of an earlier grant. */
    void granted(long token, int sendCount) {
        if (Long.compareUnsigned(token, highestToken) > 0) {
            highestToken = token;
        } else if (Long.compareUnsigned(token, earlierToken) < 0 && sendCount == 1) {
            effects.log(
                    Level.WARNING,
                    "token "
                            + Long.toUnsignedString(token)
                            + " is lower than token "
                            + Long.toUnsignedString(earlierToken)
                            + " from an earlier connection, so fencing will reject it; check"
                            + " whether the URL leads to two services, or the server has lost its"
                            + " data");
            highestToken = token;
            earlierToken = 0;
        }
    }

    private boolean isOwn(Welcome welcome) {
        return Arrays.equals(welcome.fingerprint(), fingerprint);
    }

    private void beginRound() {
        hasMetOther = false;
        hasMetOwn = false;
        hasMetOwnLeader = false;
        hasGuessed = false;
    }
}
