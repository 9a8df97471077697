//! Remembers the addresses of host names, so that a failover doesn't need the name server.

use super::deadlines::{Alarm, Deadlines, NEVER, Owner};
use super::effects::Effect;
use super::requests::NS_PER_MS;
use super::rounds::Attempt;
use super::urls::Endpoint;
use crate::wire::constants_gen::{
    CLIENT_REFRESH_FIRST_MS, CLIENT_REFRESH_MS, CLIENT_RESOLVE_FRESH_MS, CLIENT_RESOLVE_TIMEOUT_MS,
    ROLE_LEADER,
};
use std::collections::BTreeMap;
use std::net::SocketAddr;

/// What the client knows about one host name.
#[derive(Default)]
struct Name {
    /// The addresses from the last look-up that succeeded. Their port is 0; they are socket
    /// addresses only because an `IpAddr` has no IPv6 zone.
    answer: Vec<SocketAddr>,
    /// Whether `answer` is from the latest look-up, and no other is running.
    is_fresh: bool,
    /// When the running look-up began.
    began_ns: Option<i64>,
    /// The endpoint whose attempt stopped waiting for the running look-up.
    skipped: Option<Endpoint>,
    /// Whether a look-up has ended since the client last lost its connection.
    has_ended: bool,
}

/// Runs at most one look-up for each name, and keeps each name's last answer.
#[derive(Default)]
pub(super) struct Names {
    pub(super) alarm: Alarm,
    /// Whether kept addresses may be used. Only a cluster's fingerprint can vouch for them.
    pub(super) is_trusted: bool,
    /// Whether a round has failed since the client last lost its connection.
    pub(super) has_round_failed: bool,
    /// The names in the URL.
    listed: Vec<String>,
    names: BTreeMap<String, Name>,
    was_slow: bool,
    /// Whether the next refresh includes the names that have an answer.
    refreshes_all: bool,
}

impl Names {
    pub(super) fn new(endpoints: &[Endpoint]) -> Self {
        let listed = endpoints.iter().filter_map(Endpoint::name);
        Self {
            listed: listed.map(String::from).collect(),
            ..Self::default()
        }
    }

    // Look-ups.

    /// Returns how long an attempt waits for a look-up.
    pub(super) fn limit_ms(&self) -> u32 {
        if self.is_trusted {
            CLIENT_RESOLVE_FRESH_MS
        } else {
            CLIENT_RESOLVE_TIMEOUT_MS
        }
    }

    /// Starts a look-up unless one is running, and returns until when to wait for it.
    pub(super) fn look_up(&mut self, host: &str, effects: &mut Vec<Effect>, now_ns: i64) -> i64 {
        let name = self.names.entry(host.into()).or_default();
        let began_ns = *name.began_ns.get_or_insert_with(|| {
            name.is_fresh = false;
            effects.push(Effect::LookUp { host: host.into() });
            now_ns
        });
        let since_ns = if self.is_trusted { began_ns } else { now_ns };
        now_ns.max(since_ns + i64::from(self.limit_ms()) * NS_PER_MS)
    }

    /// Records that an attempt has stopped waiting for its look-up.
    pub(super) fn skip(&mut self, endpoint: &Endpoint) {
        if let Some(name) = endpoint.name().and_then(|host| self.names.get_mut(host)) {
            name.skipped = Some(endpoint.clone());
        }
    }

    /// Records the end of a look-up, however late. A failed one has no addresses.
    ///
    /// If an attempt skipped the look-up, and it has a new address, returns that attempt's endpoint.
    pub(super) fn ended(
        &mut self,
        host: &str,
        addresses: &[SocketAddr],
        now_ns: i64,
    ) -> Option<Endpoint> {
        let name = self.names.get_mut(host)?;
        let began_ns = name.began_ns.take()?;
        self.was_slow |= now_ns - began_ns > i64::from(CLIENT_REFRESH_FIRST_MS) * NS_PER_MS;
        let has_news = addresses.iter().any(|new| !name.answer.contains(new));
        name.is_fresh = !addresses.is_empty();
        if name.is_fresh {
            name.answer = addresses.to_vec();
        }
        name.has_ended = true;
        name.skipped.take().filter(|_| has_news)
    }

    /// Returns whether a skipped look-up may still answer in time, so that no round has failed.
    ///
    /// Only each name's first look-up counts, or a slow name server would hide an outage for ever.
    pub(super) fn awaits_answer(&self, now_ns: i64) -> bool {
        let oldest_ns = now_ns - i64::from(CLIENT_RESOLVE_TIMEOUT_MS) * NS_PER_MS;
        self.names.values().any(|name| {
            name.skipped.is_some()
                && !name.has_ended
                && name.began_ns.is_some_and(|began_ns| began_ns > oldest_ns)
        })
    }

    // Kept addresses.

    /// Returns a name's last answer, which is empty if it has had none.
    pub(super) fn answer(&self, host: &str) -> &[SocketAddr] {
        self.names.get(host).map_or(&[], |name| &name.answer)
    }

    /// Returns whether an attempt has an address that its name's latest look-up didn't give.
    pub(super) fn is_kept(&self, attempt: &Attempt) -> bool {
        let (Some(mut address), Some(host)) = (attempt.address, attempt.endpoint.name()) else {
            return false;
        };
        address.set_port(0);
        let is_fresh = |name: &Name| name.is_fresh && name.answer.contains(&address);
        !self.names.get(host).is_some_and(is_fresh)
    }

    // The connection, and look-ups in the background.

    /// Records that a server has accepted the client.
    pub(super) fn served(&mut self, role: u8, deadlines: &mut Deadlines, now_ns: i64) {
        self.is_trusted = role == ROLE_LEADER;
        for name in self.names.values_mut() {
            name.skipped = None;
        }
        if !self.is_trusted {
            deadlines.clear(&mut self.alarm);
        } else if !self.listed.is_empty() && self.alarm.due_ns() == NEVER {
            self.schedule_refresh(self.was_slow, deadlines, now_ns);
        }
    }

    /// Records that the connection to that server has ended.
    pub(super) fn lost(&mut self) {
        self.has_round_failed = false;
        for name in self.names.values_mut() {
            name.has_ended = false;
        }
    }

    /// Looks up the URL's names in the background. This is what the timer does.
    pub(super) fn refresh(
        &mut self,
        deadlines: &mut Deadlines,
        effects: &mut Vec<Effect>,
        now_ns: i64,
    ) {
        for host in self.listed.clone() {
            if self.refreshes_all || self.answer(&host).is_empty() {
                self.look_up(&host, effects, now_ns);
            }
        }
        self.schedule_refresh(true, deadlines, now_ns);
    }

    fn schedule_refresh(&mut self, of_all: bool, deadlines: &mut Deadlines, now_ns: i64) {
        self.refreshes_all = of_all;
        let delay_ms = if of_all {
            CLIENT_REFRESH_MS
        } else {
            CLIENT_REFRESH_FIRST_MS
        };
        let due_ns = now_ns + i64::from(delay_ms) * NS_PER_MS;
        deadlines.set(&mut self.alarm, Owner::Names, due_ns);
    }
}
