//! Tells operators why a node isn't ready or is paused, and logs trouble with its disk and its
//! peers. Nothing here changes the node.

use std::collections::BTreeSet;
use std::io;

use ticketing_node::cluster::founding::is_founding_pause;
use ticketing_node::cluster::membership::cluster_id;
use ticketing_node::cluster::no_leader;
use ticketing_node::cluster::node::ClusterNode;
use ticketing_node::cluster::serving::DISK_FULL;
use ticketing_node::cluster::status::leader_slot;
use ticketing_node::dispatcher::Mode;
use ticketing_node::logger::{Fields, Level, Logger, Value};
use ticketing_node::storage::directory::START_EMPTY;
use ticketing_node::storage::store::is_full;
use ticketing_node::{SECOND, explain};
use ticketing_table::table::MS;

use super::network_health::{Findings, NetworkHealth, too_far};
use super::peers::Peers;
use crate::driver::os::socket::Socket;
use crate::settings::permissions::inode_hint;

type Node = ClusterNode<Socket>;

/// If a cluster node isn't ready for this many seconds, it logs the reason.
const NOT_READY_S: u64 = 5;
/// A disk is reported as slow if a write takes this long.
const SLOW_SYNC_NS: u64 = 500 * MS;
/// How long a disk counts as slow after one slow write.
const SLOW_FOR_NS: u64 = 10 * SECOND;
/// The least time between two warnings about a slow disk.
const SLOW_AGAIN_NS: u64 = 60 * SECOND;
/// How long a failed read for a follower counts. The follower connects again sooner, which repeats
/// the read.
const UNSENT_FOR_NS: u64 = 5 * SECOND;

/// The state of a server without a cluster whose log was deleted or moved.
struct Gone {
    /// When the leases of all its tickets have ended, so that a restart without them is safe.
    restart_at_ns: u64,
    is_logged: bool,
}

#[derive(Default)]
pub struct NodeHealth {
    /// The data directory, as it is shown.
    pub path: String,
    /// Why the replay of the log can't go on for now.
    pub replay_shortage: Option<String>,
    /// Why a follower didn't get what it needs, and until when that counts.
    unsent: Option<(String, u64)>,
    /// How long the last slow write took, and until when it counts.
    slow_ns: u64,
    slow_until_ns: u64,
    /// The earliest time for the next warning about a slow disk.
    log_slow_from_ns: u64,
    /// Until this time, writes may have waited for space or descriptors, which doesn't make the
    /// disk slow.
    short_until_ns: u64,
    /// Whether the log got space while the node still refused all requests.
    is_recovery_unlogged: bool,
    /// Whether the latest shortage was of something other than disk space.
    had_other_shortage: bool,
    gone: Option<Gone>,
    log: Logger,
    network: NetworkHealth,
    /// When the cluster is checked next.
    check_at_ns: Option<u64>,
    /// How many checks in a row have found the node not ready, and the reason that was logged last.
    not_ready_checks: u64,
    logged_reason: String,
    /// The node ids of the followers that were reported for losing acknowledged entries.
    logged_reverted: BTreeSet<u64>,
}

/// Return the time for which grants remain paused.
fn grants_held_ns(node: &Node, now: u64) -> u64 {
    node.replica()
        .table
        .pause_end
        .unwrap_or(0)
        .saturating_sub(node.cluster_time(now))
}

/// Return whether grants are paused because of a restore or recovery, and not because of a
/// founding.
pub fn is_restore_pause(node: &Node) -> bool {
    node.replica()
        .table
        .pause_end
        .is_none_or(|until_ns| !is_founding_pause(until_ns))
        || grants_held_ns(node, node.raft().now_ns) == 0
}

impl NodeHealth {
    pub fn new(path: String, log: Logger) -> Self {
        NodeHealth {
            path,
            log,
            ..NodeHealth::default()
        }
    }

    pub fn path_field(&self) -> Fields {
        vec![("path", Value::text(&self.path))]
    }

    /// Return why a write to the data directory has failed.
    pub fn explain(&self, error: &io::Error) -> String {
        explain(error) + inode_hint(self.path.as_ref(), error)
    }

