//! A node of a cluster, or a standalone durable server.
//!
//! In each turn, the driver supplies the input and the time, and then calls `end_turn` and `apply`; see
//! `effects::Interpreter::run_turn`. The Raft core manages the log, `replica` applies it to the lock table,
//! and `serving` handles clients.

mod disk;

use std::collections::{BTreeMap, BTreeSet};
use std::mem::take;

use ticketing_table::deadlines::NEVER;

use super::backlog::Backlog;
use super::callers::Callers;
use super::entries::{Noop, TURN_WORK_MAX};
use super::leadership::Leadership;
use super::membership::{cluster_id, Founded, Membership};
use super::proposals::{widened, Proposals};
use super::readiness::Readiness;
use super::replica::Replica;
use super::serving::Serving;
use super::snapshot_file;
use super::snapshots::Snapshots;
use super::successor::{must_stop, Successor};
use super::values::{File, NodeEffects, NodeSettings, Outgoing, Stop};
use super::versions::Versions;
use crate::dispatcher::{Dispatcher, Limits, Secret};
use crate::fields::hex;
use crate::log::{Fields, Level, Log, Value};
use crate::peers::messages::{CardExtras, Found, PeerHello};
use crate::raft::core::{Raft, FOUNDING_TERM};
use crate::raft::messages::{Body, Entry, Message, Snapshot, COPIED_TERM, NOOP};
use crate::raft::state::Restored;
use crate::storage::directory::rejoin;
use crate::storage::stop_files::StopFile;
use crate::Entropy;

const TOKENS_PER_MS: u64 = 1 << 20;
const UPGRADE_PENDING: &str = "the table version can't rise until every node is upgraded and connected";
const RISEN: &str = "the table version has risen; older releases can't join or open this data any more";
const FOUNDED: &str = "all nodes were empty, so they have founded a new cluster, which knows no older tickets";
const TWO: &str = "a node of another cluster answers at a peer's address, and neither cluster gives way, so both may \
    grant the same keys; stop all nodes of one of them";
const SNAPSHOT_REJECTED: &str = "the snapshot from this peer was rejected";
const TOO_OLD: &str = "the table version has risen, and this peer doesn't support it";

/// What is in a snapshot file, or why it can't be used.
pub type ReadSnapshot = Result<(Snapshot, Replica), String>;

/// What a node gets from its process.
pub struct Surroundings {
    pub limits: Limits,
    pub secrets: Vec<Secret>,
    pub log: Log,
    /// Random numbers for election timeouts, and for the id of a new cluster.
    pub jitter: Entropy,
    pub ids: Entropy,
    /// Returns the Unix time, which is only used to choose tokens above those of a previous cluster.
    pub wall_ms: Box<dyn Fn() -> u64>,
}

/// One node. Its clock must keep running while the machine is suspended. `S` is what the driver keeps for
/// each client's connection.
pub struct ClusterNode<S> {
    pub settings: NodeSettings,
    /// The driver passes it everything about clients, except that their bytes go through `feed`.
    pub serving: Dispatcher<S, Serving>,
    raft: Raft,
    members: Membership,
    readiness: Readiness,
    successor: Successor,
    versions: Versions,
    callers: Callers,
    proposals: Proposals,
    backlog: Backlog,
    snapshots: Snapshots,
    /// How much of the log's limit was used at the last look.
    eighths: u64,
    /// Whether the driver can't let the log grow.
    has_shortage: bool,
    wall_ms: Box<dyn Fn() -> u64>,
    /// The term in which this node led at the end of the last turn, or 0.
    leading_term: u64,
    /// The latest snapshot file from the leader, until it is handed to the driver.
    file_to_install: Option<File>,
    /// The peers that sent a snapshot while this node's disk was full.
    refused_while_full: BTreeSet<u64>,
    disconnect: BTreeMap<u64, &'static str>,
    /// Set if this node must stop. Nothing more is applied.
    stop: Option<Stop>,
    /// The log's last term when the peers' versions were checked, or 0 if one has connected since.
    peers_checked_in: u64,
}

