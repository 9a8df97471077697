//! Decides what to do about a connection on which nothing arrives.

use super::deadlines::NEVER;
use super::requests::NS_PER_S;
use crate::wire::constants_gen::{
    CLIENT_EARLY_PING_DIVISOR, CLIENT_SCOUT_DIVISOR, SILENCE_KEEPALIVES,
};

/// What the link must do now.
pub(super) enum SilenceAction {
    Wait,
    /// Send a keep-alive ping.
    Ping,
    /// Ask another node who leads.
    Scout,
    /// Give up the connection.
    Dead,
}

/// Watches one connection, from its welcome onwards.
#[derive(Default)]
pub(super) struct Silence {
    keepalive_ns: i64,
    is_leader: bool,
    pub(super) received_ns: i64,
    /// The time of the welcome, if the client was served before. Scouts then wait for a first reply.
    pub(super) returned_ns: Option<i64>,
    sent_ns: i64,
    /// When the unanswered keep-alive ping was queued, if there is one.
    pub(super) pinged_ns: Option<i64>,
    pub(super) is_scouting: bool,
    /// When a leader was sent the first request after it last spoke. A ping clears it.
    asked_ns: Option<i64>,
    due_ns: i64,
    grace_until_ns: i64,
    /// The beginning of the silence for which a late timer has already been allowed for.
    grace_silence_ns: Option<i64>,
}

impl Silence {
    pub(super) fn new(keepalive_s: u16, is_leader: bool, now_ns: i64) -> Self {
        let keepalive_ns = i64::from(keepalive_s) * NS_PER_S;
        Self {
            keepalive_ns,
            is_leader,
            received_ns: now_ns,
            sent_ns: now_ns,
            ..Self::default()
        }
    }

    /// Records a write. Returns whether the next deadline may have become earlier.
    pub(super) fn on_write(&mut self, now_ns: i64) -> bool {
        self.sent_ns = now_ns;
        let before = self.asked_ns;
        if self.is_leader && before.is_none_or(|asked_ns| asked_ns <= self.received_ns) {
            self.asked_ns = Some(now_ns);
        }
        self.is_leader && before.is_none()
    }

    /// Takes time in which the client could not run out of the wait for the ping's reply.
    pub(super) fn stalled(&mut self, lost_ns: i64) {
        self.pinged_ns = self.pinged_ns.map(|pinged_ns| pinged_ns + lost_ns);
    }

    /// Returns when to call `poll`. Received bytes only postpone that time, so they need no timer.
    pub(super) fn next_due_ns(&mut self) -> i64 {
        let due_ns = self
            .dead_ns()
            .min(self.ping_ns())
            .min(self.early_ping_ns())
            .min(self.scout_ns());
        self.due_ns = due_ns.max(self.grace_until_ns);
        self.due_ns
    }

    /// Returns what is due. `awaits_reply` says whether any request is pending.
    pub(super) fn poll(&mut self, awaits_reply: bool, now_ns: i64) -> SilenceAction {
        let is_dead = now_ns >= self.dead_ns();
        if is_dead || now_ns >= self.scout_ns() {
            if self.allow_for_stall(now_ns) {
                return SilenceAction::Wait;
            }
            self.is_scouting = true;
            return if is_dead {
                SilenceAction::Dead
            } else {
                SilenceAction::Scout
            };
        }
        let is_early = now_ns >= self.early_ping_ns();
        if now_ns >= self.ping_ns() || (is_early && awaits_reply) {
            (self.pinged_ns, self.sent_ns, self.asked_ns) = (Some(now_ns), now_ns, None);
            return SilenceAction::Ping;
        }
        if is_early {
            self.asked_ns = None;
        }
        SilenceAction::Wait
    }

    /// Allows for a timer so late that the client was stopped, and may have unread bytes.
    fn allow_for_stall(&mut self, now_ns: i64) -> bool {
        let is_late = self.is_leader && now_ns - self.due_ns > self.short_wait_ns();
        if !is_late || self.grace_silence_ns == Some(self.received_ns) {
            return false;
        }
        self.grace_silence_ns = Some(self.received_ns);
        self.grace_until_ns = now_ns + self.short_wait_ns();
        true
    }

    /// The wait before an early ping, after a late timer, and between two rounds of scouts.
    pub(super) fn short_wait_ns(&self) -> i64 {
        self.keepalive_ns / i64::from(CLIENT_EARLY_PING_DIVISOR)
    }

    /// The wait before the first scout, and after a follower has named the current leader.
    pub(super) fn long_wait_ns(&self) -> i64 {
        self.keepalive_ns / i64::from(CLIENT_SCOUT_DIVISOR)
    }

    fn dead_ns(&self) -> i64 {
        let silent_ns = self.received_ns + i64::from(SILENCE_KEEPALIVES) * self.keepalive_ns;
        match self.pinged_ns {
            // A client that couldn't run sends its ping late, and the server still needs time to answer.
            Some(pinged_ns) => silent_ns.max(pinged_ns + self.keepalive_ns),
            None => NEVER,
        }
    }

    fn ping_ns(&self) -> i64 {
        match self.pinged_ns {
            None => self.received_ns.min(self.sent_ns) + self.keepalive_ns,
            Some(_) => NEVER,
        }
    }

    fn early_ping_ns(&self) -> i64 {
        match (self.pinged_ns, self.asked_ns) {
            (None, Some(asked_ns)) => asked_ns.max(self.received_ns) + self.short_wait_ns(),
            _ => NEVER,
        }
    }

    fn scout_ns(&self) -> i64 {
        match self.pinged_ns {
            _ if self.returned_ns == Some(self.received_ns) => NEVER,
            Some(pinged_ns) if self.is_leader && !self.is_scouting => {
                pinged_ns.max(self.received_ns) + self.long_wait_ns()
            }
            _ => NEVER,
        }
    }
}
