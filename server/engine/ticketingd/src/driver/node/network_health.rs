//! Logs trouble with connected peers: delay, undelivered entries, clocks and replicas that differ.

use std::collections::BTreeMap;

use ticketing_node::SECOND;
use ticketing_node::cluster::comparisons::Comparisons;
use ticketing_node::cluster::status::leader_slot;
use ticketing_node::logger::{Fields, Level, Logger, Value};
use ticketing_node::raft::core::Raft;
use ticketing_node::raft::step_down::Cause;
use ticketing_node::raft::timing::Timing;
use ticketing_table::table::MS;

use super::peers::Peers;
use crate::settings::values::show_duration;

/// A peer's wall clock is reported if it differs more than this from this node's.
const SKEW_MS: u64 = 10_000;
/// The difference must last, because a node that was suspended reads old times from its peers.
const SKEW_CHECKS: u64 = 3;
/// A round trip is reported from this length on.
const SLOW_PEER_NS: u64 = 150 * MS;
/// How often a lasting problem is logged again.
const REPEAT_NS: u64 = 60 * SECOND;
const MTU: &str =
    "small packets pass and large ones don't, so check the MTU of the nodes' networks and tunnels";
const DIFFER: &str = "\
    this node and that peer disagree about who holds which key, so the cluster may grant keys \
    that are still held. Unless all leases from earlier leaders have ended, recover the cluster \
    with --restart-grace and --tokens-above; see 'Replicas differ' in the troubleshooting guide";

/// Return the longest round trip to a quorum with which the leader lease is renewed before it ends,
/// without a timeout extension.
fn round_trip_max_ns(timing: &Timing) -> u64 {
    timing.leader_lease_ns - timing.heartbeat_ns
}

fn limit(timing: &Timing) -> String {
    format!(
        "for a leader to grant anything, it must stay below {} ms, or {} ms if all links are \
         slow; put a majority of the nodes closer together",
        round_trip_max_ns(timing) / MS,
        (round_trip_max_ns(timing) + timing.extra_max_ns) / MS
    )
}

/// Return a reason if the distance between the nodes stops grants.
pub fn too_far(peers: &Peers, raft: &Raft) -> Option<String> {
    let timing = &raft.timing;
    let who = match leader_slot(raft) {
        None if peers.to_majority_ns(peers.slot())
            > round_trip_max_ns(timing) + timing.extra_max_ns =>
        {
            "this node"
        }
        Some(slot)
            if !raft.is_leader()
                && peers.to_majority_ns(slot) >= timing.leader_lease_ns + raft.timer.extra_ns =>
        {
            "the leader"
        }
        _ => return None,
    };
    Some(format!(
        "the round trip between {who} and a majority is too long: {}",
        limit(timing)
    ))
}

#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Trouble {
    Slow,
    /// A peer that becomes too slow for a leader is reported at once, even if it was slow before.
    TooSlow,
    CutOff,
    Differs,
}

/// What one check has found.
pub struct Findings {
    /// By slot, how many milliseconds the peer's wall clock is ahead.
    clocks: Vec<(u8, i64)>,
    /// By slot.
    round_trips_ns: Vec<(u8, u64)>,
    /// The slots of the followers that answer heartbeats, but receive no entries.
    cut_off: Vec<u8>,
    /// By slot, how many comparisons so far have found the peer's replica to differ.
    differences: BTreeMap<u8, u64>,
    /// When this node last stepped down because it couldn't serve as the leader, and why.
    step_down: Option<(u64, Cause)>,
    timing: Timing,
    /// The timeout extension: the time by which slow links lengthen the election timeout and the
    /// leader lease.
    extra_ns: u64,
}

impl Findings {
    pub fn of(peers: &Peers, raft: &Raft, comparisons: &Comparisons) -> Self {
        Findings {
            clocks: peers.clocks(),
            round_trips_ns: peers.round_trips_ns(),
            cut_off: raft
                .cut_off()
                .into_iter()
                .filter_map(|node| raft.configuration().slot_of(node))
                .collect(),
            differences: comparisons.different.clone(),
            step_down: raft.campaign_backoff.last,
            timing: raft.timing,
            extra_ns: raft.timer.extra_ns,
        }
    }
}

