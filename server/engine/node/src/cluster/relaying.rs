//! Decides for which clients a follower relays, and for how long.
//!
//! A *relay* forwards the connection of a client that can't reach the leader itself. New
//! connections from a *marked* host are relayed, and all others are greeted and redirected.
//!
//! A follower must choose between relaying and greeting before it knows who has connected, so it
//! marks whole hosts. A mark may be a mistake, and a fault may be repaired. Every mark and every
//! relay therefore ends, which makes the clients try the leader again.

use std::collections::BTreeMap;

use ticketing_table::table::MS;

use crate::SECOND;

/// How long after a failover a follower marks no new host. The new leader is busy with handshakes,
/// so some clients time out there. Relays would add to that.
const SETTLING_NS: u64 = 5 * SECOND;
/// How long a relay lasts under a host's first mark, under its second, and under later ones.
const LIFETIMES_NS: [u64; 3] = [15 * SECOND, 60 * SECOND, 300 * SECOND];
/// A mark lasts as long as its relays, up to this time, so it has ended before any of them does.
const MARK_NS_MAX: u64 = 60 * SECOND;
/// How long a host is remembered after its last mark or relay.
const MEMORY_NS: u64 = 60 * SECOND;
/// A host still counts as cut off for this long after its relays and its mark have ended.
const RETURN_NS: u64 = 8 * SECOND;
/// The most hosts that are remembered, plus one for each relay.
const IDLE_HOSTS_MAX: u64 = 4096;
/// The rate limit for dialling the leader: one dial in this time, after a burst of `DIAL_BURST`.
const DIAL_GAP_NS: u64 = MS;
const DIAL_BURST: u64 = 256;
/// The most relays that wait for the leader's greeting. If the leader is slow or far away, a longer
/// queue would time out, and that pauses all dials.
const OPENING_MAX: usize = 64;
/// How long no relay begins after a dial has failed.
const FAILURE_PAUSE_NS: u64 = 500 * MS;
/// One to the client, and one to the leader.
pub const SOCKETS_PER_RELAY: u64 = 2;
/// Relays may use two thirds of the connection limit. The rest is for redirecting other clients.
const CONNECTIONS_PER_RELAY: u64 = 3;

#[derive(Default)]
struct Host {
    /// How often the host has been marked under the current leader.
    marks: usize,
    /// New connections are relayed until this time.
    marked_until_ns: u64,
    /// The client that caused the last mark.
    marked_by: u64,
    /// The host's relays that are open or being opened.
    relays: usize,
    /// Until this time, `cut_off` counts the host even without a relay. See `RETURN_NS`.
    returns_until_ns: u64,
    /// From this time on, the host may be forgotten if it has no relay.
    known_until_ns: u64,
}

impl Host {
    fn lifetime_ns(&self) -> u64 {
        LIFETIMES_NS[self.marks.min(LIFETIMES_NS.len()) - 1]
    }
}

/// Return a TCP client's address without its port.
pub fn host_of(address: &str) -> &str {
    address.rsplit_once(':').map_or("", |(host, _)| host)
}

/// A follower's marks, and the number of its relays. The driver owns the sockets.
#[derive(Default)]
pub struct Relaying {
    /// The relays that are open or being opened.
    pub relays: u64,
    /// The slot and term of the latest leader. If it changes, the driver closes all relays.
    pub leader: Option<(u8, u64)>,
    /// The hosts that have been marked, by IP address.
    hosts: BTreeMap<String, Host>,
    /// No new host is marked before this time. See `SETTLING_NS`.
    settled_ns: u64,
    /// When forgotten hosts were last removed.
    pruned_ns: u64,
    /// When the dials so far would have ended, if each took `DIAL_GAP_NS`.
    dials_paid_ns: u64,
}

impl Relaying {
    /// Record who leads. Another leader may be within everybody's reach, so it ends all marks.
    pub(super) fn record_leader(&mut self, slot: u8, term: u64, now: u64) {
        let previous = self.leader.replace((slot, term));
        if previous.is_some_and(|old| old != (slot, term)) {
            self.settled_ns = now + SETTLING_NS;
            self.dials_paid_ns = 0;
            for host in self.hosts.values_mut() {
                host.marks = 0;
                host.marked_until_ns = 0;
            }
        }
    }