impl<S> ClusterNode<S> {
    /// Start from the state on disk. An error says why the snapshot or the log can't be used.
    pub fn new(
        settings: NodeSettings,
        mut restored: Restored,
        snapshot: Option<&[u8]>,
        surroundings: Surroundings,
        now: u64,
    ) -> Result<Self, String> {
        let Surroundings { limits, secrets, log, jitter, ids, wall_ms } = surroundings;
        let replica = snapshot_file::restore(restored.snapshot.as_ref(), snapshot)?;
        if settings.is_durable_alone && restored.snapshot.is_none() && restored.entries.is_empty() {
            // A power loss in the first write may keep the vote, which would prevent the founding.
            restored = Restored::default();
        }
        let windows = widened(settings.windows);
        let raft = Raft::new(settings.node_id, restored, jitter, now, settings.timing, windows)?;
        replica.check_start(&raft)?;
        let mut node = ClusterNode {
            members: Membership::new(settings.clone(), &raft, ids),
            readiness: Readiness::default(),
            successor: Successor::new(settings.succession.clone(), &replica.table),
            versions: Versions::default(),
            callers: Callers::default(),
            proposals: Proposals::default(),
            backlog: Backlog::new(raft.log.last_index()),
            snapshots: Snapshots::new(&settings, snapshot.map_or(0, <[u8]>::len), raft.log.last_index()),
            serving: Dispatcher::of_node(&settings, replica, limits, secrets, log),
            settings,
            raft,
            wall_ms,
            eighths: 0,
            has_shortage: false,
            leading_term: 0,
            file_to_install: None,
            refused_while_full: BTreeSet::new(),
            disconnect: BTreeMap::new(),
            stop: None,
            peers_checked_in: 0,
        };
        node.members.found_alone(&mut node.raft, now);
        node.see_founding();
        node.successor.update(&node.raft, &node.serving.mode.replica);
        node.update_leader(now);
        Ok(node)
    }

    // Called by the driver

    /// Handle a client's bytes.
    pub fn feed(&mut self, handle: u32, data: &[u8], now: u64) {
        if self.serving.connections[handle].is_in_handshake() {
            // The welcome must not name a leader that this node is no longer sure of.
            self.update_leader(now);
        }
        self.serving.feed(handle, data, now);
    }

    /// Handle a message from an authenticated peer in the same cluster.
    pub fn step(&mut self, message: &Message, now: u64) {
        self.raft.step(message, now);
        if self.raft.is_reverted && matches!(message.body, Body::Reverted) && message.term == COPIED_TERM {
            self.stop = Some(StopFile::Copied.into());
        }
    }

    /// Record that part of a peer's entries or snapshot has arrived. This needs no turn.
    pub fn receiving(&mut self, node_id: u64) {
        self.raft.receiving(node_id);
    }

    /// Return whether this node needs an offered snapshot, and has disk space for it.
    pub fn needs_snapshot(&self, message: &Message) -> bool {
        !self.raft.is_full && matches!(&message.body, Body::InstallSnapshot(it) if it.snapshot.index > self.raft.commit)
    }

    /// Handle an `InstallSnapshot` whose file has been fully received.
    pub fn step_snapshot(&mut self, message: &Message, file: File, now: u64) {
        self.step_read_snapshot(message, file, None, now);
    }

    /// Like `step_snapshot`. `read` is the result of `snapshot_file::read`, if another thread has called that.
    pub fn step_read_snapshot(&mut self, message: &Message, file: File, read: Option<ReadSnapshot>, now: u64) {
        let Body::InstallSnapshot(offer) = &message.body else { return };
        if self.raft.is_full {
            self.refused_while_full.insert(message.sender);
        }
        if !self.needs_snapshot(message) {
            if message.term != FOUNDING_TERM {
                self.raft.step(message, now);
            }
            return;
        }
        let replica = match read_offered(&offer.snapshot, read.unwrap_or_else(|| snapshot_file::read(&file))) {
            Ok(replica) => replica,
            Err(problem) => {
                self.event(Level::Warning, "snapshot_refused", &problem, Vec::new());
                self.disconnect.insert(message.sender, SNAPSHOT_REJECTED);
                return;
            }
        };
        if message.term == FOUNDING_TERM {
            self.members.found_with(&mut self.raft, &offer.snapshot, file, now);
            return self.see_founding();
        }
        let applied = self.raft.applied;
        self.raft.step(message, now);
        if self.raft.applied != applied {
            self.install(replica, file);
        }
    }

