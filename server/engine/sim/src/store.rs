//! The store and the small files, with the methods and exceptions of the Python package.

use std::io;
use std::sync::Arc;

use pyo3::exceptions::PyValueError;
use pyo3::prelude::*;
use ticketing_node::cluster::founding::paused_after_cut;
use ticketing_node::cluster::snapshot_file;
use ticketing_node::cluster::successor::stored_succession;
use ticketing_node::raft::messages::{Entry, Snapshot};
use ticketing_node::raft::saves::Save;
use ticketing_node::raft::succession::Succession;
use ticketing_node::storage::identity::Identity;
use ticketing_node::storage::reader::{Reader, SnapshotError};
use ticketing_node::storage::records::Mark;
use ticketing_node::storage::replaced;
use ticketing_node::storage::stop_files::{self, StopFile};
use ticketing_node::storage::store::{Opened, Sizes, Store, stage_snapshot};

use crate::directory::{PyDirectory, io_error, open_result};
use crate::entropy_of;
use crate::values::{As, Object, class};

/// Read the evicted payloads of consecutive entries, and return how many there were.
pub fn refill(entries: &mut [Entry], reader: &Reader) -> io::Result<usize> {
    let is_evicted = |entry: &Entry| entry.payload.cached().is_none();
    let (Some(first), Some(last)) = (
        entries.iter().position(is_evicted),
        entries.iter().rposition(is_evicted),
    ) else {
        return Ok(0);
    };
    let stored = reader.read_entries(entries[first].index, entries[last].index, usize::MAX)?;
    for (entry, stored) in entries[first..].iter_mut().zip(stored) {
        let head = |entry: &Entry| {
            (
                entry.index,
                entry.term,
                entry.kind,
                entry.stamp,
                entry.size(),
            )
        };
        assert_eq!(
            head(entry),
            head(&stored),
            "the disk has another entry than the log"
        );
        *entry = stored;
    }
    Ok(last + 1 - first)
}

#[pyclass(unsendable, name = "Store", module = "ticketing_rust_node")]
pub struct PyStore {
    /// A node starts from this, so that it gets the log without its payloads.
    pub opened: Opened,
    pub directory: Arc<PyDirectory>,
}

impl PyStore {
    fn run<T>(&mut self, call: impl FnOnce(&mut Store) -> io::Result<T>) -> PyResult<T> {
        self.directory
            .run(|| call(&mut self.opened.store))?
            .map_err(io_error)
    }
}