    /// Return whether this client caused its host's last mark. Its next visit renews it.
    pub(super) fn was_stuck(&self, name: &str, client: u64, now: u64) -> bool {
        self.hosts.get(name).is_some_and(|host| {
            host.marks > 0 && host.marked_by == client && now < host.known_until_ns
        })
    }

    /// Record that a client on this host can't reach the leader. Return true if this begins a new
    /// mark after an earlier one, which rules out a mistake.
    pub(super) fn mark(&mut self, name: &str, client: u64, now: u64) -> bool {
        if now >= self.pruned_ns + SECOND {
            self.pruned_ns = now;
            self.hosts
                .retain(|_, host| host.relays > 0 || now < host.known_until_ns);
        }
        let takes_new =
            now >= self.settled_ns && (self.hosts.len() as u64) < IDLE_HOSTS_MAX + self.relays;
        if !takes_new && !self.hosts.contains_key(name) {
            return false;
        }
        let host = self.hosts.entry(name.into()).or_default();
        if now < host.marked_until_ns {
            return false;
        }
        host.marks += 1;
        host.marked_by = client;
        host.marked_until_ns = now + host.lifetime_ns().min(MARK_NS_MAX);
        host.known_until_ns = host.marked_until_ns + MEMORY_NS;
        host.marks > 1
    }

    /// Return how long to relay a new connection, or None to greet it. Unless the result is None,
    /// `end` must follow. `clients` is the number of this node's own clients, and `limit` is
    /// `--max-connections`. `opening` is the number of relays that wait for the leader's greeting.
    pub fn begin(
        &mut self,
        name: &str,
        clients: u64,
        limit: u64,
        now: u64,
        opening: usize,
    ) -> Option<u64> {
        let host = self
            .hosts
            .get_mut(name)
            .filter(|host| now < host.marked_until_ns)?;
        let relays = self.relays + 1;
        if CONNECTIONS_PER_RELAY * relays > limit
            || clients + SOCKETS_PER_RELAY * relays > limit
            || opening >= OPENING_MAX
            || self.dials_paid_ns >= now + DIAL_BURST * DIAL_GAP_NS
        {
            return None;
        }
        self.relays = relays;
        self.dials_paid_ns = self.dials_paid_ns.max(now) + DIAL_GAP_NS;
        host.relays += 1;
        Some(host.lifetime_ns())
    }

    /// Pause dialling, because the leader is busy, far away, or has refused.
    pub fn dial_failed(&mut self, now: u64) {
        self.dials_paid_ns = now + FAILURE_PAUSE_NS + DIAL_BURST * DIAL_GAP_NS;
    }

    /// Record that a relay has ended, or couldn't be opened.
    pub fn end(&mut self, name: &str, now: u64) {
        let host = self
            .hosts
            .get_mut(name)
            .expect("a host with a relay is remembered");
        self.relays -= 1;
        host.relays -= 1;
        host.returns_until_ns = now.max(host.marked_until_ns) + RETURN_NS;
        host.known_until_ns = host.known_until_ns.max(now + MEMORY_NS);
    }

    /// Return the number of relayed clients whose hosts have been marked more than once.
    pub(super) fn cut_off(&self, now: u64) -> usize {
        let certain = self.hosts.values().filter(|host| host.marks > 1);
        certain
            .map(|host| host.relays.max((now < host.returns_until_ns).into()))
            .sum()
    }
}

#[cfg(test)]
mod tests {
    use super::super::redirects::Redirects;
    use super::*;

    const LIMIT: u64 = 10_000;

    fn is_marked_after(times_ms: impl IntoIterator<Item = u64>) -> bool {
        let mut redirects = Redirects::default();
        let mut now = 0;
        for time_ms in times_ms {
            now = time_ms * MS;
            redirects.add(7, 2, now, "a");
        }
        redirects.relaying.begin("a", 0, LIMIT, now, 0).is_some()
    }