    /// A node is ready if it can serve or redirect clients, and if the cluster can rely on it while
    /// another node is stopped.
    pub fn not_ready(&self, node: &Node, peers: Option<&Peers>, now: u64) -> Option<String> {
        let raft = node.raft();
        if let Some(gone) = &self.gone {
            Some(self.gone_text(gone.restart_at_ns, now))
        } else if let Some(reason) = &self.replay_shortage {
            Some(reason.clone())
        } else if let Some(reason) = peers.and_then(|peers| self.why_no_quorum(peers, now)) {
            Some(reason)
        } else if let Some(reason) = peers.and_then(|peers| too_far(peers, raft)) {
            Some(reason)
        } else if leader_slot(raft).is_none() {
            let why = peers.map(|peers| {
                no_leader::why(
                    peers.slot(),
                    peers.slots(),
                    cluster_id(raft),
                    &peers.up(),
                    peers.secrets_differ(now),
                )
            });
            let why = why.map_or(String::new(), |why| format!(": {why}"));
            let disk = match self.slow_sync_ns(node, now) {
                _ if raft.is_full => format!("; {}", node.serving.mode.full_cause),
                Some(_) => "; this node's disk is slow".into(),
                None => String::new(),
            };
            Some(format!("no leader is known{why}{disk}"))
        } else if raft.is_full || node.serving.mode.only_ends_leases {
            Some(node.serving.mode.full_cause.clone())
        } else if node.raft().saves.waited_ns(now) >= raft.timing.sync_dead_ns {
            Some(format!(
                "the disk has not finished a write in {} s",
                raft.timing.sync_dead_ns as f64 / 1e9
            ))
        } else if !raft.is_leader()
            && let Some(slot) = peers.and_then(|peers| peers.awaited_slot(now))
        {
            Some(format!(
                "the first DNS look-up of the node in slot {slot} is still running"
            ))
        } else {
            node.why_not_ready()
        }
    }

    /// Record that a follower is disconnected, because what it needs can't be read for now.
    pub fn not_sent(&mut self, problem: &str, now: u64) {
        self.unsent = Some((
            format!("a follower can't catch up, because {problem}"),
            now + UNSENT_FOR_NS,
        ));
    }

    /// Return why a follower was disconnected, if there is no majority without it.
    fn why_no_quorum(&self, peers: &Peers, now: u64) -> Option<String> {
        let (reason, until_ns) = self.unsent.as_ref()?;
        (now < *until_ns && peers.up().len() < peers.slots() / 2).then(|| reason.clone())
    }

    /// Warn that the node has started without data, which may be a mistake.
    pub fn log_new_directory(&self, node: &Node) {
        let what = if node.settings.is_durable_alone {
            "this server knows no older tickets"
        } else {
            "this node joins its cluster, or founds a new one if all nodes are empty"
        };
        let text =
            format!("the data directory is new, so {what}; if you expected data, check --data-dir");
        self.log
            .always(Level::Warning, "new_data_dir", &text, self.path_field());
    }

    /// Say how many tickets a single server has brought back. Call it once the log is applied.
    pub fn log_restored(&self, node: &Node) {
        // The first requests may have been applied together with the log.
        let totals = node.serving.mode.totals();
        let ended: u64 = totals.ended.iter().sum();
        let tickets =
            (node.replica().table.tickets.len() as u64 + ended).saturating_sub(totals.grants);
        if node.settings.is_durable_alone && tickets > 0 {
            let text = "the tickets from before this start hold their keys until they are released \
                        or their leases end";
            let fields = [vec![("tickets", Value::plain(tickets))], self.path_field()].concat();
            self.log
                .always(Level::Info, "tickets_restored", text, fields);
        }
    }

    /// Warn if grants are paused.
    pub fn log_pause(&self, node: &Node, now: u64) {
        let left_ns = grants_held_ns(node, now);
        if left_ns > 0 {
            let since = if is_restore_pause(node) {
                "the restore, recovery or log repair"
            } else {
                "the data was created"
            };
            let text = format!(
                "nothing is granted for {:.0} s, because leases from before {since} may still be \
                 running; to wait less, stop all nodes and run `ticketingd admin recover` with a \
                 shorter --restart-grace",
                left_ns as f64 / 1e9
            );
            self.log.always(
                Level::Warning,
                "grants_held",
                &text,
                vec![("left_s", Value::seconds(left_ns))],
            );
        }
    }