#[pymethods]
impl PyStore {
    #[staticmethod]
    fn open<'py>(
        directory: &Object<'py>,
        entropy: &Object,
        sizes: As<Sizes>,
    ) -> PyResult<Object<'py>> {
        let py = directory.py();
        let directory = PyDirectory::new(directory)?;
        let opened =
            directory.run(|| Store::open(directory.clone(), &mut *entropy_of(entropy), sizes.0))?;
        let opened = open_result(py, opened)?;
        let mut restored = opened.restored.clone();
        let file = opened.snapshot_file.clone();
        let mut store = PyStore { opened, directory };
        store.run(|store| refill(&mut restored.entries, store.reader()))?;
        let identity = store.identity();
        class!(py, "storage.store", Opened).call1((store, As(restored), file, identity))
    }

    #[getter]
    fn identity(&self) -> As<Identity> {
        As(self.opened.store.identity.clone())
    }

    #[getter]
    fn notes(&self) -> Vec<String> {
        self.opened.store.notes.clone()
    }

    #[getter]
    fn was_cut(&self) -> bool {
        self.opened.store.was_cut
    }

    #[getter]
    fn is_full(&self) -> bool {
        self.opened.store.shortage().is_some()
    }

    #[getter]
    fn snapshot(&self) -> As<Option<Snapshot>> {
        As(self.opened.store.reader().mark().map(|mark| mark.snapshot))
    }

    #[getter]
    fn wal_bytes(&mut self) -> PyResult<u64> {
        self.run(|store| store.reader().wal_bytes())
    }

    #[pyo3(signature = (saves, install = None))]
    fn write(&mut self, saves: As<Vec<Save>>, install: Option<&[u8]>) -> PyResult<()> {
        self.run(|store| store.write(&saves.0, install))
    }

    fn stage_snapshot(&mut self, snapshot: As<Snapshot>, file: &[u8]) -> PyResult<As<Mark>> {
        self.run(|store| stage_snapshot(&**store.directory(), snapshot.0, file))
            .map(As)
    }

    fn mark_snapshot(&mut self, mark: As<Mark>) -> PyResult<()> {
        self.run(|store| store.mark_snapshot(mark.0))
    }

    fn put_snapshot(&mut self, snapshot: As<Snapshot>, file: &[u8]) -> PyResult<()> {
        let mark = self.stage_snapshot(snapshot, file)?;
        self.mark_snapshot(mark)
    }

    fn read_snapshot(&self, py: Python<'_>, index: u64) -> PyResult<Option<Vec<u8>>> {
        let bad = class!(py, "storage.store", BadSnapshot);
        self.directory
            .run(|| self.opened.store.reader().read_snapshot(index))?
            .map_err(|error| match error {
                SnapshotError::Bad(text) => PyErr::from_type(bad.clone(), text),
                SnapshotError::Io(error) => io_error(error),
            })
    }

    fn drop_through(&mut self, index: u64) -> PyResult<()> {
        self.run(|store| store.drop_through(index))
    }

    fn note_cluster(&mut self, cluster_id: Vec<u8>) -> PyResult<()> {
        self.run(|store| store.note_cluster(cluster_id))
    }

    fn prepare(&mut self) -> PyResult<()> {
        self.directory.run(|| self.opened.store.prepare())
    }

    fn read_entries(&mut self, first: u64, last: u64) -> PyResult<As<Vec<Entry>>> {
        self.run(|store| store.reader().read_entries(first, last, usize::MAX))
            .map(As)
    }

    fn make_snapshot(&self, index: u64) -> PyResult<(Vec<u8>, Vec<u8>)> {
        let made = self
            .directory
            .run(|| snapshot_file::make(self.opened.store.reader(), index))?;
        made.map(|(file, checksum)| (file, checksum.into()))
            .map_err(PyValueError::new_err)
    }

    fn paused_after_cut(&mut self, grace_ms: u64) -> PyResult<Option<(As<Save>, Vec<u8>)>> {
        let paused = self
            .directory
            .run(|| paused_after_cut(&mut self.opened, grace_ms))?
            .map_err(PyValueError::new_err)?;
        Ok(paused.map(|(save, file)| (As(save), file)))
    }

    fn stored_succession(&mut self) -> PyResult<As<Succession>> {
        let found = self
            .directory
            .run(|| stored_succession(&mut self.opened))?
            .map_err(io_error)?;
        found.map(As).map_err(PyValueError::new_err)
    }
}

#[pyfunction]
pub fn refuse_if_stopped(directory: &Object) -> PyResult<()> {
    let py = directory.py();
    let directory = PyDirectory::new(directory)?;
    open_result(
        py,
        directory.run(|| stop_files::refuse_if_stopped(&*directory))?,
    )
}

#[pyfunction]
pub fn write_stop_file(directory: &Object, name: &str) -> PyResult<()> {
    let file = StopFile::ALL.into_iter().find(|file| file.name() == name);
    let file = file.ok_or_else(|| PyValueError::new_err(format!("{name} is not a stop file")))?;
    let directory = PyDirectory::new(directory)?;
    directory
        .run(|| stop_files::write_stop_file(&*directory, file))?
        .map_err(io_error)
}

#[pyfunction]
pub fn write_replaced(directory: &Object, succession: As<Succession>) -> PyResult<()> {
    let directory = PyDirectory::new(directory)?;
    directory
        .run(|| replaced::write_replaced(&*directory, &succession.0))?
        .map_err(io_error)
}