    /// Handle a message that contains the cluster's first entry.
    pub fn found(&mut self, message: Found, now: u64) {
        self.members.found(&mut self.raft, message, now);
        self.see_founding();
    }

    /// Record that a peer has connected, or has updated its hello.
    pub fn peer_up(&mut self, hello: &PeerHello, now: u64) {
        self.members.up(&mut self.raft, hello, now);
        self.peers_checked_in = 0;
        if let Some(extras) = &hello.extras {
            self.successor.learn(&extras.succession, &self.members.met);
        }
    }

    /// Handle a peer that has the cluster secret, but belongs to another cluster.
    pub fn met_other_cluster(&mut self, hello: &PeerHello) {
        let own = self.hello();
        if let Some(stop) = must_stop(&own, hello) {
            self.stop.get_or_insert(stop);
        } else if must_stop(hello, &own).is_none() {
            let fields = vec![("slot", Value::plain(hello.slot)), ("cluster", Value::text(&hex(&hello.cluster_id)))];
            self.event(Level::Error, "two_clusters", TWO, fields);
        }
    }

    pub fn peer_down(&mut self, node_id: u64) {
        self.members.down(&mut self.raft, node_id);
    }

    /// Start transferring leadership, by default to the most up-to-date voter. Return whether it started.
    pub fn transfer(&mut self, slot: Option<u8>, now: u64) -> bool {
        let target = slot.map(|slot| self.raft.configuration().holder(slot));
        target != Some(None) && self.raft.transfer(now, target.flatten()).is_some()
    }

    // State

    pub fn raft(&self) -> &Raft {
        &self.raft
    }

    pub fn members(&self) -> &Membership {
        &self.members
    }

    pub fn replica(&self) -> &Replica {
        &self.serving.mode.replica
    }

    /// Return why the node doesn't yet count towards a majority.
    pub fn why_not_ready(&self) -> Option<String> {
        self.readiness.why_not(&self.raft)
    }

    pub fn is_making_snapshot(&self) -> bool {
        self.snapshots.is_under_way()
    }

    /// The table version of the log, and the highest one that this node supports.
    pub fn table_versions(&self) -> (u8, u8) {
        (self.versions.of_log(&self.raft, self.replica()), self.settings.table_version)
    }

    /// The number of queued requests, plus the number of proposed entries not yet applied.
    pub fn pending(&self) -> usize {
        self.serving.mode.queue.requests + self.proposals.count()
    }

    /// Return the time by which this node's leases end. It runs only on the leader.
    pub fn cluster_time(&self, now: u64) -> u64 {
        if self.raft.is_leader() {
            self.raft.cluster_time(now)
        } else {
            self.replica().stamp
        }
    }

    /// Return what this node tells a peer about itself.
    pub fn hello(&self) -> PeerHello {
        let NodeSettings { node_id, slot, restart_grace_ms, .. } = self.settings;
        let (succession, is_alone) = (self.successor.succession.clone(), Some(self.raft.is_alone()));
        PeerHello {
            node_id,
            slot,
            cluster_id: cluster_id(&self.raft).into(),
            is_empty: self.raft.is_empty(),
            client_address: self.settings.addresses[usize::from(slot)].clone(),
            versions: self.table_versions(),
            extras: Some(CardExtras { restart_grace_ms, succession, is_alone }),
        }
    }

    // Turns

    /// Handle the turn's input and timers, and return what to save and send. `apply` must follow.
    pub fn end_turn(&mut self, now: u64) -> NodeEffects {
        // This waits for the next turn, so that whoever follows the log can still read what was applied.
        self.raft.evict(self.replica().index, self.settings.policy.cached_bytes);
        self.raft.set_leaving(self.serving.is_draining && !self.settings.is_durable_alone);
        self.see_room(now);
        self.raft.tick(now);
        self.serving.run_timers(now);
        self.update_leader(now);
        let term = if self.raft.is_leader() { self.raft.term } else { 0 };
        if std::mem::replace(&mut self.leading_term, term) != term {
            self.proposals = Proposals::default();
            if term > 0 {
                self.begin_term(now.max(self.raft.now_ns));
            }
        }
        let mut outgoing = self.members.founding_messages(&mut self.raft, now);
        self.see_founding();
        if term > 0 {
            self.propose(now);
            if self.serving.mode.term_version < self.settings.table_version {
                self.versions.raise_if_possible(&mut self.raft, &self.members, self.serving.mode.term_version, now);
            }
        }
        self.serving.mode.is_handing_over = self.raft.transfer_target().is_some();
        let effects = self.raft.take(now);
        self.backlog.add(effects.committed);
        let is_paused = self.is_paused();
        if let Some(save) = effects.save.as_ref().filter(|save| !save.entries.is_empty()) {
            self.snapshots.room.saved(&save.entries, now);
        }
        outgoing.extend(self.backlog.sendable(effects.now, is_paused).into_iter().map(Outgoing::Raft));
        NodeEffects {
            save: effects.save,
            install: self.file_to_install.take(),
            now: outgoing,
            after_sync: self.backlog.sendable(effects.after_sync, is_paused),
            after: effects.after,
            disconnect: self.take_disconnects(),
            met_cluster: self.members.id_to_store.take(),
            ..NodeEffects::default()
        }
    }

