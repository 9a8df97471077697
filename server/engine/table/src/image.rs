//! Converts the lock table to and from its *image*, which `spec/FORMATS.md` defines.
//!
//! An image has everything that future replies depend on, and no counters or unsent replies. After
//! the head come the connections by number, the tickets by token, the waiters by arrival, and the
//! pending shared keys. Tables in the same state therefore have the same image. The loader rebuilds
//! the indices and queues, and rejects an image that contradicts itself.

use std::collections::HashMap;

use crate::constants_gen::{KEY_BYTES_MAX, LABEL_BYTES_MAX};
use crate::keys::{KeyRefs, Keys};
use crate::queues::{ENDED, TableLink, Waiter};
use crate::slab::NONE;
use crate::table::{Limits, SHARING_VERSION, TABLE_VERSION, Table, Ticket};
use crate::wire;

/// A bound above every waiter's sequence number.
const AFTER_ALL: u64 = 1 << 63;

// The flags of the table.
const IS_CONFIGURED: u8 = 1;
const IS_PAUSED: u8 = 2;

// The flags of a connection.
const LEAVES: u8 = 1;
const IS_BROKEN: u8 = 2;
const IS_CURRENT: u8 = 4;

// The flags of a waiter.
const HAS_LINK: u8 = 1;
const LINK_LEAVES: u8 = 2;
const HAS_WAIT: u8 = 4;

// The flags of the waiter scan.
const LOOKS_AGAIN: u8 = 1;
const HOLDS_BACK: u8 = 2;

/// The size of a typical ticket in an image. It is only used to size buffers and steps.
pub(crate) const TICKET_BYTES: usize = 66;

fn put(image: &mut Vec<u8>, numbers: &[u64]) {
    for number in numbers {
        image.extend_from_slice(&number.to_be_bytes());
    }
}

fn put_text(image: &mut Vec<u8>, text: &[u8]) {
    image.push(text.len() as u8);
    image.extend_from_slice(text);
}

fn put_keys<'a>(image: &mut Vec<u8>, cells: &[u32], key_of: impl Fn(u32) -> &'a [u8]) {
    image.push(cells.len() as u8);
    for &cell in cells {
        put_text(image, key_of(cell));
    }
}

fn put_keys_and_limit<'a>(
    image: &mut Vec<u8>,
    version: u8,
    names: &KeyRefs,
    key_of: impl Fn(u32) -> &'a [u8],
) {
    put_keys(image, names.cells(), key_of);
    if version >= SHARING_VERSION {
        image.extend_from_slice(&names.limit().to_be_bytes());
    }
}

/// Return the most that `put_ticket` appends.
pub(crate) fn ticket_bytes_max(ticket: &Ticket, keys: &Keys) -> usize {
    const NUMBERS_BYTES: usize = 6 * size_of::<u64>() + size_of::<u8>() + wire::LIMIT_BYTES;
    let cells = ticket.keys.cells().iter();
    NUMBERS_BYTES + cells.map(|&cell| 1 + keys.bytes(cell).len()).sum::<usize>()
}

pub(crate) fn put_ticket<'a>(
    image: &mut Vec<u8>,
    version: u8,
    ticket: &Ticket,
    key_of: impl Fn(u32) -> &'a [u8],
) {
    let Ticket {
        token,
        owner,
        request_id,
        client,
        deadline_ns,
        began_ns,
        ..
    } = *ticket;
    image.extend_from_slice(
        [token, owner, request_id, client, deadline_ns, began_ns]
            .map(u64::to_be_bytes)
            .as_flattened(),
    );
    put_keys_and_limit(image, version, &ticket.keys, key_of);
}

/// Serialise a table to bytes.
pub fn dump(table: &Table) -> Vec<u8> {
    let mut image = Vec::with_capacity(256 + table.tickets.len() * TICKET_BYTES);
    put_head(&mut image, table);
    let mut tickets: Vec<(u64, u32)> = table
        .tickets
        .iter()
        .map(|(number, ticket)| (ticket.token, number))
        .collect();
    tickets.sort_unstable();
    for (_, number) in tickets {
        put_ticket(&mut image, table.version, &table.tickets[number], |cell| {
            table.keys.bytes(cell)
        });
    }
    put_queues(&mut image, table);
    image
}

