//! The extension module `ticketing_engine`, through which the Python server uses the Rust lock
//! table. It converts arguments, results and panics, and has no locking rules of its own.

mod events;
mod inspect;

use std::collections::{HashMap, HashSet};
use std::panic::{AssertUnwindSafe, catch_unwind};

use pyo3::exceptions::{PyRuntimeError, PyValueError};
use pyo3::prelude::*;
use pyo3::types::{PyBytes, PyList};
use ticketing_table::batch::{self, Batch};
use ticketing_table::image;
use ticketing_table::patterns::KeyPatterns;
use ticketing_table::table::{Limits, SHARING_VERSION, TABLE_VERSION, Table};
use ticketing_table::trim::TrimSchedule;
use ticketing_table::wire::{self, Frame};

/// The fields of a `ContendedKey`, in their order.
type ContendedRow = (Vec<u8>, u64, u64, u64);

/// A lock table, as a Python object.
#[pyclass(name = "Table", module = "ticketing_engine")]
struct PyTable {
    table: Table,
    /// The buffer that payloads are parsed into. It is reused to avoid allocations.
    batch: Batch,
    /// Whether a panic interrupted a table update. If so, `read` and `change` fail from then on.
    is_poisoned: bool,
    trims: TrimSchedule,
}

impl PyTable {
    fn new(table: Table) -> Self {
        PyTable {
            table,
            batch: Batch::default(),
            is_poisoned: false,
            trims: TrimSchedule::default(),
        }
    }

    fn read(&self) -> PyResult<&Table> {
        if self.is_poisoned {
            return Err(PyRuntimeError::new_err(
                "the lock table failed in the middle of a change",
            ));
        }
        Ok(&self.table)
    }

    /// Run a closure that modifies the table. A panic leaves the table unusable, so panics are
    /// converted to an exception that stops the server.
    fn change<T>(&mut self, change: impl FnOnce(&mut Table, &mut Batch) -> T) -> PyResult<T> {
        self.read()?;
        self.is_poisoned = true;
        let table = &mut self.table;
        let batch = &mut self.batch;
        let result = catch_unwind(AssertUnwindSafe(|| change(table, batch)))
            .map_err(|_| PyRuntimeError::new_err("the lock table failed; see the message above"))?;
        self.is_poisoned = false;
        Ok(result)
    }

    /// Return freed memory to the system if the table has shrunk.
    fn trim(&mut self, now_ns: u64) {
        if self.trims.is_due(self.table.footprint_bytes(), now_ns) {
            // SAFETY: this function has no preconditions, and only affects freed memory.
            #[cfg(all(target_os = "linux", target_env = "gnu"))]
            unsafe {
                libc::malloc_trim(0);
            }
        }
    }
}

#[pymethods]
impl PyTable {
    #[new]
    fn create(first_token: u64, limits: [u64; 9]) -> PyResult<Self> {
        let last_token = first_token.checked_sub(1);
        let last_token =
            last_token.ok_or_else(|| PyValueError::new_err("first_token must be at least 1"))?;
        Ok(PyTable::new(Table::new(last_token, Limits(limits))))
    }

    /// Deserialise a table. Other Python threads keep running during this call, because a node must
    /// respond to its peers while it loads a large table.
    #[staticmethod]
    fn load(py: Python<'_>, image: &[u8]) -> PyResult<Self> {
        py.detach(|| image::load(image))
            .map(PyTable::new)
            .map_err(PyValueError::new_err)
    }