    fn update_leader(&mut self, now: u64) {
        self.serving
            .update_leader(&Leadership { raft: &self.raft, members: &self.members, versions: &self.versions }, now);
    }

    fn take_disconnects(&mut self) -> Vec<(u64, &'static str)> {
        // The table version changes only together with the term of the log's last entry.
        let last_term = self.raft.log.last_term();
        if std::mem::replace(&mut self.peers_checked_in, last_term) != last_term {
            let (version, _) = self.table_versions();
            let old_peers = self.members.hellos.iter().filter(|hello| hello.versions.1 < version);
            self.disconnect.extend(old_peers.map(|hello| (hello.node_id, TOO_OLD)));
        }
        take(&mut self.disconnect).into_iter().collect()
    }

    /// Apply committed entries, whose replies go to `serving`. Return when the next turn is due, or `NEVER`.
    pub fn apply(&mut self, now: u64) -> (u64, NodeEffects) {
        self.apply_backlog(now);
        let replica = &self.serving.mode.replica;
        self.successor.update(&self.raft, replica);
        self.readiness.update(&self.raft, replica.index);
        let effects = NodeEffects {
            make_snapshot: self.snapshots.advance(&mut self.raft, replica, now),
            compacted: self.snapshots.compacted.take(),
            read_entries: self.backlog.take_unread(),
            stop: self.why_stop(),
            succession: self.successor.take_changed(),
            ..NodeEffects::default()
        };
        let timers_ns = self.serving.finish_outputs(now, self.cluster_time(now));
        (self.wake_at(now).min(timers_ns).max(now), effects)
    }

    fn why_stop(&mut self) -> Option<Stop> {
        if self.stop.is_some() {
            self.stop.clone()
        } else if self.raft.is_reverted {
            Some(StopFile::Retired.into())
        } else if self.members.is_removed(&self.raft) {
            Some(String::from("this node was removed from its cluster; it keeps its files").into())
        } else {
            self.snapshots.diverged.clone().map(Stop::from)
        }
    }

    fn wake_at(&self, now: u64) -> u64 {
        let (raft, queue) = (&self.raft, &self.serving.mode.queue);
        let has_to_propose = !self.is_paused() && self.proposals.is_due(raft, &self.callers, queue);
        if has_to_propose || (self.backlog.is_ready() && self.may_apply()) {
            return now;
        }
        // If Raft accepts no entry now, a sync or a message will change that, and cause a turn.
        let tick_ns = if raft.may_propose() { self.tick_at(now) } else { NEVER };
        let raft_ns = raft.wake_ns().unwrap_or(NEVER);
        let pause_ns = if self.is_paused() { self.snapshots.room.until_ns } else { NEVER };
        let retry_ns = if self.snapshots.is_under_way() { NEVER } else { self.snapshots.retry_ns };
        self.proposals.wake_ns(raft, &self.callers, queue).min(tick_ns).min(raft_ns).min(pause_ns).min(retry_ns)
    }

    // The log

