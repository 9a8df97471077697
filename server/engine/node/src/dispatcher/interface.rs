//! What a dispatcher is given: its limits, its secrets, and the mode that executes its requests.

use ticketing_table::constants_gen::*;
use ticketing_table::counts::Event;
use ticketing_table::table::Table;
use ticketing_table::weight::Load;

use super::{Connection, Dispatcher, Totals};

#[derive(Clone, Copy)]
pub struct Limits {
    /// The most welcomed clients, together with the sockets of a follower's relays.
    pub connections: u64,
    /// The most open handshakes. One more evicts a random earlier one.
    pub handshakes: u64,
    pub waiters_per_key: u64,
    pub waiters: u64,
    pub held_keys: u64,
    /// A connection with more unsent output is paused, until a quarter of this is left.
    pub unsent_bytes: u64,
    pub max_lease_ms: u64,
    /// How often an idle client must send a ping.
    pub keepalive_s: u64,
    pub reattach_grace_ms: u64,
    pub restart_grace_ms: u64,
    /// How long a ticket may be held before it is logged for making others wait, or 0 for ever.
    pub slow_hold_ms: u64,
    /// The limit on the buffers of all connections together. Only `--max-memory` sets it.
    pub buffered_bytes: Option<u64>,
    /// The limit on `Table::weight`. Only the system's cap on memory sets it.
    pub weight: Option<u64>,
}

impl Default for Limits {
    fn default() -> Self {
        Limits {
            connections: LIMIT_CONNECTIONS_DEFAULT.into(),
            handshakes: LIMIT_CONNECTIONS_DEFAULT.into(),
            waiters_per_key: LIMIT_WAITERS_PER_KEY_DEFAULT.into(),
            waiters: LIMIT_WAITERS_DEFAULT.into(),
            held_keys: LIMIT_HELD_KEYS_DEFAULT.into(),
            unsent_bytes: LIMIT_UNSENT_BYTES_DEFAULT.into(),
            max_lease_ms: LIMIT_MAX_LEASE_MS_DEFAULT.into(),
            keepalive_s: KEEPALIVE_S_STANDALONE.into(),
            reattach_grace_ms: REATTACH_GRACE_MS.into(),
            restart_grace_ms: 0,
            slow_hold_ms: 1000,
            buffered_bytes: None,
            weight: None,
        }
    }
}

impl Limits {
    pub fn load_of(&self, table: &Table) -> Load {
        self.weight.map_or(Load::Light, |weight| table.load(weight))
    }

    pub fn of_table(&self) -> ticketing_table::table::Limits {
        ticketing_table::table::Limits([
            self.connections,
            self.waiters_per_key,
            self.waiters,
            self.held_keys,
            self.unsent_bytes,
            self.max_lease_ms,
            self.keepalive_s,
            self.reattach_grace_ms,
            self.restart_grace_ms,
        ])
    }
}

/// A secret, and a name that is safe to show.
#[derive(Clone, PartialEq)]
pub struct Secret {
    pub name: String,
    pub value: Vec<u8>,
    /// The name as it stands in the file, which may be a secret.
    pub written_name: String,
    /// The start of every key that a client with this secret may use, or None if it may use none.
    pub prefix: Option<Vec<u8>>,
}

impl Secret {
    /// Return the secret of a server that has none.
    pub fn empty() -> Self {
        Secret {
            name: String::new(),
            value: Vec::new(),
            written_name: String::new(),
            prefix: Some(Vec::new()),
        }
    }

    pub fn new(name: &str, value: &[u8]) -> Result<Self, String> {
        if !(1..=SECRET_BYTES_MAX).contains(&value.len()) {
            return Err(format!(
                "a secret must have 1 to {SECRET_BYTES_MAX} bytes (got {})",
                value.len()
            ));
        }
        if value.iter().any(|byte| b"\0\r\n".contains(byte)) {
            return Err("a secret must not contain NUL or line breaks".into());
        }
        Ok(Secret {
            name: name.into(),
            value: value.into(),
            written_name: name.into(),
            ..Secret::empty()
        })
    }
}

/// How requests reach the lock table: at once in `Memory`, and through the log in
/// `cluster::serving`.
pub trait Mode: Sized {
    fn table(&self) -> &Table;

    /// Return what the table has counted while this process ran. No counter ever falls.
    fn totals(&self) -> Totals {
        Totals::since(self.table(), &Totals::default())
    }

    /// Return the time on the clock by which the table's leases end.
    fn table_time(&self, now: u64) -> u64;

    /// Call `Table::end_minute`, and return the events that this server must log.
    fn end_minute(&mut self, now: u64) -> Vec<Event>;

    /// Return how many bytes may be read from a connection in this turn. With 0, its input must
    /// wait.
    fn part_bytes<S>(&self, connection: &Connection<S>, limits: &Limits) -> usize;

    /// Handle a client that has just been welcomed.
    fn connected<S>(dispatcher: &mut Dispatcher<S, Self>, handle: u32, now: u64);

    /// Handle a welcomed client's input.
    fn receive<S>(dispatcher: &mut Dispatcher<S, Self>, handle: u32, data: &[u8], now: u64);

    /// Record that the server is shutting down. All connections end directly afterwards.
    fn begin_drain(&mut self) {}

    /// Handle the end of a welcomed client's connection. Nothing more is read from it.
    fn disconnected<S>(&mut self, connection: &Connection<S>);

    /// Queue an operator's release of a ticket, or return false if that is impossible now.
    fn force_release(&mut self, key: &[u8], token: u64) -> bool;

    /// Return whether a new connection's requests would reach a table without access checks.
    fn ignores_prefixes(&self) -> bool {
        false
    }

    /// Return how much of the connection limit a follower's relays use.
    fn relay_sockets(&self) -> u64 {
        0
    }

    /// Return whether a closing connection is still waiting for the replies to its requests.
    fn is_owed_replies<S>(&self, _connection: &Connection<S>) -> bool {
        false
    }
}
