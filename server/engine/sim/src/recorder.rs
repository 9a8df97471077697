//! A `NodeIo` that records its calls. Python plays them afterwards, when it may call the node
//! again.

use pyo3::prelude::*;
use pyo3::types::PyTuple;
use ticketing_node::cluster::effects::NodeIo;
use ticketing_node::cluster::values::{Compacted, File, Outgoing};
use ticketing_node::raft::messages::Body;
use ticketing_node::raft::saves::Save;
use ticketing_node::raft::succession::Succession;
use ticketing_node::storage::reader::Reader;
use ticketing_node::storage::stop_files::StopFile;

use crate::directory::io_error;
use crate::store::refill;
use crate::values::As;

/// The name of a method of the Python `NodeIo`, and its arguments.
pub type Call<'py> = (&'static str, Bound<'py, PyTuple>);

pub struct Recorder<'a, 'py> {
    py: Python<'py>,
    reader: &'a Reader,
    calls: Vec<PyResult<Call<'py>>>,
    /// How many payloads were read from the disk for peers.
    pub refilled: usize,
}

impl<'a, 'py> Recorder<'a, 'py> {
    pub fn new(py: Python<'py>, reader: &'a Reader) -> Self {
        Recorder {
            py,
            reader,
            calls: Vec::new(),
            refilled: 0,
        }
    }

    pub fn into_calls(self) -> PyResult<Vec<Call<'py>>> {
        self.calls.into_iter().collect()
    }

    fn record(
        &mut self,
        name: &'static str,
        arguments: impl IntoPyObject<'py, Output = Bound<'py, PyTuple>, Error = PyErr>,
    ) {
        self.calls.push(
            arguments
                .into_pyobject(self.py)
                .map(|arguments| (name, arguments)),
        );
    }
}

impl NodeIo for Recorder<'_, '_> {
    fn send(&mut self, message: Outgoing) {
        let mut message = match message {
            Outgoing::Found(found) => return self.record("send", (As(found),)),
            Outgoing::Raft(message) => message,
        };
        match &mut message.body {
            Body::InstallSnapshot(_) => return self.record("send_snapshot", (As(message),)),
            // No segment can be deleted or damaged before this read, so a failure is a bug.
            Body::Append(append) => match refill(&mut append.entries, self.reader) {
                Ok(count) => self.refilled += count,
                Err(error) => return self.calls.push(Err(io_error(error))),
            },
            _ => {}
        }
        self.record("send", (As(message),));
    }

    fn save(&mut self, save: Save, install: Option<File>) {
        self.record("save", (As(save), install.as_deref()));
    }

    fn store_snapshot(
        &mut self,
        Compacted {
            snapshot,
            file,
            base_index,
        }: Compacted,
    ) {
        self.record("store_snapshot", (As(snapshot), &*file, base_index));
    }

    fn make_snapshot(&mut self, index: u64) {
        self.record("make_snapshot", (index,));
    }

    fn read_entries(&mut self, first: u64, last: u64) {
        self.record("read_entries", (first, last));
    }

    fn store_cluster_id(&mut self, cluster_id: Vec<u8>) {
        self.record("store_cluster_id", (cluster_id,));
    }

    fn store_succession(&mut self, succession: Succession) {
        self.record("store_succession", (As(succession),));
    }

    fn disconnect(&mut self, node_id: u64, reason: &'static str) {
        self.record("disconnect", (node_id, reason));
    }

    fn write_stop_file(&mut self, file: StopFile) {
        self.record("write_stop_file", (file.name(),));
    }

    fn end(&mut self, reason: String) {
        self.record("end", (reason,));
    }
}
