//! Converts between the node's values and the Python server's, so that results compare with `==`.

use pyo3::IntoPyObjectExt;
use pyo3::exceptions::{PyTypeError, PyValueError};
use pyo3::prelude::*;
use pyo3::types::{PyBytes, PyList, PyTuple};
use ticketing_node::cluster::values::SnapshotPolicy;
use ticketing_node::dispatcher::{Limits, Secret};
use ticketing_node::formats_gen::CLUSTER_ID_BYTES;
use ticketing_node::peers::messages::{CardExtras, Found, PeerHello};
use ticketing_node::raft::configuration::{Configuration, Member};
use ticketing_node::raft::leader::Transfer;
use ticketing_node::raft::messages::*;
use ticketing_node::raft::saves::Save;
use ticketing_node::raft::state::{Effects, Restored};
use ticketing_node::raft::succession::Succession;
use ticketing_node::raft::timing::{Timing, Windows};
use ticketing_node::storage::identity::Identity;
use ticketing_node::storage::records::Mark;
use ticketing_node::storage::store::Sizes;

pub type Object<'py> = Bound<'py, PyAny>;

pub trait ToPython {
    fn to_python<'py>(&self, py: Python<'py>) -> PyResult<Object<'py>>;
}

pub trait FromPython: Sized {
    fn from_python(object: &Object) -> PyResult<Self>;
}

/// An argument or a result that is converted with these traits.
pub struct As<T>(pub T);

impl<'py, T: FromPython> FromPyObject<'_, 'py> for As<T> {
    type Error = PyErr;

    fn extract(object: Borrowed<'_, 'py, PyAny>) -> PyResult<Self> {
        T::from_python(&object).map(As)
    }
}

impl<'py, T: ToPython> IntoPyObject<'py> for As<T> {
    type Target = PyAny;
    type Output = Object<'py>;
    type Error = PyErr;

    fn into_pyobject(self, py: Python<'py>) -> PyResult<Object<'py>> {
        self.0.to_python(py)
    }
}

/// Return a class from a module of `ticketing_server`.
macro_rules! class {
    ($py:expr, $module:literal, $name:ident) => {{
        static CLASS: pyo3::sync::PyOnceLock<Py<pyo3::types::PyType>> =
            pyo3::sync::PyOnceLock::new();
        CLASS.import(
            $py,
            concat!("ticketing_server.", $module),
            stringify!($name),
        )?
    }};
}

/// Convert an attribute of a Python object.
macro_rules! field {
    ($object:expr, $name:ident) => {
        $crate::values::FromPython::from_python(
            &$object.getattr(pyo3::intern!($object.py(), stringify!($name)))?,
        )?
    };
}

pub(crate) use {class, field};

/// Convert types that PyO3 knows.
macro_rules! plain {
    ($($type:ty),*) => {$(
        impl ToPython for $type {
            fn to_python<'py>(&self, py: Python<'py>) -> PyResult<Object<'py>> {
                self.into_bound_py_any(py)
            }
        }

        impl FromPython for $type {
            fn from_python(object: &Object) -> PyResult<Self> {
                object.extract()
            }
        }
    )*};
}

plain!(
    bool,
    u8,
    u16,
    u32,
    u64,
    i64,
    usize,
    String,
    (u8, u8),
    Member,
    Vec<u8>,
    [u8; CLUSTER_ID_BYTES]
);

/// Convert vectors to this Python type, and from anything iterable.
macro_rules! sequence {
    ($python:ident: $($type:ty),*) => {$(
        impl ToPython for Vec<$type> {
            fn to_python<'py>(&self, py: Python<'py>) -> PyResult<Object<'py>> {
                let items: PyResult<Vec<_>> = self.iter().map(|item| item.to_python(py)).collect();
                Ok($python::new(py, items?)?.into_any())
            }
        }

        impl FromPython for Vec<$type> {
            fn from_python(object: &Object) -> PyResult<Self> {
                object.try_iter()?.map(|item| FromPython::from_python(&item?)).collect()
            }
        }
    )*};
}