    #[test]
    fn only_a_client_that_is_stuck_marks_its_host() {
        assert!(is_marked_after([0, 1000, 2000]) && is_marked_after((0..14).map(|n| 50 * n)));
        assert!(
            !is_marked_after([0, 3000, 3050, 3100]) && !is_marked_after((0..13).map(|n| 50 * n))
        );
        assert!(!is_marked_after([0, 9000, 18_000]));
    }

    #[test]
    fn one_visit_of_the_same_client_renews_a_mark() {
        assert!(
            is_marked_after([0, 1000, 2000, 20_000]) && !is_marked_after([0, 1000, 2000, 77_000])
        );
        let mut rules = Relaying::default();
        rules.record_leader(0, 1, 0);
        rules.mark("a", 7, 0);
        assert!(!rules.was_stuck("a", 8, 0));
        rules.record_leader(1, 2, 0);
        assert!(!rules.was_stuck("a", 7, 0));
    }

    #[test]
    fn relays_last_longer_with_each_mark_and_count_from_the_second() {
        let mut rules = Relaying::default();
        let mut now = 0;
        for (number, lifetime_s) in [15, 60, 300, 300].into_iter().enumerate() {
            assert_eq!(rules.mark("a", 7, now), number > 0);
            assert_eq!(
                rules.begin("a", 0, LIMIT, now, 0),
                Some(lifetime_s * SECOND)
            );
            now += lifetime_s * SECOND;
            rules.end("a", now);
            assert_eq!(
                (rules.begin("a", 0, LIMIT, now, 0), rules.cut_off(now)),
                (None, usize::from(number > 0))
            );
        }
        assert_eq!(rules.cut_off(now + RETURN_NS), 0);
        assert!(!rules.mark("a", 7, now + MEMORY_NS));
    }

    #[test]
    fn after_a_failover_only_known_hosts_are_marked_at_once() {
        let mut rules = Relaying::default();
        let relays = |rules: &mut Relaying, now| {
            ["a", "b"].map(|host| rules.begin(host, 0, LIMIT, now, 0).is_some())
        };
        rules.record_leader(0, 1, 0);
        rules.mark("a", 7, 0);
        rules.record_leader(0, 1, 0);
        assert_eq!(relays(&mut rules, 0), [true, false]);
        rules.record_leader(1, 2, 0);
        assert_eq!(relays(&mut rules, 0), [false, false]);
        for (now, expected) in [
            (SETTLING_NS - 1, [true, false]),
            (SETTLING_NS, [true, true]),
        ] {
            assert!(!rules.mark("a", 7, now) && !rules.mark("b", 7, now));
            assert_eq!(relays(&mut rules, now), expected);
        }
    }

    #[test]
    fn relays_and_dials_are_limited() {
        let opened = |clients, limit, failed: bool, now| {
            let mut rules = Relaying::default();
            rules.mark("a", 7, 0);
            failed.then(|| rules.dial_failed(0));
            std::iter::from_fn(|| rules.begin("a", clients, limit, now, 0)).count()
        };
        assert_eq!(
            [
                opened(0, 30, false, 0),
                opened(24, 30, false, 0),
                opened(0, LIMIT, false, 0)
            ],
            [10, 3, 256]
        );
        assert_eq!(
            [
                opened(0, LIMIT, true, 500 * MS),
                opened(0, LIMIT, true, 600 * MS)
            ],
            [0, 100]
        );
    }

    #[test]
    fn the_last_of_a_crowd_is_relayed_unless_many_wait_for_the_leader() {
        let mut redirects = Redirects::default();
        (0..4000).for_each(|client| _ = redirects.add(client, 2, 0, ""));
        (1..3).for_each(|second| _ = redirects.add(3999, 2, second * SECOND, "a"));
        let lifetimes =
            [64, 63].map(|opening| redirects.relaying.begin("a", 0, LIMIT, 2 * SECOND, opening));
        assert_eq!(lifetimes, [None, Some(15 * SECOND)]);
    }
}
