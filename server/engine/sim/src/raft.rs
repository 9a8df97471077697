//! Exposes the Raft core and its state, so that tests can run it in lockstep with the Python core.

use pyo3::exceptions::PyValueError;
use pyo3::prelude::*;
use pyo3::types::PyTuple;
use ticketing_node::raft::core::Raft;
use ticketing_node::raft::messages::{BATCH, Entry, Message, Snapshot};
use ticketing_node::raft::progress::{Progress, State};
use ticketing_node::raft::state::{Effects, Restored};
use ticketing_node::raft::step_down::Cause;
use ticketing_node::raft::timing::{Timing, Windows};

use crate::values::{As, Object, ToPython};
use crate::{entropy_of, guarded};

type Tuple<'py> = Bound<'py, PyTuple>;

/// Define a list of Python attributes, and a function that returns their counterparts in the same
/// order.
macro_rules! state {
    ($names:ident, $function:ident($subject:ident: $type:ty), $($name:literal => $value:expr,)*) => {
        pub const $names: &[&str] = &[$($name),*];

        fn $function<'py>(py: Python<'py>, $subject: &$type) -> PyResult<Tuple<'py>> {
            PyTuple::new(py, [$($value.to_python(py)?),*])
        }
    };
}

state! {
    RAFT_STATE, raft_state(raft: Raft),
    "role" => raft.role().name(),
    "term" => raft.term,
    "vote" => raft.vote,
    "leader" => raft.leader,
    "heard_ns" => raft.heard_ns,
    "now_ns" => raft.now_ns,
    "commit" => raft.commit,
    "applied" => raft.applied,
    "leader_commit" => raft.leader_commit,
    "snapshot" => raft.snapshot,
    "log.base_index" => raft.log.base_index(),
    "log.last_index" => raft.log.last_index(),
    "log.last_term" => raft.log.last_term(),
    "log.last_stamp" => raft.log.last_stamp(),
    "history.now" => raft.configuration(),
    "history.changed_at" => raft.history.changed_at(),
    "saves.stable_index" => raft.stable_index(),
    "saves.submitted" => raft.saves.submitted,
    "saves.done" => raft.saves.done,
    "timer.deadline_ns" => raft.timer.deadline_ns,
    "timer.attempts" => raft.timer.attempts,
    "timer.sync_ns" => raft.timer.sync_ns,
    "campaign_backoff.last_ns" => raft.campaign_backoff.last.map(|(last_ns, _)| last_ns),
    "campaign_backoff.cause" => match raft.campaign_backoff.last {
        None => "",
        Some((_, Cause::Undelivered)) => "undelivered",
        Some((_, Cause::Late)) => "late",
    },
    "is_full" => raft.is_full,
    "is_reverted" => raft.is_reverted,
    "has_conflict" => raft.has_conflict,
    "is_empty" => raft.is_empty(),
    "is_alone" => raft.is_alone(),
    "is_removed" => raft.is_removed(),
    "is_saving_vote" => raft.is_saving_vote(),
    "has_leader_lease" => raft.has_leader_lease(),
    "may_campaign" => raft.may_campaign(),
    "may_propose" => raft.may_propose(),
    "has_output" => raft.has_output(),
    "transfer_target" => raft.transfer_target(),
    "cut_off" => raft.cut_off(),
}

state! {
    PEER_STATE, peer_state(peer: Progress),
    "state" => match peer.state {
        State::Probe => "probe",
        State::Replicate => "replicate",
        State::Snapshot => "snapshot",
    },
    "match" => peer.matched,
    "match_round" => peer.match_round,
    "is_reverted" => peer.is_reverted,
    "next" => peer.next,
    "slot" => peer.slot,
    "round" => peer.round,
    "heard_ns" => peer.heard_ns,
    "answered" => peer.answered,
    "paused" => peer.paused,
    "snapshot" => peer.snapshot,
    "snapshot_ns" => peer.snapshot_ns,
    "delivery.sent" => peer.delivery.sent,
    "delivery.missing_ns" => peer.delivery.missing_ns,
    "has_given_way" => peer.has_given_way,
}

#[pyclass(unsendable, name = "Raft", module = "ticketing_rust_node")]
pub struct PyRaft(Raft);

