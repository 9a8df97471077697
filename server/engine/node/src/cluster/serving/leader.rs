//! Tells clients which node leads, and stops serving them when this node steps down.

use ring::digest::{SHA256, digest};
use ticketing_table::constants_gen::{FINGERPRINT_BYTES, FINGERPRINT_CONTEXT, ROLE_FOLLOWER};

use super::Serving;
use crate::cluster::leadership::{ALONE, LeaderInfo, Leadership, NOBODY, UNKNOWN_SLOT};
use crate::cluster::membership::cluster_id;
use crate::cluster::turn_queue::TurnQueue;
use crate::dispatcher::{Dispatcher, LastFrame};
use crate::fields::hex;
use crate::frames::{self, Authority};
use crate::logger::{Level, Value};

impl<S> Dispatcher<S, Serving> {
    /// Whether this is a node of a cluster, and names no leader to its clients.
    pub(in crate::cluster) fn is_leaderless(&self) -> bool {
        self.authority.role == NOBODY.role
    }

    /// Notify clients if the leader has changed, and stop serving if this node has stepped down.
    pub(in crate::cluster) fn update_leader(&mut self, leadership: &Leadership, now: u64) {
        let leader = if self.mode.is_standalone {
            ALONE
        } else {
            leadership.leader_at(now)
        };
        let known = LeaderInfo {
            role: self.authority.role,
            slot: self.mode.leader_slot,
            address: &self.authority.leader,
        };
        let has_changed = leader != known;
        let cluster_id = cluster_id(leadership.raft);
        if has_changed || (!self.mode.has_advertised_id && !cluster_id.is_empty()) {
            self.advertise(leader, cluster_id, now);
        }
        let follows = leader.role == ROLE_FOLLOWER;
        self.mode.leaders_version = follows
            .then(|| leadership.leaders_version(&self.mode.replica))
            .flatten();
        if self.mode.leading_term > 0 && !leadership.leads_in(self.mode.leading_term) {
            self.end_term(now);
        }
        if has_changed {
            self.announce_leader();
            self.log_leader(leadership.raft.term, now);
            if leader.slot != UNKNOWN_SLOT {
                self.mode
                    .redirects
                    .relaying
                    .record_leader(leader.slot, leadership.raft.term, now);
            }
        }
    }

    fn log_leader(&mut self, term: u64, now: u64) {
        let current = (self.mode.leader_slot, term);
        let (level, event) = match current {
            (UNKNOWN_SLOT, _) => (Level::Warning, "leader_lost"),
            _ if current == self.mode.last_logged_leader => (Level::Info, "leader_heard"),
            _ => {
                self.mode.last_logged_leader = current;
                (Level::Info, "leader_changed")
            }
        };
        let (slot, term) = self.mode.last_logged_leader;
        self.log.limited(now, level, event, "", || {
            vec![("slot", Value::plain(slot)), ("term", Value::plain(term))]
        });
    }

    /// Set what new clients are told about the leader and the cluster.
    fn advertise(&mut self, leader: LeaderInfo, cluster_id: &[u8], now: u64) {
        let mut fingerprint = [0; FINGERPRINT_BYTES];
        if !self.mode.is_standalone && !cluster_id.is_empty() {
            fingerprint.copy_from_slice(
                digest(&SHA256, &[FINGERPRINT_CONTEXT, cluster_id].concat()).as_ref(),
            );
            if fingerprint != self.authority.fingerprint {
                self.log.limited(now, Level::Info, "in_cluster", "", || {
                    vec![("fingerprint", Value::text(&hex(&fingerprint)))]
                });
            }
        }
        self.mode.redirects.forget_visits();
        self.mode.leader_slot = leader.slot;
        self.mode.has_advertised_id = !cluster_id.is_empty();
        self.authority = Authority {
            role: leader.role,
            fingerprint,
            leader: leader.address.into(),
            ..self.authority
        };
    }

    /// Name the leader to the clients that aren't served and haven't been told yet.
    fn announce_leader(&mut self) {
        let leader_slot = self.mode.leader_slot;
        let frame = frames::leader(&self.authority.leader);
        for handle in self.client_handles() {
            let served = &mut self.connections[handle].served;
            if !served.serves && ![NOBODY.slot, served.reported_leader].contains(&leader_slot) {
                served.reported_leader = leader_slot;
                self.send(handle, &frame);
            }
        }
    }

    /// Stop serving clients after losing leadership, and close the connections that were served.
    /// Their queued requests are dropped.
    fn end_term(&mut self, now: u64) {
        self.end_minute(now);
        self.mode.leading_term = 0;
        self.mode.queue = TurnQueue::new(self.mode.queue.work_max);
        let frame = frames::leader(&self.authority.leader);
        let welcomed = self
            .connections
            .iter()
            .filter(|(_, connection)| connection.identity.is_some());
        for handle in welcomed.map(|(handle, _)| handle).collect::<Vec<_>>() {
            let connection = &mut self.connections[handle];
            connection.served.reported_leader = self.mode.leader_slot;
            if connection.served.serves {
                connection.served.serves = false;
                self.end(
                    handle,
                    "leader_changed",
                    LastFrame::Bytes(frame.clone()),
                    now,
                );
            } else if !connection.is_closing() {
                self.send(handle, &frame);
            }
        }
    }
}