sequence!(PyTuple: Entry, Member, Save, Vec<u8>, [u8; CLUSTER_ID_BYTES]);
sequence!(PyList: Message, u64);

/// Convert structs whose Python classes have the same names and fields, listed in Python's order.
macro_rules! record {
    ($($module:literal $name:ident { $($field:ident),* })*) => {$(
        impl ToPython for $name {
            fn to_python<'py>(&self, py: Python<'py>) -> PyResult<Object<'py>> {
                class!(py, $module, $name).call1(PyTuple::new(py, [$(self.$field.to_python(py)?),*])?)
            }
        }

        impl FromPython for $name {
            fn from_python(object: &Object) -> PyResult<Self> {
                Ok($name { $($field: field!(object, $field)),* })
            }
        }
    )*};
}

record! {
    "raft.messages" Entry { index, term, kind, stamp, payload }
    "raft.messages" HardState { term, vote }
    "raft.messages" Snapshot { index, term, stamp, configuration }
    "raft.configuration" Configuration { cluster_id, members, slots }
    "raft.saves" Save { number, hard_state, snapshot, entries }
    "raft.state" Restored { hard_state, snapshot, entries }
    "raft.state" Effects { save, now, after_sync, after, committed, elected }
    "raft.leader" Transfer { target, until_ns, is_sent }
    "raft.succession" Succession { cluster_id, ousted, pending }
    "raft.timing" Windows { append_bytes, messages, bytes, unsynced_entries, uncommitted_bytes }
    "raft.timing" Timing {
        heartbeat_ns, election_min_ns, election_span_ns, leader_gone_span_ns, retry_min_ns,
        retry_span_ns, vote_refusal_ns, leader_lease_ns, slow_links_ns, extra_max_ns, step_down_ns,
        sync_hangs_ns, sync_lag_factor, sync_dead_ns, sync_grace_max_ns, stall_ns, transfer_ns,
        snapshot_retry_ns, replace_ns, delivery_ns, delivery_round_trips, snapshot_delivery_ns,
        no_leader_lease_max_ns, backoff_ns, backoff_max_ns, backoff_reset_ns, futile_step_down_ns
    }
    "storage.identity" Identity { node_id, cluster_id, has_log, log_id }
    "storage.records" Mark { snapshot, file_bytes, file_crc }
    "storage.store" Sizes { first, largest }
    "peers.messages" CardExtras { restart_grace_ms, succession, is_alone }
    "peers.messages" PeerHello { node_id, slot, cluster_id, is_empty, client_address, versions, extras }
    "peers.messages" Found { sender, to, entry }
}

/// Convert messages, each of which has a Python class that begins with the common fields.
macro_rules! messages {
    ($($name:ident { $($field:ident),* })* ; $($bare:ident),*) => {
        impl ToPython for Message {
            fn to_python<'py>(&self, py: Python<'py>) -> PyResult<Object<'py>> {
                let Message { sender, to, term, body } = self;
                match body {
                    $(Body::$name(body) => {
                        class!(py, "raft.messages", $name).call1((sender, to, term, $(body.$field.to_python(py)?),*))
                    })*
                    $(Body::$bare => class!(py, "raft.messages", $bare).call1((sender, to, term)),)*
                }
            }
        }

        impl FromPython for Message {
            fn from_python(object: &Object) -> PyResult<Self> {
                let body = match object.get_type().name()?.to_str()? {
                    $(stringify!($name) => Body::$name($name { $($field: field!(object, $field)),* }),)*
                    $(stringify!($bare) => Body::$bare,)*
                    other => return Err(PyTypeError::new_err(format!("{other} is not a Raft message"))),
                };
                Ok(Message { sender: field!(object, sender), to: field!(object, to), term: field!(object, term), body })
            }
        }
    };
}

messages! {
    Append { prev_index, prev_term, entries, commit, round }
    AppendReply { accepted, index, hint_index, hint_term, round }
    Heartbeat { commit, round }
    HeartbeatReply { round, received, has_given_way, is_receiving, extra_ms }
    VoteRequest { pre, last_index, last_term, transfer }
    VoteReply { campaign, pre, granted }
    InstallSnapshot { snapshot, round };
    TimeoutNow, Reverted
}