    fn dump<'py>(&self, py: Python<'py>) -> PyResult<Bound<'py, PyBytes>> {
        Ok(PyBytes::new(py, &image::dump(self.read()?)))
    }

    fn configure(&mut self, limits: [u64; 9], now_ns: u64) -> PyResult<()> {
        self.change(|table, _| table.configure(Limits(limits), now_ns))
    }

    fn begin_term(
        &mut self,
        term: u64,
        limits: [u64; 9],
        failover_grace_ms: u64,
        token_floor: u64,
        version: u64,
        now_ns: u64,
    ) -> PyResult<()> {
        let current = self.read()?.term;
        if term <= current {
            return Err(PyValueError::new_err(format!(
                "term {term} after term {current}"
            )));
        }
        if version > TABLE_VERSION.into() {
            let text = format!("the table version must be at most {TABLE_VERSION} (got {version})");
            return Err(PyValueError::new_err(text));
        }
        self.change(|table, _| {
            table.begin_term(
                term,
                version as u8,
                Limits(limits),
                failover_grace_ms,
                token_floor,
                now_ns,
            );
        })
    }

    fn hold_grants_until(&mut self, until_ns: u64) -> PyResult<()> {
        self.change(|table, _| table.pause_end = Some(until_ns))
    }

    fn admit_waiting_sets(&mut self, admits: bool) {
        self.table.admits_waiting_sets = admits;
    }

    fn report_slow_holds(&mut self, over_ms: u64) -> PyResult<()> {
        self.change(|table, _| table.report_slow_holds(over_ms))
    }

    fn end_minute(&mut self, now_ns: u64) -> PyResult<()> {
        self.change(|table, _| table.end_minute(now_ns))
    }

    fn forget_contention(&mut self) -> PyResult<()> {
        self.change(|table, _| table.forget_contention())
    }

    fn contended_keys(&self) -> PyResult<Vec<ContendedRow>> {
        let keys = self.read()?.contended_keys().into_iter();
        Ok(Vec::from_iter(keys.map(|it| {
            (it.key, it.waits, it.total_wait_ns, it.gave_up)
        })))
    }

    fn expect_long_holds(&mut self, patterns: Vec<String>) -> PyResult<()> {
        self.change(|table, _| table.expect_long_holds(KeyPatterns::new(&patterns)))
    }

    /// Apply a log entry's payload. If the payload is invalid, raise `ValueError` and leave the
    /// table unchanged.
    fn apply(&mut self, payload: &[u8], term: u64, now_ns: u64) -> PyResult<()> {
        self.change(|table, batch| {
            batch.read(payload, table.version >= SHARING_VERSION, |number| {
                table.connections.contains_key(&number)
            })?;
            table.apply(batch, term, now_ns);
            Ok(())
        })?
        .map_err(|problem: String| PyValueError::new_err(problem))?;
        self.trim(now_ns);
        Ok(())
    }

    /// Return the number of complete requests in the data and their total size in bytes. Return
    /// None if the data contains a ping, or a frame that is invalid for the connection or the
    /// table.
    fn count_requests(&self, data: &[u8], may_share: bool) -> Option<(usize, usize)> {
        let mut count = 0;
        let mut at = 0;
        loop {
            match wire::frame(
                data,
                at,
                data.len(),
                may_share && self.table.version >= SHARING_VERSION,
            ) {
                Frame::Request(_, length) => {
                    count += 1;
                    at += length;
                }
                Frame::Incomplete => return Some((count, at)),
                Frame::Ping(_) | Frame::Invalid => return None,
            }
        }
    }

    /// Decide how many of the requests in `body` to accept, and return that number and their total
    /// cost. `room` is the remaining work budget. The last accepted request may take the total over
    /// budget.
    fn fit_to_budget(
        &mut self,
        client: &[u8],
        kind: u8,
        body: &[u8],
        room: usize,
    ) -> PyResult<(usize, usize)> {
        self.change(|table, batch| {
            batch.clear();
            batch.data.extend_from_slice(body);
            batch.add(0, kind, 0, body.len(), true)?;
            Ok(table.fit_to_budget(wire::u64_at(client, 0), &batch.commands, body, room))
        })?
        .map_err(|problem: String| PyValueError::new_err(problem))
    }

    /// Drain an inbox and execute its requests. Return the replies, the time at which to call this
    /// method again, and a flag that is true if there were any events or invalid requests.
    fn turn<'py>(
        &mut self,
        py: Python<'py>,
        mut inbox: PyRefMut<'py, Inbox>,
        now_ns: u64,
    ) -> PyResult<(Bound<'py, PyList>, u64, bool)> {
        self.change(|table, _| table.apply(&inbox.batch, table.term, now_ns))?;
        inbox.batch.clear();
        self.trim(now_ns);
        let has_refusals_or_events =
            !self.table.refused.is_empty() || !self.table.counts.events.is_empty();
        Ok((
            self.take_replies(py)?,
            self.table.wake_at(),
            has_refusals_or_events,
        ))
    }

    /// Return all pending replies, so that the caller can include them in its checksum.
    fn effects<'py>(&self, py: Python<'py>) -> PyResult<Bound<'py, PyBytes>> {
        let mut effects = Vec::new();
        self.read()?.effects(|part| effects.extend_from_slice(part));
        Ok(PyBytes::new(py, &effects))
    }

    /// Take the pending replies, as a list of (connection number, bytes) pairs.
    fn take_replies<'py>(&mut self, py: Python<'py>) -> PyResult<Bound<'py, PyList>> {
        let replies = PyList::empty(py);
        for place in 0..self.read()?.dirty.len() {
            let link = self.table.dirty[place];
            let link = &mut self.table.links[link];
            if !link.out.is_empty() {
                replies.append((link.number, PyBytes::new(py, &link.out)))?;
            }
        }
        self.forget_replies()?;
        Ok(replies)
    }

    fn forget_replies(&mut self) -> PyResult<()> {
        self.change(|table, _| table.forget_replies())
    }

    /// Return the connections that sent an invalid request, and the error for each.
    fn take_refused<'py>(&mut self, py: Python<'py>) -> Vec<(u64, Bound<'py, PyBytes>)> {
        let refused = std::mem::take(&mut self.table.refused);
        refused
            .into_iter()
            .map(|(number, frame)| (number, PyBytes::new(py, &frame)))
            .collect()
    }

    /// Remove and return the pending events. Each is a name and a dictionary of fields.
    fn take_events<'py>(&mut self, py: Python<'py>) -> PyResult<Vec<events::Named<'py>>> {
        let pending = std::mem::take(&mut self.table.counts.events);
        pending
            .into_iter()
            .map(|event| events::convert(py, event))
            .collect()
    }

    fn tickets_of(&self, client: u64) -> usize {
        self.table.counts.tickets_by_client.of(client)
    }

    fn wake_at(&self) -> u64 {
        self.table.wake_at()
    }

    /// The approximate cost of the last batch: its commands plus the keys that it processed.
    #[getter]
    fn work(&self) -> usize {
        self.table.work + self.table.requests
    }

    #[getter]
    fn waiting_sets(&self) -> usize {
        self.table.waiting_sets
    }

    #[getter]
    fn weight(&self) -> u64 {
        self.table.weight()
    }

    #[getter]
    fn weight_of_sets(&self) -> u64 {
        self.table.weight_of_sets()
    }

    fn knows_request(&self, client: u64, request_id: u64, first_key: &[u8]) -> bool {
        self.table.knows_request(client, request_id, first_key)
    }

    #[getter]
    fn term(&self) -> u64 {
        self.table.term
    }

    #[getter]
    fn limits(&self) -> [u64; 9] {
        self.table.limits.0
    }

    #[getter]
    fn grants_held_until(&self) -> Option<u64> {
        self.table.pause_end
    }

    #[getter]
    fn version(&self) -> u8 {
        self.table.version
    }
}