#[derive(Default)]
pub struct NetworkHealth {
    /// For each slot, how many checks in a row have found its clock to be far off.
    skewed: BTreeMap<u8, u64>,
    /// When each problem was last logged for each slot.
    warned_ns: BTreeMap<(Trouble, u8), u64>,
    logged_step_down: Option<(u64, Cause)>,
    /// `Findings::differences` at the last check.
    differences: BTreeMap<u8, u64>,
}

impl NetworkHealth {
    /// Log what is wrong, and repeat it once a minute. Call this about once a second.
    pub fn check(&mut self, found: Findings, log: &Logger, now: u64) {
        let warn = |event, text: String, fields: Fields| {
            log.limited(now, Level::Warning, event, &text, || fields)
        };
        self.check_replicas(found.differences, log, now);
        let far = found
            .clocks
            .into_iter()
            .filter(|(_, ahead_ms)| ahead_ms.unsigned_abs() > SKEW_MS);
        let before = std::mem::take(&mut self.skewed);
        for (slot, ahead_ms) in far {
            let checks = before.get(&slot).unwrap_or(&0) + 1;
            self.skewed.insert(slot, checks);
            if checks == SKEW_CHECKS {
                let ahead_s = (ahead_ms as f64 / 1e3).round_ties_even() as i64;
                let text = format!(
                    "the clock of slot {slot} is {} {} this node's. A leader with a fast clock \
                     raises all later tokens, so a restore or recovery then needs --tokens-above; \
                     synchronise the clocks",
                    show_duration(ahead_s.unsigned_abs() * 1_000),
                    if ahead_s > 0 { "ahead of" } else { "behind" }
                );
                warn(
                    "clock_skew",
                    text,
                    vec![
                        ("slot", Value::plain(slot)),
                        ("ahead_s", Value::plain(ahead_s)),
                    ],
                );
            }
        }
        for (slot, delay_ns) in found.round_trips_ns {
            let trouble = if delay_ns > round_trip_max_ns(&found.timing) + found.extra_ns {
                Trouble::TooSlow
            } else {
                Trouble::Slow
            };
            if delay_ns >= SLOW_PEER_NS && self.claim_warning(trouble, slot, now) {
                let ms = delay_ns / MS;
                let text = format!(
                    "the round trip to slot {slot} takes {ms} ms; {}",
                    limit(&found.timing)
                );
                warn(
                    "peer_slow",
                    text,
                    vec![
                        ("slot", Value::plain(slot)),
                        ("round_trip_ms", Value::plain(ms)),
                    ],
                );
            }
        }
        for slot in found.cut_off {
            if !self.claim_warning(Trouble::CutOff, slot, now) {
                continue;
            }
            let text =
                format!("slot {slot} answers heartbeats, but receives no log entries; {MTU}");
            warn(
                "entries_not_received",
                text,
                vec![("slot", Value::plain(slot))],
            );
        }
        if self.logged_step_down != found.step_down {
            self.logged_step_down = found.step_down;
            let (event, what) = match found.step_down {
                Some((_, Cause::Undelivered)) => (
                    "entries_not_received",
                    format!(", but received no log entries; {MTU}"),
                ),
                _ => (
                    "peer_slow",
                    " too late; check the round trips to its peers, and its CPU".into(),
                ),
            };
            warn(
                event,
                format!("this leader gave way, because a majority answered its heartbeats{what}"),
                Vec::new(),
            );
        }
    }

    fn check_replicas(&mut self, differences: BTreeMap<u8, u64>, log: &Logger, now: u64) {
        for (slot, count) in differences {
            let has_risen = self.differences.insert(slot, count) != Some(count);
            if has_risen && self.claim_warning(Trouble::Differs, slot, now) {
                log.limited(now, Level::Error, "replicas_differ", DIFFER, || {
                    vec![("slot", Value::plain(slot))]
                });
            }
        }
    }

