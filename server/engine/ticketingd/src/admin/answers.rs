//! Describes the server, its tickets and its waiters in the messages of administration.

use ticketing_node::cluster::status::{ClusterStatus, Kind, MemberStatus};
use ticketing_node::dispatcher::{Connection, Mode};
use ticketing_node::raft::state::Role as RaftRole;
use ticketing_table::counts::ContendedKey;
use ticketing_table::keys::KeyRefs;
use ticketing_table::table::{MS, Table};

use super::calls::Host;
use super::messages_gen::{
    self as pb, AppliedState, MemberKind, Role, StatusResponse, WaiterState,
};
use crate::VERSION;
use crate::backend::{Backend, NodeReport, Pause};

impl<C: Backend> Host<'_, C> {
    fn table_time(&self) -> u64 {
        self.core.view().mode.table_time(self.now)
    }

    pub(super) fn state(&self) -> AppliedState {
        let mode = pb::Mode::Memory.into();
        let role = Role::Alone.into();
        let in_memory = AppliedState {
            mode,
            role,
            cluster_time_ms: self.now / MS,
            ..AppliedState::default()
        };
        let Some(NodeReport {
            status,
            is_in_cluster,
            ..
        }) = self.core.report(self.now)
        else {
            return in_memory;
        };
        let term = status.term;
        let index = status.applied;
        let cluster_time_ms = status.cluster_time_ns / MS;
        let durable = AppliedState {
            mode: pb::Mode::Durable.into(),
            term,
            index,
            cluster_time_ms,
            ..in_memory
        };
        if !is_in_cluster {
            return durable;
        }
        let role = match status.role {
            RaftRole::Leader => Role::Leader,
            _ if !status.is_voter => Role::Learner,
            RaftRole::Follower => Role::Follower,
            RaftRole::PreCandidate | RaftRole::Candidate => Role::Candidate,
        };
        let leader = status
            .members
            .iter()
            .find(|member| is_leader(member, &status))
            .map_or("", |leader| &leader.address)
            .into();
        AppliedState {
            mode: pb::Mode::Cluster.into(),
            role: role.into(),
            slot: Some(status.slot.into()),
            leader,
            ..durable
        }
    }

    pub(super) fn status(&self, longest_queue: usize) -> StatusResponse {
        let dispatcher = self.core.view();
        let table = self.core.view().table();
        let pause = self.core.pause(self.now);
        let state = self.state();
        let status = self.core.report(self.now).map(|node| node.status);
        let is_in_cluster = state.mode() == pb::Mode::Cluster;
        let members = |status: &ClusterStatus| {
            status
                .members
                .iter()
                .map(|node| member(node, status))
                .collect()
        };
        StatusResponse {
            state: Some(state),
            version: VERSION.into(),
            engine: "ticketingd".into(),
            uptime_ms: self.uptime_ns / MS,
            draining: dispatcher.is_draining,
            tickets: table.tickets.len() as u64,
            held_keys: table.held_keys as u64,
            waiters_attached: table.attached as u64,
            waiters_held_back: table.held_back as u64,
            waiters_detached: table.detached as u64,
            longest_queue: longest_queue as u64,
            oldest_waiter_age_ms: table.oldest_arrived_ns().map_or(0, |arrived_ns| {
                self.table_time().saturating_sub(arrived_ns) / MS
            }),
            connections: dispatcher.counters.welcomed.values().sum(),
            grants: dispatcher.mode.totals().grants,
            loop_lag_us: self.loop_lag_ns / 1_000,
            members: status
                .as_ref()
                .filter(|_| is_in_cluster)
                .map_or(Vec::new(), members),
            checksum: status
                .as_ref()
                .map_or(Vec::new(), |status| status.checksum.into()),
            node_id: status.as_ref().map_or(0, |status| status.node_id),
            commit_index: status.as_ref().map_or(0, |status| status.commit),
            cluster_id: status.map_or(Vec::new(), |status| status.cluster_id),
            grants_paused: (pause.left_ns > 0).then(|| pb::Pause {
                reason: pause.reason.into(),
                why: why_paused(&pause).into(),
                left_ms: pause.left_ns.div_ceil(MS),
            }),
            not_ready: self.core.not_ready(self.now).unwrap_or_default(),
            shared_tickets: table.sharing.tickets as u64,
            table_version: table.version.into(),
            stuck_tickets: table.stuck(0).count() as u64,
            contended_keys: Vec::from_iter(table.contended_keys().into_iter().map(contended_key)),
        }
    }
}

