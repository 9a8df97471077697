package io.github.ticketingproject.core;

import static io.github.ticketingproject.core.Alarm.NEVER;
import static io.github.ticketingproject.wire.ConstantsGen.*;

/** Decides what to do about one connection, from its welcome onwards, if nothing arrives on it. */
final class Silence {
    /** What the link must do now. */
    enum Verdict {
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

    /** When the unanswered keep-alive ping was queued, if there is one. */
    private long pingedNs = NEVER;

    /** When a leader was sent the first request after it last spoke. A ping clears it. */
    private long askedNs = NEVER;

    private long dueNs;
    private long excusedUntilNs = Long.MIN_VALUE;

    /** The beginning of the silence in which a late timer has already been allowed for. */
    private long excusedSilenceNs = NEVER;

    /** The time of the welcome, if the client was served before. Scouts then wait for a reply. */
    private final long returnedNs;

    Silence(Welcome welcome, boolean isReturn, long nowNs) {
        returnedNs = isReturn ? nowNs : NEVER;
        keepaliveNs = welcome.keepaliveNs();
        earlyNs = keepaliveNs / CLIENT_EARLY_PING_DIVISOR;
        isLeader = welcome.role() == ROLE_LEADER;
        receivedNs = nowNs;
        sentNs = nowNs;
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
    boolean pingAnswered() {
        boolean wasExpected = pingedNs != NEVER;
        pingedNs = NEVER;
        return wasExpected;
    }

    /** Records a write. Returns whether the next deadline may have become earlier. */
    boolean wroteRequests(long nowNs) {
        sentNs = nowNs;
        boolean isFirst = isLeader && askedNs == NEVER;
        if (isFirst || askedNs <= receivedNs) {
            askedNs = nowNs;
        }
        return isFirst;
    }

    /**
     * Returns when to call {@link #judge}. Received bytes only postpone it, so they set no timer.
     */
    long nextDueNs() {
        long firstNs = Math.min(Math.min(deadNs(), scoutNs()), Math.min(pingNs(), earlyPingNs()));
        dueNs = Math.max(firstNs, excusedUntilNs);
        return dueNs;
    }

    /** Returns what is due. {@code awaitsReply} says whether any request is unanswered. */
    Verdict judge(long nowNs, boolean awaitsReply) {
        boolean isDead = nowNs >= deadNs();
        if (isDead || nowNs >= scoutNs()) {
            if (excuses(nowNs)) {
                return Verdict.WAIT;
            }
            isScouting = true;
            return isDead ? Verdict.DEAD : Verdict.SCOUT;
        }
        boolean isEarly = nowNs >= earlyPingNs();
        if (nowNs >= pingNs() || (isEarly && awaitsReply)) {
            pingedNs = nowNs;
            sentNs = nowNs;
            askedNs = NEVER;
            return Verdict.PING;
        }
        if (isEarly) {
            askedNs = NEVER;
        }
        return Verdict.WAIT;
    }

    /** Allows for a timer so late that the client was stopped, with bytes perhaps unread. */
    private boolean excuses(long nowNs) {
        return isLeader && nowNs - dueNs > earlyNs && excuseOnce(nowNs);
    }

    /** Leaves time to read before any server is declared dead after a stall. */
    void stalled(long nowNs) {
        if (nowNs >= deadNs()) {
            excuseOnce(nowNs);
        }
    }

    private boolean excuseOnce(long nowNs) {
        if (excusedSilenceNs == receivedNs) {
            return false;
        }
        excusedSilenceNs = receivedNs;
        excusedUntilNs = nowNs + earlyNs;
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
        if (pingedNs == NEVER || isScouting || !isLeader || receivedNs == returnedNs) {
            return NEVER;
        }
        return Math.max(pingedNs, receivedNs) + keepaliveNs / CLIENT_SCOUT_DIVISOR;
    }
}
