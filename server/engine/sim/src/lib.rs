//! Lets the simulator and the tests call `ticketing-node` with the Python server's own value
//! classes. `server/sim/ticketing_rust_node.pyi` describes the module.

mod directory;
mod node;
mod raft;
mod recorder;
mod store;
mod values;
mod views;

use std::panic::{AssertUnwindSafe, catch_unwind};

use pyo3::exceptions::PyException;
use pyo3::prelude::*;
use pyo3::types::PyDict;
use ticketing_node::Entropy;
use ticketing_node::cluster::entries::{
    BYTES_MAX, REQUESTS_MAX, SHARE_MAX, WORK_MAX, WORK_PER_TURN,
};
use ticketing_node::cluster::values::SnapshotPolicy;
use ticketing_node::raft::messages::ENTRY_OVERHEAD_BYTES;
use ticketing_node::raft::timing::{Timing, Windows};
use ticketing_node::storage::store::Sizes;

use crate::values::{As, Object};

pyo3::create_exception!(ticketing_rust_node, Panic, PyException);

/// Run Rust code, and turn a panic into `Panic`. PyO3's own exception doesn't derive from
/// `Exception`, so it would end a whole run of seeds.
fn guarded<T>(call: impl FnOnce() -> T) -> PyResult<T> {
    catch_unwind(AssertUnwindSafe(call)).map_err(|payload| {
        let text = payload
            .downcast_ref::<String>()
            .map(String::as_str)
            .or(payload.downcast_ref::<&str>().copied());
        Panic::new_err(text.unwrap_or("a panic without a message").to_owned())
    })
}

/// Draw from a Python iterator. It must not refer to its user, because the collector can't see that
/// cycle.
fn entropy_of(numbers: &Object) -> Entropy {
    let numbers = numbers.clone().unbind();
    Box::new(move || {
        let drawn = Python::attach(|py| {
            numbers
                .bind(py)
                .call_method0(pyo3::intern!(py, "__next__"))?
                .extract()
        });
        drawn.expect("another random number")
    })
}

/// Return the defaults and limits that both languages must share, by their Python names.
#[pyfunction]
fn defaults(py: Python<'_>) -> PyResult<Bound<'_, PyDict>> {
    let found = PyDict::new(py);
    found.set_item("Timing", As(Timing::default()))?;
    found.set_item("Windows", As(Windows::default()))?;
    found.set_item("SnapshotPolicy", As(SnapshotPolicy::default()))?;
    found.set_item("Sizes", As(Sizes::default()))?;
    found.set_item("REQUESTS_MAX", REQUESTS_MAX)?;
    found.set_item("BYTES_MAX", BYTES_MAX)?;
    found.set_item("WORK_MAX", WORK_MAX)?;
    found.set_item("SHARE_MAX", SHARE_MAX)?;
    found.set_item("WORK_PER_TURN", WORK_PER_TURN)?;
    found.set_item("ENTRY_OVERHEAD_BYTES", ENTRY_OVERHEAD_BYTES)?;
    Ok(found)
}

#[pymodule]
fn ticketing_rust_node(module: &Bound<'_, PyModule>) -> PyResult<()> {
    module.add("Panic", module.py().get_type::<Panic>())?;
    module.add("RAFT_STATE", raft::RAFT_STATE)?;
    module.add("PEER_STATE", raft::PEER_STATE)?;
    module.add_class::<raft::PyRaft>()?;
    module.add_class::<store::PyStore>()?;
    module.add_class::<node::PyNode>()?;
    module.add_function(wrap_pyfunction!(defaults, module)?)?;
    module.add_function(wrap_pyfunction!(store::refuse_if_stopped, module)?)?;
    module.add_function(wrap_pyfunction!(store::write_stop_file, module)?)?;
    module.add_function(wrap_pyfunction!(store::write_replaced, module)?)
}
