//! Lets the simulator drive a whole Rust node. The simulator supplies the clocks, random numbers,
//! disk and network, and gets the node's I/O back as a list of calls.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::mem::take;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, channel};
use std::time::SystemTime;

use pyo3::exceptions::PyValueError;
use pyo3::prelude::*;
use ticketing_node::cluster::effects::Interpreter;
use ticketing_node::cluster::membership::cluster_id;
use ticketing_node::cluster::node::{ClusterNode, NodeEnvironment};
use ticketing_node::cluster::serving::DISK_FULL;
use ticketing_node::cluster::values::{NodeSettings, SnapshotPolicy};
use ticketing_node::dispatcher::{Entropy, Limits, Mode, Secret, State};
use ticketing_node::explain;
use ticketing_node::logger::{Level, Logger};
use ticketing_node::peers::messages::{Found, PeerHello};
use ticketing_node::raft::messages::{Entry, Message, Snapshot};
use ticketing_node::raft::timing::{Timing, Windows};
use ticketing_node::storage::reader::Reader;
use ticketing_table::deadlines::NEVER;

use crate::directory::{PyDirectory, io_error};
use crate::recorder::{Call, Recorder};
use crate::store::{PyStore, refill};
use crate::values::{As, Object, field};
use crate::views::{
    CountersView, LogUsageView, RaftView, ReadinessView, RedirectsView, ReplicaView, StatusView,
};
use crate::{entropy_of, guarded};

/// The simulator's tables are small, and their copies must still take several turns.
const STEP_BYTES: usize = 100;

/// A simulated client socket.
#[derive(Default)]
pub struct Socket {
    /// How much of the connection's unsent output `take_outputs` has already returned.
    returned_bytes: usize,
}

type Node = ClusterNode<Socket>;
pub type Shared = Rc<RefCell<Node>>;

#[pyclass(unsendable, subclass, name = "Node", module = "ticketing_rust_node")]
pub struct PyNode {
    node: Shared,
    interpreter: Interpreter,
    directory: Arc<PyDirectory>,
    reader: Reader,
    /// The simulated wall clock, which `end_turn` sets and the node reads.
    wall_ms: Rc<Cell<u64>>,
    /// The node's log lines.
    lines: Receiver<String>,
    /// The entries of the last `apply`. A snapshot in the same call may have removed them from the
    /// log.
    applied: Vec<Entry>,
    /// How many evicted payloads were read from the disk for peers since `take_refilled`.
    refilled: usize,
}

impl PyNode {
    fn run<T>(&self, call: impl FnOnce(&mut Node) -> T) -> PyResult<T> {
        guarded(|| call(&mut self.node.borrow_mut()))
    }

    /// Call the dispatcher with the handle of a connection that has not been removed. The handle is
    /// the low 32 bits of the connection number.
    fn on_connection<T>(&self, number: u64, call: impl FnOnce(&mut Node, u32) -> T) -> PyResult<T> {
        self.run(|node| {
            assert_eq!(
                node.serving.connections[number as u32].number, number,
                "the connection was removed"
            );
            call(node, number as u32)
        })
    }

    /// Run `call`, and return the I/O that it asked for.
    fn interpret<'py>(
        &mut self,
        py: Python<'py>,
        call: impl FnOnce(&mut Node, &mut Interpreter, &mut Recorder),
    ) -> PyResult<Vec<Call<'py>>> {
        let mut recorder = Recorder::new(py, &self.reader);
        self.directory.run(|| {
            call(
                &mut self.node.borrow_mut(),
                &mut self.interpreter,
                &mut recorder,
            )
        })?;
        self.refilled += recorder.refilled;
        recorder.into_calls()
    }
}

