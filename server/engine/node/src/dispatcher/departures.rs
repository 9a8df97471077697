//! Remembers the names of the clients that left last, because a ticket outlives its connection.
//!
//! A client's last requests may still get it a ticket, so every client is remembered.

use std::collections::BTreeMap;

use super::{Dispatcher, Identity};
use crate::logger::{Fields, Value};

/// The number of clients to remember, unless the limit on connections is higher.
const REMEMBERED_MIN: u64 = 10_000;

/// A client's last connection.
struct Departure {
    serial: u64,
    label: Box<str>,
    peer: Box<str>,
    reason: &'static str,
}

#[derive(Default)]
pub(super) struct Departures {
    clients: BTreeMap<u64, Departure>,
    /// The same clients, by the serial numbers of their departures.
    order: BTreeMap<u64, u64>,
    serial: u64,
}

impl Departures {
    /// Remember a client. There is room for all connections, which may end at once.
    pub fn add(
        &mut self,
        identity: &Identity,
        peer: &str,
        reason: &'static str,
        connections_max: u64,
    ) {
        self.serial += 1;
        let departure = Departure {
            serial: self.serial,
            label: identity.label[..].into(),
            peer: peer.into(),
            reason,
        };
        self.order.insert(self.serial, identity.client);
        if let Some(earlier) = self.clients.insert(identity.client, departure) {
            self.order.remove(&earlier.serial);
        } else if self.clients.len() as u64 > connections_max.max(REMEMBERED_MIN) {
            let (_, oldest) = self.order.pop_first().expect("a remembered client");
            self.clients.remove(&oldest);
        }
    }

    /// Return the fields that name a client in the log, or none if it is unknown.
    pub fn fields(&self, client: u64) -> Fields {
        let Some(Departure {
            label,
            peer,
            reason,
            ..
        }) = self.clients.get(&client)
        else {
            return Fields::new();
        };
        vec![
            ("peer", Value::text(peer)),
            ("label", Value::text(label)),
            ("disconnected", Value::text(reason)),
        ]
    }
}

impl<S, M> Dispatcher<S, M> {
    /// Return the label that a client had when it last left.
    pub fn last_label_of(&self, client: u64) -> Option<&str> {
        self.departures
            .clients
            .get(&client)
            .map(|departure| &*departure.label)
    }
}

#[test]
fn the_clients_that_left_last_are_remembered() {
    for (connections_max, capacity) in [
        (5, REMEMBERED_MIN),
        (REMEMBERED_MIN + 5, REMEMBERED_MIN + 5),
    ] {
        let mut departures = Departures::default();
        for client in (0..capacity).chain([0, 0, capacity]) {
            let label = "name".into();
            let secret = super::Secret::empty();
            let identity = Identity {
                version: 5,
                client,
                hello_number: 1,
                label,
                secret,
            };
            departures.add(&identity, "peer", "eof", connections_max);
        }
        assert_eq!(
            Vec::from_iter((0..=capacity).filter(|&client| departures.fields(client).is_empty())),
            [1]
        );
        assert_eq!(departures.order.len() as u64, capacity);
    }
}