    /// Return whether a problem should be logged now, and if so, record that it was.
    fn claim_warning(&mut self, trouble: Trouble, slot: u8, now: u64) -> bool {
        let key = (trouble, slot);
        let is_due = self
            .warned_ns
            .get(&key)
            .is_none_or(|&warned_ns| now >= warned_ns + REPEAT_NS);
        if is_due {
            self.warned_ns.insert(key, now);
        }
        is_due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Check once a second for 70 s, and return each line's second and its text from the event's
    /// name on.
    fn logged(change: impl Fn(u64, &mut Findings)) -> Vec<(u64, String)> {
        let (lines, written) = std::sync::mpsc::channel();
        let log = Logger::new(
            move |line| lines.send(line).unwrap(),
            std::time::SystemTime::now,
            false,
            Level::Info,
        );
        let mut health = NetworkHealth::default();
        let mut all = Vec::new();
        for second in 0..70 {
            let mut found = Findings {
                clocks: Vec::new(),
                round_trips_ns: Vec::new(),
                cut_off: Vec::new(),
                differences: BTreeMap::new(),
                step_down: None,
                timing: Timing::default(),
                extra_ns: 0,
            };
            change(second, &mut found);
            health.check(found, &log, second * SECOND);
            for line in written.try_iter() {
                let parts = line.split_once(" warning ").or(line.split_once(" error "));
                all.push((second, parts.unwrap().1.trim_start().into()));
            }
        }
        all
    }

    #[track_caller]
    fn expect(found: &[(u64, String)], starts: &[(u64, &str)]) {
        let agree = found
            .iter()
            .zip(starts)
            .all(|(line, start)| line.0 == start.0 && line.1.starts_with(start.1));
        assert!(agree && found.len() == starts.len(), "{found:#?}");
    }

    #[test]
    fn a_clock_is_reported_once_if_it_stays_far_off() {
        let found = logged(|second, found| {
            found.clocks = vec![
                (0, 10_000),
                (1, -3_600_200),
                (2, if second % 3 == 0 { 0 } else { i64::MIN }),
            ];
        });
        expect(
            &found,
            &[(
                2,
                "clock_skew slot=1 ahead_s=-3600: the clock of slot 1 is 1h behind this node's. A",
            )],
        );
    }

    #[test]
    fn lasting_trouble_is_repeated_once_a_minute_or_if_it_gets_worse() {
        let found = logged(|second, found| {
            found.round_trips_ns = vec![
                (0, 149 * MS),
                (1, if second == 9 { 301 * MS } else { 150 * MS }),
            ];
            found.cut_off = Vec::from_iter((second >= 5).then_some(2));
        });
        let slow = "peer_slow slot=1 round_trip_ms=150: the round trip to slot 1 takes 150 ms; \
                    for a leader to grant anything, it must stay below 300 ms, or 700 ms";
        let cut_off = "entries_not_received slot=2: slot 2 answers heartbeats, but receives no \
                       log entries; small";
        expect(
            &found,
            &[
                (0, slow),
                (5, cut_off),
                (9, "peer_slow slot=1 round_trip_ms=301"),
                (60, slow),
                (65, cut_off),
            ],
        );
    }

    #[test]
    fn a_replica_is_reported_once_a_minute_while_it_differs() {
        let found = logged(|second, found| found.differences = [(1, 1 + second), (2, 1)].into());
        let [lasting, replaced] = ["replicas_differ slot=1", "replicas_differ slot=2"];
        expect(&found, &[(0, lasting), (0, replaced), (60, lasting)]);
    }

    #[test]
    fn stepping_down_is_logged_each_time_with_its_cause() {
        let found = logged(|second, found| {
            found.step_down =
                [None, Some((1, Cause::Undelivered)), Some((2, Cause::Late))][second as usize / 30];
        });
        let text = "this leader gave way, because a majority answered its heartbeats";
        let undelivered = format!("entries_not_received: {text}, but");
        let late = format!("peer_slow: {text} too late");
        expect(&found, &[(30, &undelivered), (60, &late)]);
    }
}
