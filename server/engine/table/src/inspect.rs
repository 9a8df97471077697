//! Says who holds a key, for inspect requests and for the administration.

use crate::constants_gen::{HEADER_BYTES, INSPECT_HOLDERS_MAX, REPLY_HOLDERS};
use crate::counts::{Answer, Op};
use crate::slab::NONE;
use crate::table::{MS, Table};

/// The cost of an inspect request, in the units of `Table::work`.
pub(crate) const WORK_PER_INSPECT: usize = 16;

/// Encode a number as a 32-bit field, saturating.
fn field(number: u64) -> [u8; 4] {
    u32::try_from(number).unwrap_or(u32::MAX).to_be_bytes()
}

impl Table {
    /// Return how many tickets hold the key in `cell`, which may be `NONE`, and those with a token
    /// above `after`, in order.
    pub fn holders_of(&self, cell: u32, after: u64) -> (usize, impl Iterator<Item = u32>) {
        let oldest = self.holder(cell);
        let shared = self.holders_with(oldest).map(|holders| &holders.tickets);
        let count = shared.map_or(usize::from(oldest != NONE), |tickets| tickets.len());
        let exclusive = (shared.is_none() && oldest != NONE && self.tickets[oldest].token > after)
            .then_some(oldest);
        let sharers = shared
            .into_iter()
            .flat_map(move |tickets| tickets.after(after));
        (count, exclusive.into_iter().chain(sharers))
    }

    /// Return the label of the current connection of a ticket's client, if there is one.
    pub fn label_of(&self, ticket: u32) -> &[u8] {
        self.clients
            .get(&self.tickets[ticket].client)
            .map_or(&[], |&link| self.links[link].label())
    }

    pub(crate) fn inspect(&mut self, link: u32, request_id: u64, key: &[u8], now: u64) {
        let mut out = std::mem::take(&mut self.links[link].out);
        let begin = out.len();
        let cell = self.keys.find(key);
        let (count, tickets) = self.holders_of(cell, 0);
        let waiters = self
            .keys
            .get(cell)
            .and_then(|cell| self.queues.get(cell.queue))
            .map_or(0, |queue| queue.attached());
        // The pause is rounded up, so that 0 always means "not paused".
        let paused_ms = self
            .pause_end
            .map_or(0, |until| until.saturating_sub(now).div_ceil(MS).max(1));
        out.extend([REPLY_HOLDERS, 0, 0]);
        out.extend(request_id.to_be_bytes());
        out.extend(
            [count as u64, waiters as u64, paused_ms]
                .map(field)
                .as_flattened(),
        );
        for number in tickets.take(INSPECT_HOLDERS_MAX) {
            let ticket = &self.tickets[number];
            let label = self.label_of(number);
            out.extend(ticket.token.to_be_bytes());
            out.extend(ticket.keys.limit().to_be_bytes());
            out.extend(field(self.lease_end(number).saturating_sub(now) / MS));
            out.push(label.len() as u8);
            out.extend(label);
        }
        let length = (out.len() - begin - HEADER_BYTES) as u16;
        out[begin + 1..begin + HEADER_BYTES].copy_from_slice(&length.to_be_bytes());
        self.links[link].out = out;
        self.work += WORK_PER_INSPECT;
        self.counts.count(Op::Inspect, Answer::Holders);
    }
}
