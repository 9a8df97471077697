//! The tickets of a table, and a copy of them that is made in steps while the table goes on
//! working.
//!
//! A ticket can be changed or removed only through this module, which first saves what the copy
//! needs of it.

use std::cmp::Reverse;
use std::collections::binary_heap::PeekMut;
use std::collections::{BTreeMap, BinaryHeap, VecDeque};
use std::ops::{Deref, Range};

use crate::image::{TICKET_BYTES, put_ticket, ticket_bytes_max};
use crate::keys::Keys;
use crate::slab::Slab;
use crate::table::Ticket;

/// Room for what the caller appends to a finished image, such as a checksum.
const TRAILER_BYTES: usize = 64;

/// The slab of tickets, with copy-on-write while an image is being written.
pub struct Tickets {
    slab: Slab<Ticket>,
    copy: Option<Box<IncrementalCopy>>,
}

/// An image has its tickets in the order of their tokens, so the copy lists them all before it
/// writes any.
struct IncrementalCopy {
    /// The table version, the last token and the number of tickets when the copy was begun.
    version: u8,
    last_token: u64,
    count: usize,
    /// The slab indices that have yet to be listed.
    unlisted: Range<u32>,
    /// The tokens and numbers of the listed tickets. Each step adds one sorted list.
    lists: BinaryHeap<Reverse<VecDeque<(u64, u32)>>>,
    /// The size of the listed tickets in the image.
    listed_bytes: usize,
    /// The tickets that changed or ended before they were written, by token, encoded as they were.
    saved: BTreeMap<u64, Vec<u8>>,
    /// The token of the last ticket that was written, or 0.
    written_token: u64,
    /// The number of written tickets, which must reach `count`.
    written: usize,
    /// What follows the tickets in the image.
    rest: Vec<u8>,
}

impl Deref for Tickets {
    type Target = Slab<Ticket>;

    #[inline(always)]
    fn deref(&self) -> &Slab<Ticket> {
        &self.slab
    }
}

impl Tickets {
    pub fn new() -> Self {
        Tickets {
            slab: Slab::new(),
            copy: None,
        }
    }

    #[inline(always)]
    pub(crate) fn add(&mut self, ticket: Ticket) -> u32 {
        self.slab.add(ticket)
    }

    #[inline(always)]
    pub(crate) fn change(&mut self, number: u32, keys: &Keys) -> &mut Ticket {
        self.save(number, |cell| keys.bytes(cell));
        &mut self.slab[number]
    }

    /// `key_of` returns the key in each of the ticket's cells.
    #[inline(always)]
    pub(crate) fn remove<'a>(&mut self, number: u32, key_of: impl Fn(u32) -> &'a [u8]) -> Ticket {
        self.save(number, key_of);
        self.slab.remove(number)
    }

    #[inline(always)]
    fn save<'a>(&mut self, number: u32, key_of: impl Fn(u32) -> &'a [u8]) {
        if let Some(copy) = &mut self.copy {
            copy.save(&self.slab[number], key_of);
        }
    }

    /// Begin a copy of the present tickets, in place of any other.
    pub(crate) fn begin_copy(&mut self, version: u8, last_token: u64, rest: Vec<u8>) {
        self.copy = Some(Box::new(IncrementalCopy {
            version,
            last_token,
            count: self.slab.len(),
            unlisted: 0..self.slab.end(),
            lists: BinaryHeap::new(),
            listed_bytes: 0,
            saved: BTreeMap::new(),
            written_token: 0,
            written: 0,
            rest,
        }));
    }

    /// See `image::continue_dump`.
    pub(crate) fn continue_copy(
        &mut self,
        keys: &Keys,
        image: &mut Vec<u8>,
        step_bytes: usize,
    ) -> bool {
        let copy = self.copy.as_mut().expect("a copy that was begun");
        copy.list(&self.slab, keys, step_bytes.div_ceil(TICKET_BYTES));
        if copy.unlisted.is_empty() && copy.written == 0 {
            // A buffer that doubles could take twice the image's size.
            let saved_bytes: usize = copy.saved.values().map(Vec::len).sum();
            image.reserve_exact(copy.listed_bytes + saved_bytes + copy.rest.len() + TRAILER_BYTES);
        }
        let end = image.len() + step_bytes;
        while copy.unlisted.is_empty() && image.len() < end {
            if !copy.write_next(&self.slab, keys, image) {
                assert_eq!(copy.written, copy.count, "a copy must have every ticket");
                image.append(&mut copy.rest);
                self.copy = None;
                return true;
            }
        }
        false
    }
}