#[pymethods]
impl PyRaft {
    #[new]
    fn new(
        node_id: u64,
        restored: As<Restored>,
        entropy: &Object,
        now_ns: u64,
        timing: As<Timing>,
        windows: As<Windows>,
    ) -> PyResult<Self> {
        let raft = guarded(|| {
            Raft::new(
                node_id,
                restored.0,
                entropy_of(entropy),
                now_ns,
                timing.0,
                windows.0,
            )
        })?;
        raft.map(PyRaft).map_err(PyValueError::new_err)
    }

    /// Return the values of `RAFT_STATE`, each peer's id and `PEER_STATE`, and the next wake time.
    fn state<'py>(&self, py: Python<'py>) -> PyResult<Tuple<'py>> {
        guarded(|| {
            let peers = self
                .0
                .peers()
                .iter()
                .map(|peer| Ok((peer.node_id, peer_state(py, peer)?)));
            (
                raft_state(py, &self.0)?,
                peers.collect::<PyResult<Vec<_>>>()?,
                self.0.wake_ns(),
            )
                .into_pyobject(py)
        })?
    }

    fn step(&mut self, message: As<Message>, now_ns: u64) -> PyResult<()> {
        guarded(|| self.0.step(&message.0, now_ns))
    }

    fn tick(&mut self, now_ns: u64) -> PyResult<()> {
        guarded(|| self.0.tick(now_ns))
    }

    fn synced(&mut self, number: u64, now_ns: u64) -> PyResult<()> {
        guarded(|| self.0.synced(number, now_ns))
    }

    fn unreachable(&mut self, node: u64) -> PyResult<()> {
        guarded(|| self.0.unreachable(node))
    }

    fn receiving(&mut self, node: u64) -> PyResult<()> {
        guarded(|| self.0.receiving(node))
    }

    fn measured(&mut self, round_trip_ns: u64) -> PyResult<()> {
        guarded(|| self.0.measured(round_trip_ns))
    }

    fn reconnected(&mut self, node: u64) -> PyResult<()> {
        guarded(|| self.0.reconnected(node))
    }

    fn disk_full(&mut self, is_full: bool, now_ns: u64) -> PyResult<()> {
        guarded(|| self.0.disk_full(is_full, now_ns))
    }

    fn set_leaving(&mut self, is_leaving: bool) {
        self.0.set_leaving(is_leaving);
    }

    fn found(&mut self, entry: As<Entry>, now_ns: u64) -> PyResult<bool> {
        guarded(|| self.0.found(entry.0, now_ns))
    }

    fn found_with(&mut self, snapshot: As<Snapshot>, now_ns: u64) -> PyResult<bool> {
        guarded(|| self.0.found_with(snapshot.0, now_ns))
    }

    fn take(&mut self, now_ns: u64) -> PyResult<As<Effects>> {
        guarded(|| As(self.0.take(now_ns)))
    }

    fn compact(&mut self, index: u64, trailing: u64) -> PyResult<As<Snapshot>> {
        guarded(|| As(self.0.compact(index, trailing)))
    }

    #[pyo3(signature = (payload, now_ns, kind = BATCH))]
    fn propose(&mut self, payload: &[u8], now_ns: u64, kind: u8) -> PyResult<Option<u64>> {
        guarded(|| self.0.propose(payload.into(), now_ns, kind))
    }

    #[pyo3(signature = (now_ns, target = None))]
    fn transfer(&mut self, now_ns: u64, target: Option<u64>) -> PyResult<Option<u64>> {
        guarded(|| self.0.transfer(now_ns, target))
    }

    fn give_way(&mut self, now_ns: u64) -> PyResult<()> {
        guarded(|| self.0.give_way(now_ns))
    }

    fn join(&mut self, node: u64, slot: u8, now_ns: u64) -> PyResult<bool> {
        guarded(|| self.0.join(node, slot, now_ns))
    }

    fn leave(&mut self, node: u64) -> PyResult<()> {
        guarded(|| self.0.leave(node))
    }

    fn cluster_time(&self, now_ns: u64) -> PyResult<u64> {
        guarded(|| self.0.cluster_time(now_ns))
    }

    fn named_leader(&self, now_ns: u64) -> PyResult<Option<u64>> {
        guarded(|| self.0.named_leader(now_ns))
    }
}