#[pymethods]
impl PyNode {
    #[new]
    fn new(
        settings: &Object,
        store: &PyStore,
        entropy: &Object,
        now_ns: u64,
        rules: (As<Timing>, As<Windows>, As<SnapshotPolicy>),
        cached_bytes: usize,
    ) -> PyResult<Self> {
        let (As(timing), As(windows), As(policy)) = rules;
        let settings = NodeSettings {
            slot: field!(settings, slot),
            node_id: field!(settings, node_id),
            cluster_id: field!(settings, cluster_id),
            is_durable_alone: field!(settings, is_durable_alone),
            addresses: field!(settings, addresses),
            failover_grace_ms: field!(settings, failover_grace_ms),
            table_version: field!(settings, table_version),
            restart_grace_ms: field!(settings, restart_grace_ms),
            succession: field!(settings, succession),
            timing,
            windows,
            policy: SnapshotPolicy {
                cached_bytes,
                step_bytes: STEP_BYTES,
                ..policy
            },
        };
        let (writer, lines) = channel();
        let wall_ms = Rc::new(Cell::new(0));
        let clock = wall_ms.clone();
        let environment = NodeEnvironment {
            limits: Limits::default(),
            secrets: Vec::new(),
            log: Logger::new(
                move |line| _ = writer.send(line),
                || SystemTime::UNIX_EPOCH,
                false,
                Level::Info,
            ),
            jitter: entropy_of(entropy),
            ids: entropy_of(entropy),
            wall_ms: Box::new(move || clock.get()),
        };
        let restored = store.opened.restored.clone();
        let file = store.opened.snapshot_file.as_deref();
        let node = guarded(|| Node::new(settings, restored, file, environment, now_ns))?;
        Ok(PyNode {
            node: Rc::new(RefCell::new(node.map_err(PyValueError::new_err)?)),
            interpreter: Interpreter::default(),
            directory: store.directory.clone(),
            reader: store.opened.store.reader().clone(),
            wall_ms,
            lines,
            applied: Vec::new(),
            refilled: 0,
        })
    }

    // State

    #[getter]
    fn raft(&self) -> RaftView {
        RaftView(self.node.clone())
    }

    #[getter]
    fn replica(&self) -> ReplicaView {
        ReplicaView(self.node.clone())
    }

    #[getter]
    fn cluster_id(&self) -> Vec<u8> {
        cluster_id(self.node.borrow().raft()).into()
    }

    #[getter]
    fn table_version(&self) -> u8 {
        self.node.borrow().replica().table.version
    }

    #[getter]
    fn table_versions(&self) -> PyResult<(u8, u8)> {
        self.run(|node| node.table_versions())
    }

    #[getter]
    fn is_ready(&self) -> bool {
        self.node.borrow().why_not_ready().is_none()
    }

    #[getter]
    fn reads_clients(&self) -> bool {
        self.node.borrow().serving.mode.reads_clients()
    }

    #[getter]
    fn compared(&self) -> (u64, u64) {
        let node = self.node.borrow();
        let counts = node.comparisons();
        (counts.same.values().sum(), counts.different.values().sum())
    }

    #[getter]
    fn differences(&self) -> BTreeMap<u8, u64> {
        self.node
            .borrow()
            .comparisons()
            .different
            .clone()
            .into_iter()
            .collect()
    }

    #[getter]
    fn readiness(&self) -> ReadinessView {
        ReadinessView(self.node.clone())
    }

    #[getter]
    fn redirects(&self) -> RedirectsView {
        RedirectsView(self.node.clone())
    }

    #[getter]
    fn log_usage(&self) -> LogUsageView {
        LogUsageView(self.node.clone())
    }

    #[getter]
    fn full_cause(&self) -> String {
        self.node.borrow().serving.mode.full_cause.clone()
    }

    #[getter]
    fn is_making_snapshot(&self) -> bool {
        self.node.borrow().is_making_snapshot()
    }

    #[getter]
    fn reserved_bytes(&self) -> Option<usize> {
        self.node.borrow().reserved_bytes()
    }

    fn cluster_status(&self) -> StatusView {
        StatusView(self.node.clone())
    }

    fn counters(&self) -> CountersView {
        CountersView(self.node.clone())
    }

    fn hello(&self) -> PyResult<As<PeerHello>> {
        self.run(|node| As(node.hello()))
    }

    fn applied_after(&self, index: u64) -> PyResult<As<Vec<Entry>>> {
        let mut entries: Vec<Entry> = self
            .applied
            .iter()
            .filter(|entry| entry.index > index)
            .cloned()
            .collect();
        self.directory
            .run(|| refill(&mut entries, &self.reader))?
            .map_err(io_error)?;
        Ok(As(entries))
    }

    fn take_lines(&self) -> Vec<String> {
        self.lines.try_iter().collect()
    }

    fn take_refilled(&mut self) -> usize {
        take(&mut self.refilled)
    }

    // Turns

