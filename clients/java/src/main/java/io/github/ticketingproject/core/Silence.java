package io.github.ticketingproject.core;

import static io.github.ticketingproject.core.Alarm.NEVER;
import static io.github.ticketingproject.wire.ConstantsGen.*;

/**
 * Watches one connection from its welcome onwards. Decides what to do if nothing arrives on it, and
 * knows when the client's own silence has made the server close it.
 */
final class Silence {
    /** What the link must do now. */
    enum SilenceAction {
        WAIT,
        PING,
        SCOUT,
        DEAD
    }

    private final long keepaliveNs;
    private final long earlyNs;
    private final boolean isLeader;
    private long receivedNs;
    private long sentNs;
    private boolean isScouting;

    /**
     * The time of the last write. Unlike {@link #sentNs}, it ignores a ping that is only queued.
     */
    private long writtenNs;

    /** After a lapse, bytes that are read before this time may be older than the server's close. */
    private long doubtedUntilNs = Long.MIN_VALUE;

    /** When the unanswered keep-alive ping was queued, if there is one. */
    private long pingedNs = NEVER;

    /** When a leader was sent the first request after it last spoke. A ping clears it. */
    private long askedNs = NEVER;

    private long dueNs;
    private long graceUntilNs = Long.MIN_VALUE;

    /** The beginning of the silence in which a late timer has already been allowed for. */
    private long graceSilenceStartNs = NEVER;

    /** The time of the welcome, if the client was served before. Scouts then wait for a reply. */
    private final long reconnectedNs;

    Silence(Welcome welcome, boolean isReconnect, long nowNs) {
        reconnectedNs = isReconnect ? nowNs : NEVER;
        keepaliveNs = welcome.keepaliveNs();
        earlyNs = keepaliveNs / CLIENT_EARLY_PING_DIVISOR;
        isLeader = welcome.role() == ROLE_LEADER;
        receivedNs = nowNs;
        sentNs = nowNs;
        writtenNs = nowNs;
    }

    long lengthNs(long nowNs) {
        return nowNs - receivedNs;
    }

    /** Records that bytes have arrived. Returns whether that ends the scouting. */
    boolean received(long nowNs) {
        receivedNs = nowNs;
        boolean wasScouting = isScouting;
        isScouting = false;
        return wasScouting;
    }

    /** Records the reply to a keep-alive ping. Returns whether one was expected. */
    boolean onPingReply() {
        boolean wasExpected = pingedNs != NEVER;
        pingedNs = NEVER;
        return wasExpected;
    }

    /**
     * Returns whether the client has been silent for so long that the server has closed the
     * connection (REQ-SILENCE-CLOSE), and no later bytes have proved the opposite.
     */
    boolean hasLapsed(long nowNs) {
        return isWriteOverdue(nowNs) || receivedNs < doubtedUntilNs;
    }

    private boolean isWriteOverdue(long nowNs) {
        return nowNs - writtenNs >= SILENCE_KEEPALIVES * keepaliveNs;
    }

    /** Records a write. Returns whether the next deadline may have become earlier. */
    boolean onWrite(boolean hasRequests, long nowNs) {
        if (isWriteOverdue(nowNs)) {
            doubtedUntilNs = nowNs + keepaliveNs;
        }
        writtenNs = nowNs;
        if (!hasRequests) {
            return false;
        }
        sentNs = nowNs;
        boolean isFirst = isLeader && askedNs == NEVER;
        if (isFirst || askedNs <= receivedNs) {
            askedNs = nowNs;
        }
        return isFirst;
    }

    /**
     * Returns when to call {@link #poll}. Received bytes only postpone it, so they set no timer.
     */
    long nextDueNs() {
        long firstNs = Math.min(Math.min(deadNs(), scoutNs()), Math.min(pingNs(), earlyPingNs()));
        dueNs = Math.max(firstNs, graceUntilNs);
        return dueNs;
    }

    /** Returns what is due. {@code awaitsReply} says whether any request is unanswered. */
    SilenceAction poll(long nowNs, boolean awaitsReply) {
        boolean isDead = nowNs >= deadNs();
        if (isDead || nowNs >= scoutNs()) {
            if (allowForStall(nowNs)) {
                return SilenceAction.WAIT;
            }
            isScouting = true;
            return isDead ? SilenceAction.DEAD : SilenceAction.SCOUT;
        }
        boolean isEarly = nowNs >= earlyPingNs();
        if (nowNs >= pingNs() || (isEarly && awaitsReply)) {
            pingedNs = nowNs;
            sentNs = nowNs;
            askedNs = NEVER;
            return SilenceAction.PING;
        }
        if (isEarly) {
            askedNs = NEVER;
        }
        return SilenceAction.WAIT;
    }

    /** Allows for a timer so late that the client was stopped, with bytes perhaps unread. */
    private boolean allowForStall(long nowNs) {
        return isLeader && nowNs - dueNs > earlyNs && grantGraceOnce(nowNs);
    }

    /** Leaves time to read before any server is declared dead after a stall. */
    void stalled(long nowNs) {
        if (nowNs >= deadNs()) {
            grantGraceOnce(nowNs);
        }
    }

    private boolean grantGraceOnce(long nowNs) {
        if (graceSilenceStartNs == receivedNs) {
            return false;
        }
        graceSilenceStartNs = receivedNs;
        graceUntilNs = nowNs + earlyNs;
        return true;
    }

    private long deadNs() {
        return receivedNs + SILENCE_KEEPALIVES * keepaliveNs;
    }

    private long pingNs() {
        return pingedNs != NEVER ? NEVER : Math.min(receivedNs, sentNs) + keepaliveNs;
    }

    private long earlyPingNs() {
        if (pingedNs != NEVER || askedNs == NEVER) {
            return NEVER;
        }
        return Math.max(askedNs, receivedNs) + earlyNs;
    }

    private long scoutNs() {
        if (pingedNs == NEVER || isScouting || !isLeader || receivedNs == reconnectedNs) {
            return NEVER;
        }
        return Math.max(pingedNs, receivedNs) + keepaliveNs / CLIENT_SCOUT_DIVISOR;
    }
}