    fn begin_term(&mut self, now: u64) {
        let version = self.versions.for_new_term(&self.raft, &self.members, &self.serving.mode.replica);
        if version < self.settings.table_version {
            self.event(Level::Info, "upgrade_pending", UPGRADE_PENDING, vec![("table_version", Value::plain(version))]);
        } else if version > self.table_versions().0 {
            self.event(Level::Info, "table_version", RISEN, vec![("version", Value::plain(version))]);
        }
        (self.serving.mode.leading_term, self.serving.mode.term_version) = (self.leading_term, version);
        let noop = Noop {
            table_version: version,
            failover_grace_ms: self.settings.failover_grace_ms,
            limits: self.serving.limits,
            token_floor: (self.wall_ms)().saturating_mul(TOKENS_PER_MS),
        };
        self.raft.propose(noop.encode(), now, NOOP);
        self.members.elected(&mut self.raft, now);
    }

    /// Propose the queued requests, and an empty entry if one is due.
    fn propose(&mut self, now: u64) {
        if !self.is_paused() {
            let Serving { queue, replica, .. } = &mut self.serving.mode;
            self.proposals.propose(&mut self.raft, &self.callers, queue, &replica.table, now);
        }
        if self.tick_at(now) <= now && self.raft.may_propose() {
            self.proposals.tick(&mut self.raft, now);
        }
    }

    fn tick_at(&self, now: u64) -> u64 {
        // Every entry advances the table's clock. On a slow disk, empty ones would take every free place.
        if self.leading_term == 0 || !self.backlog.is_empty() || self.serving.mode.queue.size > 0 {
            return NEVER;
        }
        self.proposals.tick_at(&self.raft, self.replica().table.wake_at(), now)
    }

    /// Apply committed entries, up to a limit that keeps the node responsive to its peers.
    fn apply_backlog(&mut self, now: u64) {
        let mut work = 0;
        while work < TURN_WORK_MAX && self.stop.is_none() && self.may_apply() {
            let Some(entry) = self.backlog.take() else { break };
            if let Err(problem) = self.apply_entry(&entry, now) {
                self.stop =
                    Some(format!("entry {} of the log can't be applied: {problem}. {}", entry.index, rejoin()).into());
            }
            work += self.replica().table.work + self.replica().table.requests;
        }
    }

    fn may_apply(&self) -> bool {
        // The leader replies to clients as it applies entries, so it must be sure that it still leads.
        !self.raft.is_leader() || self.raft.is_confirmed()
    }

    fn apply_entry(&mut self, entry: &Entry, now: u64) -> Result<(), String> {
        self.snapshots.count(entry);
        let Some(proposed) = self.proposals.take(&self.raft, entry.index) else {
            return self.serving.mode.replica.replay(entry);
        };
        self.serving.apply(entry, &proposed.runs, now)?;
        let (serving, now_ns) = (&self.serving, self.raft.now_ns);
        let answered = &serving.mode.answered;
        if !answered.is_empty() {
            let requests: usize = proposed.runs.iter().map(|run| run.requests).sum();
            let expected = serving.mode.queue.requests + requests.max(answered.len());
            let took_ns = self.raft.cluster_time(now_ns) - entry.stamp;
            let heard_ns = |number| Some(serving.connections[serving.handle_of(number)?].heard_ns);
            self.callers.answered(answered, expected, took_ns, now_ns, heard_ns);
        }
        Ok(())
    }

    /// Begin with the new cluster's state, if this node has just become a member of one.
    fn see_founding(&mut self) {
        let Some(Founded(file)) = self.members.founded.take() else { return };
        if let Some(file) = file {
            self.install(snapshot_file::read(&file).expect("a snapshot that was checked").1, file);
        }
        if !self.settings.is_durable_alone {
            let pause = Value::seconds(self.replica().table.grace_until.unwrap_or(0));
            self.event(Level::Warning, "cluster_founded", FOUNDED, vec![("pause_s", pause)]);
        }
    }

    fn install(&mut self, replica: Replica, file: File) {
        self.successor.count_from(&replica.table);
        self.backlog = Backlog::new(replica.index);
        self.snapshots.installed(file.len());
        (self.serving.mode.replica, self.file_to_install) = (replica, Some(file));
    }

    fn event(&mut self, level: Level, name: &'static str, text: &str, fields: Fields) {
        self.serving.log.limited(self.raft.now_ns, level, name, text, || fields);
    }
}

fn read_offered(announced: &Snapshot, read: ReadSnapshot) -> Result<Replica, String> {
    let (meta, replica) = read?;
    (meta == *announced).then_some(replica).ok_or_else(|| "it is not the snapshot that the leader announced".into())
}
