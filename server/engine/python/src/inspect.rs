//! Read-only table queries for inspection and metrics.

use pyo3::exceptions::PyLookupError;
use pyo3::prelude::*;
use pyo3::types::{PyBytes, PyDict, PyTuple};
use ticketing_table::counts::{ANSWERS, BOUNDS_NS, ENDS, Histogram, OPS, WAITS};
use ticketing_table::keys::KeyRefs;
use ticketing_table::slab::NONE;
use ticketing_table::table::Table;

use crate::PyTable;

fn id(py: Python<'_>, number: u64) -> Bound<'_, PyBytes> {
    PyBytes::new(py, &number.to_be_bytes())
}

fn names<'py>(py: Python<'py>, table: &Table, names: &KeyRefs) -> PyResult<Bound<'py, PyTuple>> {
    PyTuple::new(
        py,
        names
            .cells()
            .iter()
            .map(|&cell| PyBytes::new(py, table.keys.bytes(cell))),
    )
}

/// Return a ticket as a tuple with the fields of `TicketRecord`.
fn ticket_row<'py>(py: Python<'py>, table: &Table, number: u32) -> PyResult<Bound<'py, PyTuple>> {
    let ticket = &table.tickets[number];
    let keys = names(py, table, &ticket.keys)?;
    let label = PyBytes::new(py, table.label_of(number));
    let owner = id(py, ticket.owner);
    let client = id(py, ticket.client);
    (
        ticket.token,
        keys,
        owner,
        client,
        ticket.began_ns,
        table.lease_end(number),
        ticket.keys.limit(),
        label,
        table.is_stuck(number),
    )
        .into_pyobject(py)
}

/// Return a waiter's index and fields as a tuple.
fn waiter_row<'py>(py: Python<'py>, table: &Table, number: u32) -> PyResult<Bound<'py, PyTuple>> {
    let waiter = &table.waiters[number];
    let link = table
        .links
        .get(waiter.link)
        .map(|link| (link.term, link.number));
    let keys = names(py, table, &waiter.keys)?;
    (
        number,
        waiter.joined,
        id(py, waiter.client),
        keys,
        link,
        waiter.joined_ns,
        waiter.wait_end_ns,
        waiter.keys.limit(),
    )
        .into_pyobject(py)
}

fn histogram(times: &Histogram) -> (Vec<u64>, u128) {
    (times.counts.to_vec(), times.sum_ns)
}

/// Return the token, client and limit of a key's oldest ticket, or None.
#[pyfunction]
pub fn oldest_of<'py>(
    table: &PyTable,
    py: Python<'py>,
    key: &[u8],
) -> PyResult<Option<(u64, Bound<'py, PyBytes>, u16)>> {
    let table = table.read()?;
    Ok(table
        .tickets
        .get(table.ticket_of(key))
        .map(|ticket| (ticket.token, id(py, ticket.client), ticket.keys.limit())))
}

/// Return when the oldest of all tickets was granted, or None.
#[pyfunction]
pub fn oldest_began_ns(table: &PyTable) -> PyResult<Option<u64>> {
    Ok(table.read()?.oldest_began_ns())
}

/// Return when the first waiter arrived that isn't a standby, or None.
#[pyfunction]
pub fn oldest_arrived_ns(table: &PyTable) -> PyResult<Option<u64>> {
    Ok(table.read()?.oldest_arrived_ns())
}

/// Return the first waiter that isn't a standby, or None.
#[pyfunction]
pub fn oldest_waiter<'py>(
    table: &PyTable,
    py: Python<'py>,
) -> PyResult<Option<Bound<'py, PyTuple>>> {
    let table = table.read()?;
    let row = |number| waiter_row(py, table, number);
    table.oldest_waiter().map(row).transpose()
}

/// Return the key that each stuck ticket has kept others from, by token.
#[pyfunction]
pub fn stuck<'py>(table: &PyTable, py: Python<'py>) -> PyResult<Bound<'py, PyDict>> {
    let table = table.read()?;
    let keys = PyDict::new(py);
    for found in table.stuck(0) {
        let key = PyBytes::new(py, table.keys.bytes(found.cell));
        keys.set_item(table.tickets[found.ticket].token, key)?;
    }
    Ok(keys)
}

/// Return up to `limit` of a key's tickets, starting after the token `after`.
#[pyfunction]
pub fn holders<'py>(
    table: &PyTable,
    py: Python<'py>,
    key: &[u8],
    after: u64,
    limit: usize,
) -> PyResult<Vec<Bound<'py, PyTuple>>> {
    let table = table.read()?;
    let (_, tickets) = table.holders_of(table.keys.find(key), after);
    tickets
        .take(limit)
        .map(|number| ticket_row(py, table, number))
        .collect()
}

/// Return a key's numbers of attached waiters, detached waiters and holders, and the smallest limit
/// among the holders. Return None if the key is free and has no waiters.
#[allow(clippy::type_complexity)]
#[pyfunction]
pub fn slot_of(
    table: &PyTable,
    key: &[u8],
) -> PyResult<Option<(usize, usize, usize, Option<u16>)>> {
    let table = table.read()?;
    let Some(cell) = table.keys.get(table.keys.find(key)) else {
        return Ok(None);
    };
    let (attached, detached) = table
        .queues
        .get(cell.queue)
        .map_or((0, 0), |queue| (queue.attached(), queue.detached));
    Ok(Some(match table.holders_with(cell.ticket) {
        Some(holders) => (
            attached,
            detached,
            holders.tickets.len(),
            Some(holders.limit()),
        ),
        None if cell.ticket == NONE => (attached, detached, 0, None),
        None => (attached, detached, 1, Some(1)),
    }))
}

