//! Finds the oldest ticket, at no cost to grants and releases.

use std::sync::PoisonError;

use crate::table::{Table, Ticket};

impl Table {
    /// Return when the ticket with the lowest token was granted, or `None` if there is no ticket.
    ///
    /// Tokens only rise, so the lowest token that a chunk of tickets once had stays a lower bound
    /// for that chunk. A chunk is read again only if its bound is below every current token.
    pub fn oldest_began_ns(&self) -> Option<u64> {
        let mut floors = self
            .token_floors
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        floors.resize(self.tickets.chunks(), 0);
        let mut chunks = Vec::from_iter(0..floors.len());
        chunks.sort_unstable_by_key(|&chunk| floors[chunk]);
        let mut oldest: Option<&Ticket> = None;
        for chunk in chunks {
            if oldest.is_some_and(|ticket| ticket.token <= floors[chunk]) {
                break;
            }
            let first = self
                .tickets
                .in_chunk(chunk)
                .min_by_key(|ticket| ticket.token);
            floors[chunk] = first.map_or(self.last_token, |ticket| ticket.token);
            oldest = oldest
                .into_iter()
                .chain(first)
                .min_by_key(|ticket| ticket.token);
        }
        oldest.map(|ticket| ticket.began_ns)
    }
}

#[cfg(test)]
mod tests {
    use crate::counts::End;
    use crate::keys::KeyRefs;
    use crate::table::{Limits, Table};

    /// Grant a key at a time that equals the token.
    fn hold(table: &mut Table, key: u64) {
        let cell = table.keys.find_or_add(&key.to_be_bytes());
        table.hold(KeyRefs::One(cell), 1, key, 1000, table.last_token + 1);
    }

    fn release(table: &mut Table, key: u64) {
        table.end(table.ticket_of(&key.to_be_bytes()), End::Released, 0);
    }

    #[test]
    fn the_oldest_is_found_while_chunks_are_emptied_and_used_again() {
        const KEYS: u64 = 2003;
        let mut table = Table::new(0, Limits([0; 9]));
        for stride in [1, 700, KEYS - 1] {
            assert_eq!(table.oldest_began_ns(), None);
            (0..KEYS).for_each(|key| hold(&mut table, key));
            for step in 0..2 * KEYS {
                release(&mut table, step * stride % KEYS);
                if step < KEYS {
                    hold(&mut table, step * stride % KEYS);
                }
                assert_eq!(
                    table.oldest_began_ns(),
                    table
                        .tickets
                        .iter()
                        .map(|(_, ticket)| ticket.began_ns)
                        .min()
                );
            }
        }
    }

    #[test]
    fn younger_chunks_are_not_read_again() {
        let mut table = Table::new(0, Limits([0; 9]));
        (0..5000).for_each(|key| hold(&mut table, key));
        table.oldest_began_ns();
        let before = table.token_floors.lock().unwrap().clone();
        (1..5000).for_each(|key| release(&mut table, key));
        assert_eq!(table.oldest_began_ns(), Some(1));
        assert_eq!(*table.token_floors.lock().unwrap(), before);
    }
}