    /// Record that the replay of the log waits for a descriptor.
    pub fn replay_waits(&mut self, error: &io::Error, now: u64) {
        let text = format!("the log can't be read: {}", explain(error));
        let is_new = self.replay_shortage.is_none();
        self.replay_shortage = Some(text.clone());
        if is_new {
            let fields = || vec![("resource", Value::text("files"))];
            self.log
                .limited(now, Level::Warning, "limit_reached", &text, fields);
        }
    }

    /// Record that the log is gone. Until `check` knows better, any lease may be running.
    pub fn log_gone(&mut self, node: &Node, now: u64) {
        let longest_ns =
            (node.replica().table.limits.max_lease_ms() * MS).max(grants_held_ns(node, now));
        self.gone.get_or_insert(Gone {
            restart_at_ns: now + longest_ns,
            is_logged: false,
        });
    }

    fn gone_text(&self, restart_at_ns: u64, now: u64) -> String {
        let text = format!(
            "the data directory {} was deleted or moved, so all requests are refused",
            self.path
        );
        match restart_at_ns.saturating_sub(now).div_ceil(SECOND) {
            0 => format!("{text}; all leases have ended, so the server can be restarted now"),
            // The path may now hold an earlier copy of the directory, which no restart grace
            // pauses.
            left_s => format!(
                "{text}; a restart forgets tickets that are still held, so wait {left_s} s until \
                 their leases have ended, and only then restart"
            ),
        }
    }

    /// Return how long a recent or pending write has taken, if it was slow.
    pub fn slow_sync_ns(&self, node: &Node, now: u64) -> Option<u64> {
        let recent_ns = if now < self.slow_until_ns {
            self.slow_ns
        } else {
            0
        };
        let pending_ns = self.due_to_disk(node.raft().saves.waited_ns(now), now);
        let took_ns = recent_ns.max(pending_ns);
        (took_ns >= SLOW_SYNC_NS).then_some(took_ns)
    }

    /// Return the part of a write's duration that came after the last shortage.
    fn due_to_disk(&self, took_ns: u64, now: u64) -> u64 {
        took_ns.min(now.saturating_sub(self.short_until_ns))
    }

    /// Record how long a write took.
    pub fn synced(&mut self, took_ns: u64, now: u64) {
        let took_ns = self.due_to_disk(took_ns, now);
        if took_ns >= SLOW_SYNC_NS {
            self.slow_ns = took_ns;
            self.slow_until_ns = now + SLOW_FOR_NS;
            self.log_slow_disk(
                took_ns,
                &format!("took {:.1} s to sync", took_ns as f64 / 1e9),
                now,
            );
        }
    }

    /// Log that the log can't grow because of an error, or that it can. Return the cause.
    pub fn full(&mut self, node: &Node, shortage: Option<&io::Error>, now: u64) -> String {
        self.short_until_ns = shortage.map_or(now, |_| u64::MAX);
        if let Some(error) = shortage {
            self.had_other_shortage = !is_full(error);
        }
        let mut cause = DISK_FULL.to_owned();
        let mut level = Level::Error;
        let text = match shortage {
            Some(error) if is_full(error) => {
                let hint = inode_hint(self.path.as_ref(), error);
                cause += hint;
                format!("there is no disk space left for the log{hint}")
            }
            Some(error) => {
                cause = format!("no log file can be created ({})", explain(error));
                format!(
                    "no log file can be created in {}: {}",
                    self.path,
                    explain(error)
                )
            }
            None => {
                level = Level::Info;
                if self.had_other_shortage {
                    "the log can grow again"
                } else {
                    "there is disk space for the log again"
                }
                .into()
            }
        };
        self.is_recovery_unlogged = shortage.is_none() && node.serving.mode.only_ends_leases;
        if !self.is_recovery_unlogged {
            self.log.limited(now, level, "disk_full", &text, || {
                vec![("full", Value::plain(shortage.is_some()))]
            });
        }
        cause
    }