/// Begin to append what `dump` would return now, in place of any such dump that is under way. This
/// takes time for each waiter and connection, but not for the tickets.
pub fn begin_dump(table: &mut Table, image: &mut Vec<u8>) {
    let mut queues = Vec::new();
    put_head(image, table);
    put_queues(&mut queues, table);
    queues.shrink_to_fit();
    table
        .tickets
        .begin_copy(table.version, table.last_token, queues);
}

/// Do the work for about `step_bytes` of the image, and return whether it is complete. The table
/// may change between the calls.
pub fn continue_dump(table: &mut Table, image: &mut Vec<u8>, step_bytes: usize) -> bool {
    table.tickets.continue_copy(&table.keys, image, step_bytes)
}

/// Append what follows the tickets: the waiters and the pending keys.
fn put_queues(image: &mut Vec<u8>, table: &Table) {
    let mut number = table.line.first;
    let key_of = |cell| table.keys.bytes(cell);
    while number != NONE {
        let waiter = &table.waiters[number];
        put_waiter(image, table, waiter);
        put_keys_and_limit(image, table.version, &waiter.keys, key_of);
        number = waiter.after;
    }
    if table.version >= SHARING_VERSION {
        image.extend_from_slice(&(table.sharing.pending.len() as u32).to_be_bytes());
        for &cell in table.sharing.pending.values() {
            put_keys(image, &[cell], key_of);
        }
    }
}

/// Append what precedes the tickets, including the connections.
fn put_head(image: &mut Vec<u8>, table: &Table) {
    image.push(table.version);
    put(image, &table.limits.0);
    let has_grace = table.pause_end.is_some();
    image.push(IS_CONFIGURED * u8::from(table.is_configured) + IS_PAUSED * u8::from(has_grace));
    put(
        image,
        &[
            table.pause_end.unwrap_or(0),
            table.term,
            table.leases.floor_ns,
            table.failover_grace_end,
        ],
    );
    image.push(LOOKS_AGAIN * u8::from(table.looks_again) + HOLDS_BACK * u8::from(table.holds_back));
    let scan_next = if table.scan_next == NONE {
        0
    } else {
        table.waiters[table.scan_next].joined
    };
    put(
        image,
        &[scan_next, table.scan_end, table.last_token, table.next_join],
    );
    for count in [
        table.connections.len(),
        table.tickets.len(),
        table.waiters.len(),
    ] {
        image.extend_from_slice(&(count as u32).to_be_bytes());
    }
    let mut connections: Vec<_> = table.connections.iter().collect();
    connections.sort_unstable();
    for (&number, &link) in connections {
        let link = &table.links[link];
        put(image, &[number, link.client]);
        image.push(
            LEAVES * u8::from(link.leaves)
                + IS_BROKEN * u8::from(link.is_broken)
                + IS_CURRENT * u8::from(link.is_current),
        );
        if table.version >= SHARING_VERSION {
            put_text(image, link.label());
            put_text(image, link.prefix());
        }
    }
}

fn put_waiter(image: &mut Vec<u8>, table: &Table, waiter: &Waiter) {
    let mut flags = HAS_WAIT * u8::from(waiter.wait_end_ns.is_some());
    let mut term = 0;
    let mut number = 0;
    if waiter.link != NONE {
        let link = &table.links[waiter.link];
        flags += HAS_LINK + LINK_LEAVES * u8::from(link.leaves);
        term = link.term;
        number = link.number;
    }
    put(image, &[waiter.joined, waiter.client, waiter.request_id]);
    image.push(flags);
    let wait_end = waiter.wait_end_ns.unwrap_or(0);
    let grace_end = waiter.grace_end_ns.unwrap_or(0);
    put(
        image,
        &[term, number, waiter.arrived_ns, wait_end, grace_end],
    );
    image.extend_from_slice(&waiter.lease_ms.to_be_bytes());
}