/// Collects the next batch of requests when the server runs in memory mode. If a connection has
/// sent only part of a frame, that part is buffered until the rest arrives.
#[pyclass(module = "ticketing_engine")]
#[derive(Default)]
struct Inbox {
    batch: Batch,
    /// The start of an incomplete frame, by connection number.
    partial_frames: HashMap<u64, Vec<u8>>,
    /// The connections with a protocol version below 5.
    without_sharing: HashSet<u64>,
}

#[pymethods]
impl Inbox {
    #[new]
    fn create() -> Self {
        Inbox::default()
    }

    /// Add the frames received in one socket read. This normally returns None. If the data contains
    /// a ping or an invalid frame, it returns two byte strings instead. The first holds the replies
    /// to any pings. The second holds the unparsed data, starting at the first invalid frame.
    fn feed<'py>(
        &mut self,
        py: Python<'py>,
        number: u64,
        data: &[u8],
    ) -> Option<(Bound<'py, PyBytes>, Bound<'py, PyBytes>)> {
        let mut rest = Vec::new();
        let mut pongs = Vec::new();
        if !self.partial_frames.is_empty() {
            rest = self.partial_frames.remove(&number).unwrap_or_default();
        }
        let may_share = self.without_sharing.is_empty() || !self.without_sharing.contains(&number);
        let is_valid = self
            .batch
            .feed(number, may_share, data, &mut rest, &mut pongs);
        if is_valid && !rest.is_empty() {
            self.partial_frames
                .insert(number, std::mem::take(&mut rest));
        }
        (!is_valid || !pongs.is_empty())
            .then(|| (PyBytes::new(py, &pongs), PyBytes::new(py, &rest)))
    }

    /// Add a connection. `body` is the body of its `CONNECT` run.
    fn connect(&mut self, number: u64, body: &[u8], may_share: bool) -> PyResult<()> {
        if !may_share {
            self.without_sharing.insert(number);
        }
        self.add(number, batch::CONNECT, &[body])
    }

    /// Record that a connection has closed.
    fn detach(&mut self, number: u64) -> PyResult<()> {
        self.partial_frames.remove(&number);
        self.without_sharing.remove(&number);
        self.add(number, batch::DETACH, &[])
    }

    /// Queue version 3 requests, as encoded by
    /// `ticketing_server.protocol.commands.encode_commands`.
    fn version_3(&mut self, number: u64, requests: &[u8]) -> PyResult<()> {
        self.add(number, batch::COMMANDS, &[requests])
    }

    /// Add an operator's request to force-release a ticket.
    fn force_release(&mut self, token: &[u8], key: &[u8]) -> PyResult<()> {
        self.add(0, batch::FORCED, &[token, key])
    }

    /// Whether the inbox has no commands to execute.
    fn is_empty(&self) -> bool {
        self.batch.runs.is_empty()
    }
}

impl Inbox {
    fn add(&mut self, number: u64, kind: u8, body: &[&[u8]]) -> PyResult<()> {
        self.batch
            .push(number, kind, body)
            .map_err(PyValueError::new_err)
    }
}

#[pymodule]
mod ticketing_engine {
    /// The interface version, which the server uses to detect an incompatible package. It must
    /// match the version in `ticketing_server/table/compiled.py`.
    #[pymodule_export]
    const INTERFACE: u32 = 12;

    #[pymodule_export]
    use super::inspect::{
        counts, holders, keys, oldest_arrived_ns, oldest_began_ns, oldest_of, oldest_waiter, queue,
        sizes, slot_of, stuck, waiters,
    };
    #[pymodule_export]
    use super::{Inbox, PyTable};
}