impl ToPython for str {
    fn to_python<'py>(&self, py: Python<'py>) -> PyResult<Object<'py>> {
        self.into_bound_py_any(py)
    }
}

impl<T: ToPython> ToPython for Option<T> {
    fn to_python<'py>(&self, py: Python<'py>) -> PyResult<Object<'py>> {
        self.as_ref()
            .map_or_else(|| Ok(py.None().into_bound(py)), |value| value.to_python(py))
    }
}

impl<T: FromPython> FromPython for Option<T> {
    fn from_python(object: &Object) -> PyResult<Self> {
        (!object.is_none())
            .then(|| T::from_python(object))
            .transpose()
    }
}

impl ToPython for Payload {
    fn to_python<'py>(&self, py: Python<'py>) -> PyResult<Object<'py>> {
        let bytes = self
            .cached()
            .ok_or_else(|| PyValueError::new_err("an evicted payload was not read"))?;
        Ok(PyBytes::new(py, bytes).into_any())
    }
}

impl FromPython for Payload {
    fn from_python(object: &Object) -> PyResult<Self> {
        Ok(object.extract::<&[u8]>()?.to_vec().into())
    }
}

// Python has no `cached_bytes` or `step_bytes`, and says "never" with a negative `copy_cost`. Its
// `bytes_max` limits the memory of payloads, which the Rust node evicts.

impl ToPython for SnapshotPolicy {
    fn to_python<'py>(&self, py: Python<'py>) -> PyResult<Object<'py>> {
        let SnapshotPolicy {
            entries,
            bytes,
            files,
            copy_cost,
            trailing,
            trailing_bytes,
            log_bytes,
            ..
        } = *self;
        let copy_cost = copy_cost.map_or(-1, |cost| cost as i64);
        let fields = (
            entries,
            bytes,
            files,
            copy_cost,
            trailing,
            trailing_bytes,
            log_bytes,
        );
        class!(py, "cluster.values", SnapshotPolicy).call1(fields)
    }
}

impl FromPython for SnapshotPolicy {
    fn from_python(object: &Object) -> PyResult<Self> {
        let copy_cost: i64 = field!(object, copy_cost);
        Ok(SnapshotPolicy {
            entries: field!(object, entries),
            bytes: field!(object, bytes),
            files: field!(object, files),
            copy_cost: copy_cost.try_into().ok(),
            trailing: field!(object, trailing),
            trailing_bytes: field!(object, trailing_bytes),
            log_bytes: field!(object, log_bytes),
            ..SnapshotPolicy::default()
        })
    }
}

impl FromPython for Limits {
    fn from_python(object: &Object) -> PyResult<Self> {
        Ok(Limits {
            connections: field!(object, connections),
            handshakes: field!(object, handshakes_max),
            waiters_per_key: field!(object, waiters_per_key),
            waiters: field!(object, waiters),
            held_keys: field!(object, held_keys),
            unsent_bytes: field!(object, unsent_bytes),
            max_lease_ms: field!(object, max_lease_ms),
            keepalive_s: field!(object, keepalive_s),
            reattach_grace_ms: field!(object, reattach_grace_ms),
            restart_grace_ms: field!(object, restart_grace_ms),
            slow_hold_ms: field!(object, slow_hold_ms),
            weight: field!(object, weight),
            ..Limits::default()
        })
    }
}

impl FromPython for Vec<Secret> {
    fn from_python(object: &Object) -> PyResult<Self> {
        let secret_of = |named: Object| {
            let (name, value): (String, Vec<u8>) = (field!(named, name), field!(named, value));
            Ok(Secret {
                prefix: field!(named, prefix),
                ..Secret::new(&name, &value).map_err(PyValueError::new_err)?
            })
        };
        object.try_iter()?.map(|named| secret_of(named?)).collect()
    }
}
