//! Converts the lock table's events to the names and fields that the Python table reports.

use pyo3::prelude::*;
use pyo3::types::{PyBytes, PyDict, PyTuple};
use ticketing_table::counts::{Event, Hold, Obstacle, Wait};

pub type Named<'py> = (&'static str, Bound<'py, PyDict>);

pub fn convert(py: Python<'_>, event: Event) -> PyResult<Named<'_>> {
    let fields = PyDict::new(py);
    let set_keys = |keys: &[Vec<u8>]| {
        let keys = PyTuple::new(py, keys.iter().map(|key| PyBytes::new(py, key)))?;
        fields.set_item("keys", keys)
    };
    let set_ticket = |token: u64, client: u64, held_ns: u64| {
        fields.set_item("token", token)?;
        fields.set_item("client_id", client)?;
        fields.set_item("held_ns", held_ns)
    };
    let set_hold = |hold: Hold| set_ticket(hold.token, hold.client, hold.held_ns);
    let set_wait = |wait: Wait| {
        fields.set_item("waiter", wait.client)?;
        fields.set_item("waited_ns", wait.waited_ns)
    };
    let name = match event {
        Event::Ended(name, keys, token, client, held_ns) => {
            set_keys(&keys)?;
            set_ticket(token, client, held_ns)?;
            name
        }
        Event::Slow {
            keys,
            hold,
            reason,
            next,
        } => {
            set_keys(&keys)?;
            set_hold(hold)?;
            fields.set_item("reason", reason)?;
            next.map(set_wait).transpose()?;
            "slow_hold"
        }
        Event::Contended(contended, hold, wait) => {
            set_keys(&[contended.key])?;
            fields.set_item("total_wait_ns", contended.total_wait_ns)?;
            fields.set_item("waits", contended.waits)?;
            fields.set_item("gave_up", contended.gave_up)?;
            set_hold(hold)?;
            set_wait(wait)?;
            "key_contended"
        }
        Event::GaveUp(gave_up) => {
            set_keys(&gave_up.keys)?;
            match gave_up.obstacle {
                Obstacle::Ticket(hold) => set_hold(hold)?,
                Obstacle::Waiter { client, .. } => {
                    fields.set_item("by", "waiter")?;
                    fields.set_item("client_id", client)?;
                }
                Obstacle::Pause => fields.set_item("by", "pause")?,
            }
            fields.set_item("reason", gave_up.reason)?;
            fields.set_item("waited_for", PyBytes::new(py, &gave_up.waited_for))?;
            fields.set_item("waiters", gave_up.waiters)?;
            set_wait(gave_up.wait)?;
            gave_up.name()
        }
        Event::Stuck {
            keys,
            token,
            client,
            held_ns,
            waited_for,
        } => {
            set_keys(&keys)?;
            set_ticket(token, client, held_ns)?;
            fields.set_item("waited_for", PyBytes::new(py, &waited_for))?;
            "key_stuck"
        }
        Event::OldToken(key, token, client) => {
            set_keys(&[key])?;
            fields.set_item("token", token)?;
            fields.set_item("client_id", client)?;
            "grace_too_short"
        }
        Event::Forbidden(keys, client) => {
            set_keys(&keys)?;
            fields.set_item("client_id", client)?;
            "request_forbidden"
        }
        Event::Limit(resource, limit) => {
            fields.set_item("resource", resource)?;
            fields.set_item("limit", limit)?;
            "limit_reached"
        }
    };
    Ok((name, fields))
}
