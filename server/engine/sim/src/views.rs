//! The read-only views of `server/sim/ticketing_sim/node_view.py`. They follow the node as it
//! changes.

use pyo3::prelude::*;
use ticketing_node::raft::configuration::Configuration;
use ticketing_node::raft::messages::Snapshot;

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
        checksum: Vec<u8> = node.replica().checksum.into(),
    }

    fn dump(&self) -> PyResult<Vec<u8>> {
        guarded(|| self.0.borrow().replica().dump())
    }
}
