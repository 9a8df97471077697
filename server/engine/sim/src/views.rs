//! The read-only views of `server/sim/ticketing_sim/node_view.py`, and of what the tests in
//! `server/tests/cluster` read from a Python node. They follow the node as it changes.

use std::collections::BTreeMap;

use pyo3::prelude::*;
use ticketing_node::cluster::status::ClusterStatus;
use ticketing_node::raft::configuration::Configuration;
use ticketing_node::raft::messages::{Entry, Snapshot};

use crate::guarded;
use crate::node::Shared;
use crate::values::As;

/// Define a view with a property for each expression, and with further methods.
macro_rules! view {
    ($view:ident($node:ident) { $($name:ident: $type:ty = $value:expr,)* } $($methods:tt)*) => {
        #[pyclass(unsendable, module = "ticketing_rust_node")]
        pub struct $view(pub Shared);

        #[pymethods]
        impl $view {
            $(
                #[getter]
                fn $name(&self) -> $type {
                    let $node = self.0.borrow();
                    $value
                }
            )*
            $($methods)*
        }
    };
}

view! {
    RaftView(node) {
        node_id: u64 = node.raft().node_id,
        role: &'static str = node.raft().role().name(),
        term: u64 = node.raft().term,
        commit: u64 = node.raft().commit,
        applied: u64 = node.raft().applied,
        stable_index: u64 = node.raft().stable_index(),
        is_voter: bool = node.raft().is_voter(),
        is_full: bool = node.raft().is_full,
        leader: Option<u64> = node.raft().leader,
        now_ns: u64 = node.raft().now_ns,
        has_leader_lease: bool = node.raft().has_leader_lease(),
        cut_off: Vec<u64> = node.raft().cut_off(),
        snapshot: As<Option<Snapshot>> = As(node.raft().snapshot.clone()),
        configuration: As<Configuration> = As(node.raft().configuration().clone()),
    }

    #[getter]
    fn log(&self) -> LogView {
        LogView(self.0.clone())
    }

    #[getter]
    fn history(&self) -> HistoryView {
        HistoryView(self.0.clone())
    }

    #[getter]
    fn peers(&self) -> BTreeMap<u64, Peer> {
        let node = self.0.borrow();
        let peers = node.raft().peers().iter();
        peers.map(|peer| (peer.node_id, Peer { matched: peer.matched, round: peer.round })).collect()
    }
}

/// A copy of a follower's progress.
#[pyclass(module = "ticketing_rust_node")]
pub struct Peer {
    #[pyo3(get, name = "match")]
    matched: u64,
    #[pyo3(get)]
    round: u64,
}

view! {
    LogView(node) {
        base_index: u64 = node.raft().log.base_index(),
        last_index: u64 = node.raft().log.last_index(),
        last_term: u64 = node.raft().log.last_term(),
    }

    fn term(&self, index: u64) -> Option<u64> {
        self.0.borrow().raft().log.term(index)
    }

    fn slice(&self, first: u64, last: u64) -> PyResult<As<Vec<Entry>>> {
        guarded(|| As(self.0.borrow().raft().log.slice(first, last).to_vec()))
    }
}

view! {
    HistoryView(node) {
        steps: Vec<(u64, As<Configuration>)> =
            node.raft().history.steps().iter().map(|(index, held)| (*index, As(held.clone()))).collect(),
    }
}

view! {
    ReplicaView(node) {
        index: u64 = node.replica().index,
        term: u64 = node.replica().term,
        stamp: u64 = node.replica().stamp,
        checksum: Vec<u8> = node.replica().checksum.into(),
    }

    fn dump(&self) -> PyResult<Vec<u8>> {
        guarded(|| self.0.borrow().replica().dump())
    }
}

view! {
    ReadinessView(node) {
        has_been_current: bool = node.has_been_current(),
    }

    fn why_not(&self) -> String {
        self.0.borrow().why_not_ready().unwrap_or_default()
    }

    fn why_behind(&self) -> String {
        self.0.borrow().why_behind().unwrap_or_default().into()
    }
}

view! {
    StatusView(node) {
        role: &'static str = ClusterStatus::of(&node).role.name(),
        cluster_id: Vec<u8> = ClusterStatus::of(&node).cluster_id,
        leader_slot: Option<u8> = ClusterStatus::of(&node).leader_slot,
        last_index: u64 = node.raft().log.last_index(),
        commit: u64 = ClusterStatus::of(&node).commit,
        applied: u64 = ClusterStatus::of(&node).applied,
        pending: usize = ClusterStatus::of(&node).pending,
        snapshot_index: u64 = ClusterStatus::of(&node).snapshot_index,
    }

    #[getter]
    fn members(&self) -> Vec<Member> {
        let members = ClusterStatus::of(&self.0.borrow()).members.into_iter();
        members
            .map(|member| Member {
                node_id: member.node_id,
                address: member.address.into(),
                kind: member.kind.name(),
            })
            .collect()
    }
}

/// A copy of a member's status.
#[pyclass(get_all, module = "ticketing_rust_node")]
pub struct Member {
    node_id: Option<u64>,
    address: Vec<u8>,
    kind: &'static str,
}

view! {
    CountersView(node) {
        errors: BTreeMap<u8, u64> = node.serving.counters.errors.clone(),
        closed: BTreeMap<&'static str, u64> = node.serving.counters.closed.clone(),
    }
}

view! {
    RedirectsView(node) {
        new_clients: u64 = node.serving.mode.redirects.new_clients,
        leader_welcomes: u64 = node.serving.mode.redirects.leader_welcomes,
    }

    fn returning(&self, now_ns: u64) -> usize {
        self.0.borrow().serving.mode.redirects.returning(now_ns)
    }
}

view! {
    LogUsageView(node) {
        used_eighths: u64 = node.log_usage().used_eighths(),
    }
}