    fn end_turn<'py>(
        &mut self,
        py: Python<'py>,
        now_ns: u64,
        wall_ms: u64,
    ) -> PyResult<Vec<Call<'py>>> {
        self.wall_ms.set(wall_ms);
        self.interpret(py, |node, interpreter, io| {
            interpreter.carry_out(node.end_turn(now_ns), io)
        })
    }

    fn apply<'py>(
        &mut self,
        py: Python<'py>,
        now_ns: u64,
    ) -> PyResult<(Option<u64>, Vec<Call<'py>>)> {
        let mut due_ns = NEVER;
        let mut entries = Vec::new();
        let calls = self.interpret(py, |node, interpreter, io| {
            entries = node
                .raft()
                .log
                .slice(node.replica().index + 1, node.raft().applied)
                .to_vec();
            let effects;
            (due_ns, effects) = node.apply(now_ns);
            entries.retain(|entry| entry.index <= node.replica().index);
            interpreter.carry_out(effects, io);
        })?;
        self.applied = entries;
        Ok(((due_ns != NEVER).then_some(due_ns), calls))
    }

    // The disk

    fn messages_after<'py>(&mut self, py: Python<'py>, number: u64) -> PyResult<Vec<Call<'py>>> {
        self.interpret(py, |_, interpreter, io| interpreter.synced(number, io))
    }

    fn synced(&self, number: u64, now_ns: u64) -> PyResult<()> {
        self.run(|node| node.synced(number, now_ns))
    }

    fn disk_full(&self, is_full: bool, now_ns: u64) -> PyResult<()> {
        self.run(|node| node.disk_full(is_full, DISK_FULL, now_ns))
    }

    fn started_with(&self, free_bytes: usize) -> PyResult<()> {
        self.run(|node| node.started_with(free_bytes))
    }

    fn snapshot_lacks_space(&self, now_ns: u64) -> PyResult<()> {
        self.run(|node| node.snapshot_lacks_space(now_ns))
    }

    fn log_gone(&self, now_ns: u64) -> PyResult<()> {
        self.run(|node| node.log_gone(now_ns))
    }

    fn read_entries(&self, first: u64, last: u64, limit_bytes: usize) -> PyResult<()> {
        let result = self
            .directory
            .run(|| self.reader.read_entries(first, last, limit_bytes))?;
        self.run(|node| node.entries_read(first, result.map_err(|error| explain(&error))))
    }

    fn request_snapshot(&self) {
        self.node.borrow_mut().request_snapshot();
    }

    fn snapshot_made(
        &self,
        index: u64,
        checksum: &Object,
        file: &[u8],
        _now_ns: u64,
    ) -> PyResult<()> {
        let checksum = checksum.extract()?;
        self.run(|node| _ = node.snapshot_made(index, Some((file.into(), checksum))))
    }

    fn snapshot_failed(&self, index: u64, _now_ns: u64) -> PyResult<bool> {
        self.run(|node| node.snapshot_made(index, None))
    }

    fn snapshot_damaged(&self, index: u64, problem: &str) -> PyResult<()> {
        self.run(|node| node.snapshot_damaged(index, problem))
    }

    fn snapshot_stored(&mut self, snapshot: As<Snapshot>, now_ns: u64) {
        self.interpreter
            .snapshot_written(&mut self.node.borrow_mut(), &snapshot.0, true, now_ns);
    }

    fn snapshot_not_stored(&mut self, snapshot: As<Snapshot>, now_ns: u64) {
        self.interpreter
            .snapshot_written(&mut self.node.borrow_mut(), &snapshot.0, false, now_ns);
    }

    fn file_of(&self, snapshot: As<Snapshot>) -> Option<Vec<u8>> {
        self.interpreter
            .file_of(&snapshot.0)
            .map(|file| file.to_vec())
    }

    // Peers

    fn step(&self, message: As<Message>, now_ns: u64) -> PyResult<()> {
        self.run(|node| node.step(&message.0, now_ns))
    }

    fn step_snapshot(&self, message: As<Message>, file: &[u8], now_ns: u64) -> PyResult<()> {
        self.run(|node| node.step_snapshot(&message.0, file.to_vec().into(), now_ns))
    }

    fn found(&self, message: As<Found>, now_ns: u64) -> PyResult<()> {
        self.run(|node| node.found(message.0, now_ns))
    }

    fn receiving(&self, node_id: u64) -> PyResult<()> {
        self.run(|node| node.receiving(node_id))
    }

    fn measured(&self, round_trip_ns: u64) -> PyResult<()> {
        self.run(|node| node.measured(round_trip_ns))
    }

    fn peer_applied(&self, slot: u8, index: u64, checksum: &Object) -> PyResult<()> {
        let checksum = checksum.extract()?;
        self.run(|node| node.peer_applied(slot, index, checksum))
    }

    fn peer_up(&self, hello: As<PeerHello>, now_ns: u64) -> PyResult<()> {
        self.run(|node| node.peer_up(&hello.0, now_ns))
    }

    fn peer_down(&self, node_id: u64, _now_ns: u64) -> PyResult<()> {
        self.run(|node| node.peer_down(node_id))
    }

    fn met_other_cluster(&self, hello: As<PeerHello>) -> PyResult<()> {
        self.run(|node| node.met_other_cluster(&hello.0))
    }

    // Operators

    fn configure(&self, limits: As<Limits>, secrets: As<Vec<Secret>>, now_ns: u64) -> PyResult<()> {
        self.run(|node| {
            node.serving.limits = limits.0;
            node.serving.replace_secrets(secrets.0, now_ns);
        })
    }

    fn drain(&self, now_ns: u64) -> PyResult<()> {
        self.run(|node| node.serving.drain(now_ns))
    }

    fn transfer(&self, slot: Option<u8>, now_ns: u64) -> PyResult<bool> {
        self.run(|node| node.transfer(slot, now_ns))
    }

    fn force_release(&self, key: &[u8], token: u64) -> PyResult<bool> {
        self.run(|node| node.serving.mode.force_release(key, token))
    }

    fn check_held_keys(&self) -> PyResult<()> {
        self.run(|node| node.serving.mode.check_held_keys())
    }

    // Clients

    fn open(&self, peer: String, entropy: &[u8], now_ns: u64) -> PyResult<u64> {
        let entropy = entropy
            .get(..size_of::<Entropy>())
            .and_then(|bytes| bytes.try_into().ok());
        let entropy =
            entropy.ok_or_else(|| PyValueError::new_err("a connection needs more random bytes"))?;
        self.run(|node| {
            let handle = node
                .serving
                .open(Socket::default(), peer, "tcp", entropy, now_ns);
            node.serving.connections[handle].number
        })
    }

    fn is_paused(&self, number: u64) -> PyResult<bool> {
        self.on_connection(number, |node, handle| {
            node.serving.connections[handle].state == State::Paused
        })
    }

    fn part_bytes(&self, number: u64) -> PyResult<usize> {
        self.on_connection(number, |node, handle| node.serving.part_bytes(handle))
    }

    fn feed(&self, number: u64, data: &[u8], now_ns: u64) -> PyResult<()> {
        self.on_connection(number, |node, handle| node.feed(handle, data, now_ns))
    }

    fn eof(&self, number: u64, now_ns: u64) -> PyResult<()> {
        self.on_connection(number, |node, handle| node.serving.eof(handle, now_ns))
    }

    fn mark_dirty(&self, number: u64) -> PyResult<()> {
        self.on_connection(number, |node, handle| node.serving.mark_dirty(handle))
    }

    /// Return the number, the new output and the way to close for each connection that has changed.
    fn take_outputs(&self) -> PyResult<Vec<(u64, Vec<u8>, &'static str)>> {
        self.run(|node| {
            let next = || {
                let handle = node.serving.next_dirty()?;
                let connection = &mut node.serving.connections[handle];
                let (socket, output) = connection.output();
                let data = output[socket.returned_bytes..].to_vec();
                socket.returned_bytes = output.len();
                let close = match connection.state {
                    State::Lingering { .. } => "linger",
                    State::Closed => "now",
                    _ => "no",
                };
                Some((connection.number, data, close))
            };
            std::iter::from_fn(next).collect()
        })
    }

    fn wrote(&self, number: u64, size: usize, is_blocked: bool, now_ns: u64) -> PyResult<()> {
        self.on_connection(number, |node, handle| {
            node.serving.connections[handle].socket.returned_bytes -= size;
            node.serving.wrote(handle, size, is_blocked, now_ns);
        })
    }

    fn remove(&self, number: u64) -> PyResult<()> {
        self.on_connection(number, |node, handle| node.serving.remove(handle))
    }
}