impl IncrementalCopy {
    #[inline(never)]
    fn save<'a>(&mut self, ticket: &Ticket, key_of: impl Fn(u32) -> &'a [u8]) {
        if self.written_token < ticket.token && ticket.token <= self.last_token {
            self.saved.entry(ticket.token).or_insert_with(|| {
                let mut bytes = Vec::with_capacity(TICKET_BYTES);
                put_ticket(&mut bytes, self.version, ticket, key_of);
                bytes
            });
        }
    }

    /// List up to `count` more tickets, leaving out those that are newer than the copy.
    fn list(&mut self, slab: &Slab<Ticket>, keys: &Keys, count: usize) {
        let found = slab
            .iter_from(self.unlisted.start)
            .take_while(|(number, _)| *number < self.unlisted.end);
        let mut list = Vec::from_iter(
            found
                .take(count)
                .map(|(number, ticket)| (ticket.token, number)),
        );
        self.unlisted.start = list
            .get(count - 1)
            .map_or(self.unlisted.end, |&(_, number)| number + 1);
        list.retain(|&(token, _)| token <= self.last_token);
        self.listed_bytes += list
            .iter()
            .map(|&(_, number)| ticket_bytes_max(&slab[number], keys))
            .sum::<usize>();
        list.sort_unstable();
        if !list.is_empty() {
            self.lists.push(Reverse(list.into()));
        }
    }

    /// Write the ticket with the next token. Return false if there is none.
    fn write_next(&mut self, slab: &Slab<Ticket>, keys: &Keys, image: &mut Vec<u8>) -> bool {
        // Merge the lists and the saved tickets by token. If a ticket is in both, it leaves both,
        // and the saved state is written.
        let saved = self.saved.first_entry();
        let saved_token = saved.as_ref().map(|entry| *entry.key());
        let first = self.lists.peek_mut().filter(|list| {
            let (token, _) = list.0[0];
            saved_token.is_none_or(|saved_token| token <= saved_token)
        });
        let listed = first.and_then(|mut list| {
            if list.0.len() > 1 {
                list.0.pop_front()
            } else {
                PeekMut::pop(list).0.pop_front()
            }
        });
        let saved = saved.filter(|entry| listed.is_none_or(|(token, _)| token == *entry.key()));
        match (saved, listed) {
            (Some(saved), _) => {
                self.written_token = *saved.key();
                image.append(&mut saved.remove());
            }
            (None, Some((token, number))) => {
                assert_eq!(
                    slab[number].token, token,
                    "a ticket that has ended must have been saved"
                );
                self.written_token = token;
                put_ticket(image, self.version, &slab[number], |cell| keys.bytes(cell));
            }
            (None, None) => return false,
        }
        self.written += 1;
        true
    }
}

#[cfg(test)]
mod tests {
    use crate::batch::{Batch, FRAMES};
    use crate::image::{begin_dump, continue_dump, dump};
    use crate::table::{Limits, MS, Table};
    use crate::wire;

    const KEYS: u64 = 1500;

    /// Two clients that send every kind of request that changes a ticket.
    struct Traffic {
        table: Table,
        random: u64,
        now: u64,
    }

    impl Traffic {
        fn new() -> Self {
            let (mut table, mut batch) = (Table::new(0, Limits([1 << 30; 9])), Batch::default());
            table.configure(
                Limits([1 << 30, 1 << 30, 1 << 30, 1 << 30, 0, 1 << 30, 0, 0, 0]),
                0,
            );
            (1..=2).for_each(|client| batch.connect(client, client, b"", b"").unwrap());
            table.apply(&batch, 0, 0);
            Traffic {
                table,
                random: 1,
                now: 0,
            }
        }

        fn below(&mut self, end: u64) -> u64 {
            self.random = self
                .random
                .wrapping_mul(6364136223846793005)
                .wrapping_add(1442695040888963407);
            (self.random >> 33) % end
        }

        fn send(&mut self, requests: usize) {
            for _ in 0..requests {
                let id = 1 + self.below(KEYS);
                let lease = (1 + self.below(9000) as u32).to_be_bytes();
                let key = format!("{id:04}").into_bytes();
                let other = format!("x{id:060}").into_bytes();
                let token = self
                    .table
                    .tickets
                    .get(self.table.ticket_of(&key))
                    .map_or(1, |ticket| ticket.token)
                    .to_be_bytes();
                let wait = 50_u32.to_be_bytes();
                let (op, body) = match self.below(7) {
                    0 => (wire::RELEASE, [&token[..], &key].concat()),
                    1 => (wire::EXTEND, [&token[..], &lease, &key].concat()),
                    2 => (
                        wire::ACQUIRE_LIMITED,
                        [&wait[..], &lease, &[0, 3], &key].concat(),
                    ),
                    3 => (
                        wire::ACQUIRE_SET,
                        [&wait[..], &lease, &[2, 4], &key, &[61], &other].concat(),
                    ),
                    _ => (wire::ACQUIRE, [&wait[..], &lease, &key].concat()),
                };
                let mut batch = Batch::default();
                let length = (8 + body.len() as u16).to_be_bytes();
                batch
                    .push(
                        1 + self.below(2),
                        FRAMES,
                        &[&[op], &length, &id.to_be_bytes(), &body],
                    )
                    .unwrap();
                self.now += MS;
                self.table.apply(&batch, 0, self.now);
                self.table.forget_replies();
            }
        }
    }

    #[test]
    fn a_copy_in_steps_is_the_table_as_it_was_at_the_start() {
        let mut traffic = Traffic::new();
        for (step_bytes, requests) in [
            (1, 0),
            (1 << 20, 3000),
            (1, 3),
            (200, 10),
            (5000, 400),
            (1, 30),
        ] {
            traffic.send(requests * 10);
            let expected = dump(&traffic.table);
            let mut image = Vec::new();
            let mut steps = 1;
            begin_dump(&mut traffic.table, &mut image);
            traffic.send(requests);
            while !continue_dump(&mut traffic.table, &mut image, step_bytes) {
                traffic.send(requests);
                steps += 1;
            }
            assert!(image == expected, "steps of {step_bytes} bytes");
            assert!(requests == 0 || (dump(&traffic.table) != expected && expected.len() > 50_000));
            assert!(requests == 0 || steps >= expected.len() / (2 * step_bytes + 400));
        }
    }

    #[test]
    fn a_copy_keeps_its_table_version_and_can_be_begun_again() {
        let mut traffic = Traffic::new();
        traffic.send(3000);
        begin_dump(&mut traffic.table, &mut Vec::new());
        traffic.send(300);
        traffic.table.version = 1;
        let expected = dump(&traffic.table);
        let mut image = Vec::new();
        begin_dump(&mut traffic.table, &mut image);
        traffic.table.version = 2;
        while !continue_dump(&mut traffic.table, &mut image, 1000) {
            traffic.send(50);
        }
        assert!(image == expected);
    }
}
