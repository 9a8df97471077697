//! Describes the server, its tickets and its waiters in the messages of administration.

use ticketing_node::cluster::status::ClusterStatus;
use ticketing_node::dispatcher::Mode;
use ticketing_table::keys::Names;
use ticketing_table::table::{Table, MS};

use super::calls::Host;
use super::messages_gen::{self as pb, AppliedState, Role, StatusResponse, WaiterState};
use crate::driver::core::Core;
use crate::driver::socket::Socket;
use crate::VERSION;

type Connection = ticketing_node::dispatcher::Connection<Socket>;

impl<C: Core> Host<'_, C> {
    fn table_time(&self) -> u64 {
        self.core.view().mode.table_time(self.now)
    }

    fn cluster_status(&self) -> Option<ClusterStatus> {
        self.core.node().map(|driver| ClusterStatus::of(&driver.node))
    }

    pub(super) fn state(&self) -> AppliedState {
        let (mode, term, index, time_ns) = match self.cluster_status() {
            Some(status) => (pb::Mode::Durable, status.term, status.applied, status.cluster_time_ns),
            None => (pb::Mode::Memory, 0, 0, self.now),
        };
        let (mode, role) = (mode.into(), Role::Alone.into());
        AppliedState { mode, role, slot: None, term, index, cluster_time_ms: time_ns / MS, leader: String::new() }
    }

    pub(super) fn status(&self, longest_queue: usize) -> StatusResponse {
        let (dispatcher, table, pause) = (self.core.view(), self.core.view().table(), self.core.pause(self.now));
        let oldest_waiter = table.waiters.get(table.line.first);
        let status = self.cluster_status();
        let why = match pause.reason {
            "restore" => "leases from before the restore or recovery may still be running",
            _ => "leases from before the restart may still be running (--restart-grace)",
        };
        StatusResponse {
            state: Some(self.state()),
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
            oldest_waiter_age_ms: oldest_waiter.map_or(0, |it| self.table_time().saturating_sub(it.arrived_ns) / MS),
            connections: dispatcher.counters.welcomed.values().sum(),
            grants: table.last_token + 1 - table.first_token,
            loop_lag_us: self.loop_lag_ns / 1_000,
            members: Vec::new(),
            checksum: status.as_ref().map_or(Vec::new(), |it| it.checksum.into()),
            node_id: status.as_ref().map_or(0, |it| it.node_id),
            commit_index: status.as_ref().map_or(0, |it| it.commit),
            cluster_id: status.map_or(Vec::new(), |it| it.cluster_id),
            grants_paused: (pause.left_ns > 0).then(|| pb::Pause {
                reason: pause.reason.into(),
                why: why.into(),
                left_ms: pause.left_ns.div_ceil(MS),
            }),
            not_ready: self.core.not_ready(self.now).unwrap_or_default(),
            shared_tickets: table.sharing.tickets as u64,
            table_version: table.version.into(),
        }
    }

    pub(super) fn ticket(&self, number: u32) -> pb::Ticket {
        let (table, now) = (self.core.view().table(), self.table_time());
        let ticket = &table.tickets[number];
        let connection = self.core.view().connection_of(ticket.client);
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
        }
    }

    pub(super) fn waiter(&self, number: u32) -> pb::Waiter {
        let (table, now) = (self.core.view().table(), self.table_time());
        let waiter = &table.waiters[number];
        let state = match table.links.get(waiter.link) {
            Some(link) if link.term == table.term => WaiterState::Attached,
            Some(_) => WaiterState::HeldBack,
            None => WaiterState::Detached,
        };
        let connection = self.core.view().connection_of(waiter.client).filter(|_| state == WaiterState::Attached);
        let (name, peer) = name_and_peer(connection);
        pb::Waiter {
            joined: waiter.joined,
            keys: keys(table, &waiter.keys),
            owner: waiter.client,
            state: state.into(),
            name,
            peer,
            waited_ms: now.saturating_sub(waiter.arrived_ns) / MS,
            left_ms: waiter.wait_end_ns.map(|end_ns| end_ns.saturating_sub(now) / MS),
            limit: waiter.keys.limit().into(),
        }
    }
}

fn keys(table: &Table, names: &Names) -> Vec<Vec<u8>> {
    names.slots().iter().map(|&slot| table.keys.bytes(slot).into()).collect()
}

fn name_and_peer(connection: Option<&Connection>) -> (String, String) {
    connection.and_then(|it| Some((it.identity.as_ref()?.label.clone(), it.peer.clone()))).unwrap_or_default()
}