fn contended_key(contended: ContendedKey) -> pb::ContendedKey {
    pb::ContendedKey {
        key: contended.key,
        waits: contended.waits,
        total_wait_ms: contended.total_wait_ns / MS,
        gave_up: contended.gave_up,
    }
}

pub fn why_paused(pause: &Pause) -> &'static str {
    match pause.reason {
        "restore" => "leases from before the restore, recovery or log repair may still be running",
        _ => "leases from before the restart may still be running (--restart-grace)",
    }
}

fn is_leader(member: &MemberStatus, status: &ClusterStatus) -> bool {
    member.kind == Kind::Voter && Some(member.slot) == status.leader_slot
}

fn member(member: &MemberStatus, status: &ClusterStatus) -> pb::Member {
    let kind = match member.kind {
        Kind::Voter => MemberKind::Voter,
        Kind::Learner => MemberKind::Learner,
        Kind::Vacant => MemberKind::Vacant,
    };
    pb::Member {
        slot: member.slot.into(),
        kind: kind.into(),
        node_id: member.node_id.unwrap_or(0),
        address: member.address.clone(),
        is_leader: is_leader(member, status),
        lag_entries: member.lag,
        heard_ms_ago: member.heard_ns_ago.map(|ns| ns / MS),
        table_version: member.table_version.map(u32::from),
        blocks_upgrade: member.blocks_upgrade,
    }
}

pub fn ticket(core: &impl Backend, number: u32, now: u64) -> pb::Ticket {
    let table = core.view().table();
    let now = core.view().mode.table_time(now);
    let ticket = &table.tickets[number];
    let connection = core.connection_of(ticket.client);
    let (name, peer) = name_and_peer(connection);
    pb::Ticket {
        token: ticket.token,
        keys: keys(table, &ticket.keys),
        owner: ticket.owner,
        connected: connection.is_some(),
        name,
        peer,
        held_ms: now.saturating_sub(ticket.began_ns) / MS,
        left_ms: table.lease_end(number).saturating_sub(now) / MS,
        limit: ticket.keys.limit().into(),
        stuck: table.is_stuck(number),
        last_name: if connection.is_some() {
            String::new()
        } else {
            last_name(core, ticket.client)
        },
    }
}

pub fn waiter(core: &impl Backend, number: u32, now: u64) -> pb::Waiter {
    let table = core.view().table();
    let now = core.view().mode.table_time(now);
    let waiter = &table.waiters[number];
    let state = match table.links.get(waiter.link) {
        Some(link) if link.term == table.term => WaiterState::Attached,
        Some(_) => WaiterState::HeldBack,
        None => WaiterState::Detached,
    };
    let connection = core
        .connection_of(waiter.client)
        .filter(|_| state == WaiterState::Attached);
    let (name, peer) = name_and_peer(connection);
    pb::Waiter {
        joined: waiter.joined,
        keys: keys(table, &waiter.keys),
        owner: waiter.client,
        state: state.into(),
        name,
        peer,
        waited_ms: now.saturating_sub(waiter.joined_ns) / MS,
        left_ms: waiter
            .wait_end_ns
            .map(|end_ns| end_ns.saturating_sub(now) / MS),
        limit: waiter.keys.limit().into(),
        last_name: if connection.is_some() {
            String::new()
        } else {
            last_name(core, waiter.client)
        },
    }
}

fn keys(table: &Table, names: &KeyRefs) -> Vec<Vec<u8>> {
    names
        .cells()
        .iter()
        .map(|&cell| table.keys.bytes(cell).into())
        .collect()
}

fn name_and_peer<S>(connection: Option<&Connection<S>>) -> (String, String) {
    connection
        .and_then(|connection| {
            Some((
                connection.identity.as_ref()?.label.clone(),
                connection.peer.clone(),
            ))
        })
        .unwrap_or_default()
}

/// A follower names nobody, because live clients leave it for the leader.
fn last_name(core: &impl Backend, client: u64) -> String {
    core.view()
        .last_label_of(client)
        .filter(|_| core.knows_clients())
        .unwrap_or_default()
        .into()
}