/// Deserialise a table from bytes, or return an error message.
pub fn load(image: &[u8]) -> Result<Table, String> {
    Loader {
        image,
        at: 0,
        section: "byte",
        number: 0,
        last_token: 0,
        closed_links: HashMap::new(),
    }
    .load()
}

type Loaded<T> = Result<T, String>;

struct Loader<'a> {
    image: &'a [u8],
    /// The offset of the next unread byte.
    at: usize,
    /// The section currently being read, for use in error messages.
    section: &'static str,
    /// The offset, connection number, token or sequence number that follows `section` in a message.
    number: u64,
    /// The token of the previous ticket, which the next must exceed.
    last_token: u64,
    /// Closed connections that still have waiters, keyed by term, connection number and client id.
    closed_links: HashMap<(u64, u64, u64), u32>,
}

impl Loader<'_> {
    fn load(mut self) -> Loaded<Table> {
        let version = self.byte()?;
        if !(1..=TABLE_VERSION).contains(&version) {
            return Err(self.error(&format!(
                "version must be 1 to {TABLE_VERSION} (got {version})"
            )));
        }
        let limits = Limits(self.numbers()?);
        let flags = self.byte()?;
        let [grace, term, floor_ns, failover_grace_end] = self.numbers()?;
        let scan_flags = self.byte()?;
        let [scan_next, scan_end, last_token, next_join] = self.numbers()?;
        let [connections, tickets, waiters] = [self.count()?, self.count()?, self.count()?];
        let has_grace = flags & IS_PAUSED != 0;
        self.check(flags <= IS_CONFIGURED + IS_PAUSED, "unknown flags")?;
        self.check(
            has_grace || grace == 0,
            "there is no restart grace, but its end is set",
        )?;
        self.check(
            scan_flags <= LOOKS_AGAIN + HOLDS_BACK,
            "the waiter scan has unknown flags",
        )?;
        self.check(
            scan_end <= next_join,
            "the waiter scan includes waiters that haven't joined",
        )?;
        let looks_again = scan_flags & LOOKS_AGAIN != 0;
        self.check(
            scan_end > 0 || !(scan_next > 0 || looks_again),
            "the waiter scan is active but empty",
        )?;
        let mut table = Table::new(last_token, limits);
        table.oldest_token = 0;
        table.version = version;
        table.is_configured = flags & IS_CONFIGURED != 0;
        table.pause_end = has_grace.then_some(grace);
        table.term = term;
        table.leases.floor_ns = floor_ns;
        table.failover_grace_end = failover_grace_end;
        table.scan_end = scan_end;
        table.looks_again = looks_again;
        table.holds_back = scan_flags & HOLDS_BACK != 0;
        let mut before = None;
        for _ in 0..connections {
            before = Some(self.connection(&mut table, before)?);
        }
        for _ in 0..tickets {
            self.ticket(&mut table)?;
        }
        // Counters aren't stored, so the loaded tickets count as the only grants so far.
        table.first_token = table.first_token.wrapping_sub(u64::from(tickets));
        for _ in 0..waiters {
            self.waiter(&mut table, scan_next)?;
        }
        self.section = "byte";
        self.number = self.at as u64;
        if version >= SHARING_VERSION {
            self.pending(&mut table)?;
        }
        self.check(
            table.next_join <= next_join,
            "the next join number is already in use",
        )?;
        table.next_join = next_join;
        self.check(
            scan_next == 0 || table.scan_next != NONE,
            "the next waiter to scan doesn't exist",
        )?;
        self.check(self.at == self.image.len(), "too many bytes")?;
        Ok(table)
    }

    fn connection(&mut self, table: &mut Table, before: Option<u64>) -> Loaded<u64> {
        let [number, client] = self.numbers()?;
        let flags = self.byte()?;
        self.section = "connection";
        self.number = number;
        self.check(before.is_none_or(|before| before < number), "out of order")?;
        self.check(flags <= LEAVES + IS_BROKEN + IS_CURRENT, "unknown flags")?;
        let mut link = TableLink::new(table.term, number, client, flags & LEAVES != 0);
        link.is_broken = flags & IS_BROKEN != 0;
        if table.version >= SHARING_VERSION {
            let label = self
                .text(LABEL_BYTES_MAX, "its label is too long")?
                .to_vec();
            link.set_label_and_prefix(&label, self.text(KEY_BYTES_MAX, "its prefix is too long")?);
        }
        link.is_connected = true;
        link.is_current = flags & IS_CURRENT != 0;
        let is_current = link.is_current;
        let link = table.links.add(link);
        table.connections.insert(number, link);
        if is_current {
            let previous = table.clients.insert(client, link);
            self.check(previous.is_none(), "its client has another connection")?;
        }
        Ok(number)
    }

    fn ticket(&mut self, table: &mut Table) -> Loaded<()> {
        let [token, owner, request_id, client, deadline_ns, began_ns] = self.numbers()?;
        self.section = "ticket";
        self.number = token;
        let keys = self.keys_and_limit(table)?;
        self.check(
            self.last_token < token && token <= table.last_token,
            "out of order",
        )?;
        self.last_token = token;
        let text = match keys {
            KeyRefs::One(_) => "its key is already held",
            KeyRefs::Shared { .. } => "its key has no room for it",
            KeyRefs::Several(_) => "one of its keys is already held",
        };
        self.check(
            keys.cells()
                .iter()
                .all(|&cell| table.has_room(cell, keys.limit())),
            text,
        )?;
        self.check(
            table.ticket_of_request(keys.cells()[0], owner, request_id) == NONE,
            "occurs twice",
        )?;
        table.add_ticket(Ticket {
            token,
            owner,
            request_id,
            client,
            deadline_ns,
            began_ns,
            keys,
        });
        Ok(())
    }

    fn waiter(&mut self, table: &mut Table, scan_next: u64) -> Loaded<()> {
        let [joined, client, request_id] = self.numbers()?;
        let flags = self.byte()?;
        let [term, number, arrived_ns, wait_end, grace_end] = self.numbers()?;
        let lease_ms = self.count()?;
        self.section = "waiter";
        self.number = joined;
        self.check(
            table.next_join <= joined && joined < AFTER_ALL,
            "out of order",
        )?;
        table.next_join = joined + 1;
        let keys = self.keys_and_limit(table)?;
        if let [cell] = *keys.cells() {
            self.check(
                table.shared_ticket_of(cell, client, request_id) == NONE,
                "already holds its key",
            )?;
        }
        let is_duplicate = table
            .waiters_of(client, request_id)
            .any(|other| table.waiters[other].keys.cells() == keys.cells());
        self.check(!is_duplicate, "occurs twice")?;
        let mut waiter = Waiter::new(client, request_id, keys, joined, arrived_ns);
        waiter.lease_ms = lease_ms;
        let waiter = table.enqueue(waiter);
        if joined == scan_next {
            table.scan_next = waiter;
        }
        self.check(flags <= HAS_LINK + LINK_LEAVES + HAS_WAIT, "unknown flags")?;
        if flags & HAS_WAIT != 0 {
            table.set_wait(waiter, wait_end);
        } else {
            self.check(wait_end == 0, "waits forever, but has a deadline")?;
        }
        let leaves = flags & LINK_LEAVES != 0;
        if flags & HAS_LINK != 0 {
            self.check(grace_end == 0, "has a reattach grace, but is not detached")?;
            let link = self.link(table, term, number, client, leaves)?;
            table.mark_attached(waiter, link);
            if term != table.term {
                table.attached -= 1;
                table.held_back += 1;
            }
        } else {
            self.check(
                term == 0 && number == 0 && !leaves,
                "detached, but has a connection",
            )?;
            table.set_grace(waiter, grace_end);
        }
        Ok(())
    }

    /// Return a waiter's connection.
    fn link(
        &mut self,
        table: &mut Table,
        term: u64,
        number: u64,
        client: u64,
        leaves: bool,
    ) -> Loaded<u32> {
        let link = if term == table.term {
            table.connections.get(&number).copied().unwrap_or(NONE)
        } else {
            self.check(term < table.term || term == ENDED, "its term is invalid")?;
            let add = || {
                table
                    .links
                    .add(TableLink::new(term, number, client, leaves))
            };
            *self
                .closed_links
                .entry((term, number, client))
                .or_insert_with(add)
        };
        let matches_waiter = |link: &TableLink| link.leaves == leaves && link.client == client;
        self.check(
            table.links.get(link).is_some_and(matches_waiter),
            "doesn't match its connection",
        )?;
        Ok(link)
    }

    fn pending(&mut self, table: &mut Table) -> Loaded<()> {
        for _ in 0..self.count()? {
            let cells = self.keys(&mut table.keys)?;
            let is_shared = table.holders_with(table.holder(cells[0])).is_some();
            self.check(is_shared && cells.len() == 1, "a pending key isn't shared")?;
            let is_new = table.add_pending(cells[0]);
            self.check(is_new, "a key is pending twice")?;
        }
        Ok(())
    }

    fn keys_and_limit(&mut self, table: &mut Table) -> Loaded<KeyRefs> {
        let cells = self.keys(&mut table.keys)?;
        let limit = if table.version >= SHARING_VERSION {
            wire::u16_at(self.take(2)?, 0)
        } else {
            1
        };
        self.check(limit == 1 || (limit > 1 && cells.len() == 1), "wrong limit")?;
        Ok(KeyRefs::new(&cells, limit))
    }

    fn text(&mut self, length_max: usize, too_long: &str) -> Loaded<&[u8]> {
        let length = usize::from(self.byte()?);
        self.check(length <= length_max, too_long)?;
        self.take(length)
    }

    fn keys(&mut self, keys: &mut Keys) -> Loaded<Vec<u32>> {
        let rest = &self.image[self.at..];
        let count = rest.first().copied().unwrap_or(0);
        self.check(
            count >= 1 && usize::from(count) <= wire::SET_KEYS_MAX,
            "unknown number of keys",
        )?;
        let mut cells = Vec::with_capacity(count.into());
        let mut at = 1;
        let mut last: &[u8] = b"";
        for _ in 0..count {
            let length = usize::from(rest.get(at).copied().unwrap_or(0));
            let key = rest.get(at + 1..at + 1 + length).unwrap_or_default();
            self.check(
                key.len() == length && length <= KEY_BYTES_MAX && key > last,
                "wrong keys",
            )?;
            cells.push(keys.find_or_add(key));
            last = key;
            at += 1 + length;
        }
        self.at += at;
        Ok(cells)
    }

    fn take(&mut self, length: usize) -> Loaded<&[u8]> {
        let begin = self.at;
        self.at += length;
        self.check(self.at <= self.image.len(), "ends too soon")?;
        Ok(&self.image[begin..self.at])
    }

    fn byte(&mut self) -> Loaded<u8> {
        Ok(self.take(1)?[0])
    }

    fn count(&mut self) -> Loaded<u32> {
        Ok(wire::u32_at(self.take(4)?, 0))
    }

    fn numbers<const N: usize>(&mut self) -> Loaded<[u64; N]> {
        let data = self.take(8 * N)?;
        Ok(std::array::from_fn(|place| wire::u64_at(data, 8 * place)))
    }

    fn check(&self, condition: bool, text: &str) -> Loaded<()> {
        if condition {
            Ok(())
        } else {
            Err(self.error(text))
        }
    }

    fn error(&self, text: &str) -> String {
        format!(
            "image of a lock table: {} {}: {text}",
            self.section, self.number
        )
    }
}