/// Return a page of the keys that are held or have waiters, together with a cursor for the next
/// page. A page contains up to `limit` keys, in no particular order. Pass a cursor of 0 for the
/// first page. The returned cursor is None if there are no more keys.
#[pyfunction]
pub fn keys<'py>(
    table: &PyTable,
    py: Python<'py>,
    begin: u32,
    limit: usize,
) -> PyResult<(Vec<Bound<'py, PyBytes>>, Option<u32>)> {
    let mut found = Vec::new();
    for (number, key) in table.read()?.keys.iter_from(begin) {
        if found.len() == limit {
            return Ok((found, Some(number)));
        }
        found.push(PyBytes::new(py, key));
    }
    Ok((found, None))
}

/// Return up to `limit` waiters in arrival order, starting after the waiter identified by `place`
/// (its index and sequence number). Raise `LookupError` if that waiter has been removed.
#[pyfunction]
pub fn waiters<'py>(
    table: &PyTable,
    py: Python<'py>,
    place: Option<(u32, u64)>,
    limit: usize,
) -> PyResult<Vec<Bound<'py, PyTuple>>> {
    let table = table.read()?;
    let mut next = table.line.first;
    if let Some((number, joined)) = place {
        let found = table
            .waiters
            .get(number)
            .filter(|waiter| waiter.joined == joined);
        next = found
            .ok_or_else(|| PyLookupError::new_err("the waiter has left"))?
            .after;
    }
    let mut rows = Vec::new();
    while next != NONE && rows.len() < limit {
        rows.push(waiter_row(py, table, next)?);
        next = table.waiters[next].after;
    }
    Ok(rows)
}

/// Return up to `limit` attached waiters from a key's queue, starting after the sequence number
/// `joined`.
#[pyfunction]
pub fn queue<'py>(
    table: &PyTable,
    py: Python<'py>,
    key: &[u8],
    joined: u64,
    limit: usize,
) -> PyResult<Vec<Bound<'py, PyTuple>>> {
    let table = table.read()?;
    let cell = table.keys.find(key);
    if cell == NONE || table.keys[cell].queue == NONE {
        return Ok(Vec::new());
    }
    let queue = &table.queues[table.keys[cell].queue];
    queue
        .attached_after(joined)
        .take(limit)
        .map(|number| waiter_row(py, table, number))
        .collect()
}

/// Return all metric values, keyed by name.
#[pyfunction]
pub fn counts<'py>(table: &PyTable, py: Python<'py>) -> PyResult<Bound<'py, PyDict>> {
    let table = table.read()?;
    let counts = PyDict::new(py);
    let results = PyDict::new(py);
    for (op, answers) in OPS.iter().zip(&table.counts.results) {
        for (answer, &count) in ANSWERS.iter().zip(answers) {
            if count > 0
                || matches!(
                    (*op, *answer),
                    ("acquire", "granted") | ("release", "released")
                )
            {
                results.set_item((op, answer), count)?;
            }
        }
    }
    let ended = PyDict::new(py);
    for (reason, count) in ENDS.iter().zip(table.counts.ended) {
        ended.set_item(reason, count)?;
    }
    let waits = PyDict::new(py);
    for (name, times) in WAITS.iter().zip(&table.counts.waits) {
        waits.set_item(name, histogram(times))?;
    }
    let longest = table
        .queues
        .iter()
        .map(|(_, queue)| queue.len())
        .max()
        .unwrap_or(0);
    counts.set_item("results", results)?;
    counts.set_item("ended", ended)?;
    counts.set_item("waits", waits)?;
    counts.set_item("hold", histogram(&table.counts.hold))?;
    counts.set_item("bounds_ns", BOUNDS_NS.to_vec())?;
    counts.set_item("handoffs", table.counts.handoffs)?;
    counts.set_item("leases_too_long", table.counts.leases_too_long)?;
    counts.set_item("forbidden", table.counts.forbidden)?;
    counts.set_item("longest_queue", longest)?;
    Ok(counts)
}

/// Return the sizes of the table's data structures and other numeric values, keyed by name.
#[pyfunction]
pub fn sizes<'py>(table: &PyTable, py: Python<'py>) -> PyResult<Bound<'py, PyDict>> {
    let table = table.read()?;
    let sizes = PyDict::new(py);
    for (name, number) in [
        ("tickets", table.tickets.len()),
        ("held_keys", table.held_keys),
        ("shared_tickets", table.sharing.tickets),
        ("shared_keys", table.sharing.holders.len()),
        ("used_keys", table.keys.len()),
        ("connections", table.connections.len()),
        ("attached", table.attached),
        ("held_back", table.held_back),
        ("detached", table.detached),
    ] {
        sizes.set_item(name, number)?;
    }
    sizes.set_item("first_token", table.first_token)?;
    sizes.set_item("next_token", u128::from(table.last_token) + 1)?;
    sizes.set_item("next_join", table.next_join)?;
    Ok(sizes)
}