    /// Look at the node after a turn.
    pub fn check(&mut self, node: &Node, peers: Option<&Peers>, now: u64) {
        if self.is_recovery_unlogged && !node.serving.mode.only_ends_leases {
            self.full(node, None, now);
        }
        self.check_disk(node, now);
        let due_ns = *self.check_at_ns.get_or_insert(now + SECOND);
        let Some(peers) = peers.filter(|_| now >= due_ns) else {
            return;
        };
        // The checks are counted, so those that a stall has missed must not follow at once.
        self.check_at_ns = Some((due_ns + SECOND).max(now + SECOND / 2));
        self.check_reverted(node, now);
        self.network.check(
            Findings::of(peers, node.raft(), node.comparisons()),
            &self.log,
            now,
        );
        self.check_readiness(node, peers, now);
    }

    /// Log why the node has not been ready for a while, and again whenever the reason changes.
    fn check_readiness(&mut self, node: &Node, peers: &Peers, now: u64) {
        let Some(reason) = self.not_ready(node, Some(peers), now) else {
            self.not_ready_checks = 0;
            self.logged_reason = String::new();
            return;
        };
        self.not_ready_checks += 1;
        if self.not_ready_checks >= NOT_READY_S && reason != self.logged_reason {
            let event = if leader_slot(node.raft()).is_some() {
                "not_ready"
            } else {
                "no_leader"
            };
            self.log
                .limited(now, Level::Warning, event, &reason, Vec::new);
            self.logged_reason = reason;
        }
    }

    /// Log each follower, once, that has lost entries which it had acknowledged.
    fn check_reverted(&mut self, node: &Node, now: u64) {
        let reverted = node
            .raft()
            .peers()
            .iter()
            .filter(|peer| peer.is_reverted)
            .map(|peer| peer.node_id);
        for node_id in reverted {
            let is_new = self.logged_reverted.insert(node_id);
            if !is_new {
                continue;
            }
            let text = format!(
                "node {node_id:016x} has lost log entries that it had confirmed, so it doesn't \
                 count. Stop it; the following is about that node, not this one. {START_EMPTY}"
            );
            let slot = node
                .raft()
                .configuration()
                .slot_of(node_id)
                .map_or(Value::Null, Value::plain);
            self.log
                .limited(now, Level::Error, "peer_reverted", &text, || {
                    vec![("slot", slot)]
                });
        }
    }

    /// Log a write that hangs. If the log is gone, wait until the committed entries are applied,
    /// and then log when a restart is safe.
    fn check_disk(&mut self, node: &Node, now: u64) {
        let raft = node.raft();
        let waited_ns = self.due_to_disk(node.raft().saves.waited_ns(now), now);
        match &mut self.gone {
            None if waited_ns >= raft.timing.sync_hangs_ns => {
                let what = format!(
                    "has not finished a write after {:.1} s",
                    waited_ns as f64 / 1e9
                );
                self.log_slow_disk(waited_ns, &what, now);
            }
            Some(gone) if !gone.is_logged && node.replica().index >= raft.commit => {
                let table = &node.replica().table;
                if node.replica().index >= raft.stable_index() {
                    let ends = table
                        .tickets
                        .iter()
                        .map(|(ticket, _)| table.lease_end(ticket));
                    let end_ns = ends.chain(table.pause_end).max().unwrap_or(0);
                    gone.restart_at_ns = now + end_ns.saturating_sub(raft.cluster_time(now));
                }
                gone.is_logged = true;
                let restart_at_ns = gone.restart_at_ns;
                self.log.always(
                    Level::Error,
                    "data_dir_gone",
                    &self.gone_text(restart_at_ns, now),
                    self.path_field(),
                );
            }
            _ => {}
        }
    }

    fn log_slow_disk(&mut self, took_ns: u64, what: &str, now: u64) {
        if now >= self.log_slow_from_ns {
            self.log_slow_from_ns = now + SLOW_AGAIN_NS;
            let text = format!(
                "the disk of {} {what}; give --data-dir a faster or dedicated disk",
                self.path
            );
            self.log.always(
                Level::Warning,
                "slow_disk",
                &text,
                vec![("sync_s", Value::seconds(took_ns))],
            );
        }
    }
}
