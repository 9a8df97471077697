//! Attributes connections, tickets and waiters to secrets, for the log and the metrics.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use ticketing_table::keys::KeyRefs;

use super::{Dispatcher, Mode};

/// Above this number of tickets or waiters, only an evenly spread sample is counted.
const SAMPLE: usize = 256;

/// An amount for each secret's name.
type Usage<'a> = BTreeMap<&'a str, usize>;

fn step_for(items: usize) -> usize {
    items.div_ceil(SAMPLE).max(1)
}

impl<S, M: Mode> Dispatcher<S, M> {
    /// Return the number of connected clients for each secret. A server without secrets has no
    /// entry.
    pub fn connections_by_secret(&self) -> Usage<'_> {
        let named = self.secrets.iter().filter(|secret| !secret.name.is_empty());
        let mut usage: Usage = named.map(|secret| (secret.name.as_str(), 0)).collect();
        for name in self
            .clients
            .values()
            .filter_map(|&handle| self.connections[handle].secret_name())
        {
            usage.entry(name).and_modify(|count| *count += 1);
        }
        usage
    }

    /// Return the name of the secret of a client's open connection.
    pub(super) fn secret_of_client(&self, client: u64) -> Option<&str> {
        self.connection_of(client)?.secret_name()
    }

    /// Return the secret that uses the most of a resource, and how much, if there are several
    /// secrets.
    pub(super) fn top_user(&self, resource: &str) -> Option<(&str, usize)> {
        let usage = match resource {
            _ if self.secrets.len() < 2 => return None,
            "connections" => self.connections_by_secret(),
            "held_keys" => {
                let step = step_for(self.table().tickets.len());
                self.count(self.table().tickets.sample(step).map(|ticket| {
                    (
                        ticket.client,
                        &ticket.keys,
                        step * ticket.keys.cells().len(),
                    )
                }))
            }
            "waiters" => self.count_waiters(|_| true),
            "waiters_per_key" => self.count_longest_queue()?,
            _ => return None,
        };
        usage
            .into_iter()
            .filter(|&(_, count)| count > 0)
            .min_by_key(|&(name, count)| (Reverse(count), name))
    }

    fn count_waiters(&self, counts: impl Fn(&KeyRefs) -> bool) -> Usage<'_> {
        let step = step_for(self.table().waiters.len());
        self.count(
            self.table()
                .waiters
                .sample(step)
                .filter(|waiter| counts(&waiter.keys))
                .map(|waiter| (waiter.client, &waiter.keys, step)),
        )
    }

    fn count_longest_queue(&self) -> Option<Usage<'_>> {
        let table = self.table();
        let (number, queue) = table.queues.iter().max_by_key(|(_, queue)| queue.len())?;
        if queue.detached > 0 {
            // A queue lists only its attached waiters.
            return Some(self.count_waiters(|keys| {
                keys.cells()
                    .iter()
                    .any(|&cell| table.keys[cell].queue == number)
            }));
        }
        let step = step_for(queue.len());
        let waiters = queue
            .attached_after(0)
            .step_by(step)
            .map(|waiter| &table.waiters[waiter]);
        Some(self.count(waiters.map(|waiter| (waiter.client, &waiter.keys, step))))
    }

    /// Add up items, each given with its client, its keys and its weight. If the client isn't
    /// connected, the item belongs to the secret with the longest prefix that matches its first
    /// key.
    fn count<'a>(&self, items: impl Iterator<Item = (u64, &'a KeyRefs, usize)>) -> Usage<'_> {
        let mut usage = Usage::new();
        for (client, keys, weight) in items {
            let by_prefix = || {
                let key = self.table().keys.bytes(keys.cells()[0]);
                let prefixes = self
                    .secrets
                    .iter()
                    .filter_map(|secret| Some((secret.prefix.as_ref()?, secret.name.as_str())));
                let matching =
                    prefixes.filter(|(prefix, _)| !prefix.is_empty() && key.starts_with(prefix));
                matching
                    .min_by_key(|&(prefix, name)| (Reverse(prefix.len()), name))
                    .map(|(_, name)| name)
            };
            if let Some(name) = self.secret_of_client(client).or_else(by_prefix) {
                *usage.entry(name).or_default() += weight;
            }
        }
        usage
    }
}
