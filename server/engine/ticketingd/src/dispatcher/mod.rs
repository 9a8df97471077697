//! Connects clients to the lock table: handshakes, takeover, limits, timers and closing. It does no
//! I/O, and follows `ticketing_server/dispatcher`.
//!
//! In each turn, the driver calls `open`, `feed` and `eof`, then `end_turn`. After that, it sends the
//! output of each connection that `next_with_news` returns, and reports the result to `wrote`.

mod admission;
mod buffers;
mod connection;
mod events;
#[cfg(test)]
mod tests;
mod usage;

use std::collections::{BTreeMap, BTreeSet, HashMap, VecDeque};
use std::mem::take;

use ticketing_table::batch::{self, Batch};
use ticketing_table::constants_gen::*;
use ticketing_table::deadlines::NEVER;
use ticketing_table::slab::Slab;
use ticketing_table::table::{Table, MS};

use self::buffers::Buffers;
use self::connection::Identity;
pub use self::connection::{Connection, State};
use crate::frames::{self, Refusal, NONCE_BYTES, SHARING_PROTOCOL};
use crate::log::{Fields, Level, Log, Value};
use crate::settings::secrets::Secret;
use crate::settings::Limits;
use crate::SECOND;

/// Random bytes for a connection's nonce, for the delay of `auth_failed`, and for an eviction.
pub type Entropy = [u8; NONCE_BYTES + 8];

/// The most bytes to take from one connection in a turn.
pub const PART_BYTES: usize = 16_384;
/// The same limit while a set waits, because one request can then cause much more work.
const PART_BYTES_OF_SETS: usize = 1024;
const TIMERS_PER_TURN: usize = 256;
/// How long an expired timeout waits for the driver to pass on a connection's input.
const UNREAD_NS: u64 = SECOND;
/// The frame that asks a client to reconnect.
const NO_LEADER: &[u8] = &[REPLY_LEADER, 0, 0];

#[derive(Default)]
pub struct Counters {
    /// The connected clients, by protocol version, transport and language.
    pub welcomed: BTreeMap<(u8, &'static str, &'static str), u64>,
    pub closed: BTreeMap<&'static str, u64>,
    pub handshake_failures: BTreeMap<&'static str, u64>,
    pub errors: BTreeMap<u8, u64>,
    pub received_bytes: u64,
    pub sent_bytes: u64,
}

/// Return the name in metrics and logs for an error that closes a connection.
pub fn close_reason(code: u8) -> Option<&'static str> {
    match error(code)? {
        _ if code == ERROR_NOT_SERVING => Some("drained"),
        // `forbidden` closes the connection if it answers a hello.
        (name, _, closes, _) => (closes || code == ERROR_FORBIDDEN).then_some(name),
    }
}

pub struct Dispatcher<S> {
    pub table: Table,
    pub limits: Limits,
    pub counters: Counters,
    pub log: Log,
    pub is_draining: bool,
    /// The connections by slot, until the driver removes them.
    pub connections: Slab<Connection<S>>,
    /// The slots of the connections that are still in the handshake.
    pub handshakes: Vec<u32>,
    /// Returns whether a socket has input that `feed` has yet to get. `end_turn` asks before it closes a
    /// connection for a missing hello or for silence.
    pub has_input: fn(&S) -> bool,
    /// If this is empty, all secrets have been revoked, and nobody is admitted.
    secrets: Vec<Secret>,
    batch: Batch,
    /// The slot of each connected client.
    clients: HashMap<u64, u32>,
    timers: BTreeSet<(u64, u32)>,
    /// The connections that end in this turn, each with its last frame and the state that follows.
    ending: Vec<(u32, Vec<u8>, State)>,
    with_news: VecDeque<u32>,
    serial: u64,
    buffers: Buffers,
    /// For each resource, the log fields that name its top user, and the time until which they are reused.
    top_users: HashMap<&'static str, (Fields, u64)>,
}

impl<S> Dispatcher<S> {
    /// The wall clock `unix_ms` puts all tokens above those of earlier runs.
    pub fn new(limits: Limits, secrets: Vec<Secret>, log: Log, unix_ms: u64, now: u64) -> Self {
        let mut table = Table::new((unix_ms << 20).saturating_sub(1), limits.of_table());
        table.configure(limits.of_table(), now);
        Dispatcher {
            table,
            limits,
            counters: Counters::default(),
            log,
            is_draining: false,
            connections: Slab::new(),
            handshakes: Vec::new(),
            has_input: |_| false,
            // Without a secret, clients authenticate with the empty one.
            secrets: if secrets.is_empty() { vec![Secret::empty()] } else { secrets },
            batch: Batch::default(),
            clients: HashMap::new(),
            timers: BTreeSet::new(),
            ending: Vec::new(),
            with_news: VecDeque::new(),
            serial: 0,
            buffers: Buffers::default(),
            top_users: HashMap::new(),
        }
    }

    // Input

    /// Greet a new connection, and return its slot.
    pub fn open(&mut self, socket: S, peer: String, transport: &'static str, entropy: Entropy, now: u64) -> u32 {
        let (nonce, drawn) = entropy.split_at(NONCE_BYTES);
        let [delay, evicted] = [0, 4].map(|at| ticketing_table::wire::u32_at(drawn, at));
        let delay_ms = AUTH_FAILED_DELAY_MS_MIN + delay % (AUTH_FAILED_DELAY_MS_MAX - AUTH_FAILED_DELAY_MS_MIN + 1);
        let greeting = frames::greeting(nonce);
        let slot = self.connections.add(Connection {
            socket,
            state: State::Greeted,
            number: 0,
            peer,
            transport,
            greeting,
            denial_delay_ns: ns(delay_ms),
            identity: None,
            place: self.handshakes.len(),
            rest: Vec::new(),
            out: greeting.to_vec(),
            sent: 0,
            blocked_bytes: 0,
            is_blocked: false,
            has_news: false,
            heard_ns: now,
            due_ns: NEVER,
        });
        self.serial += 1;
        self.connections[slot].number = self.serial << 32 | u64::from(slot);
        self.handshakes.push(slot);
        self.await_hello(slot, now);
        self.announce(slot);
        let earlier = self.handshakes.len() - 1;
        if earlier as u64 >= self.limits.handshakes {
            // If the oldest were evicted, a crowd of clients would push each other out.
            self.log_limit("handshakes", self.limits.handshakes, now);
            let refusal = Refusal::new(ERROR_TOO_MANY_CONNECTIONS, "too many open handshakes");
            self.refuse(self.handshakes[evicted as usize % earlier], refusal, now);
        }
        slot
    }

    /// Start the time limit for the hello. The driver calls this again after a TLS handshake.
    pub fn await_hello(&mut self, slot: u32, now: u64) {
        if self.connections[slot].state == State::Greeted {
            self.connections[slot].heard_ns = now;
            self.set_timer(slot, now + ns(HANDSHAKE_TIMEOUT_MS));
        }
    }

    /// Return how many bytes `feed` should get from one connection in this turn.
    pub fn part_bytes(&self) -> usize {
        if self.table.waiting_sets > 0 {
            PART_BYTES_OF_SETS
        } else {
            PART_BYTES
        }
    }

    pub fn feed(&mut self, slot: u32, data: &[u8], now: u64) {
        match self.connections[slot].state {
            State::Open | State::Paused => self.take_requests(slot, data, now),
            State::Greeted => self.take_hello(slot, data, now),
            _ => return,
        }
        self.counters.received_bytes += data.len() as u64;
    }

    /// The client has finished sending. It still gets the replies to its requests.
    pub fn eof(&mut self, slot: u32, now: u64) {
        self.end(slot, "eof", Vec::new(), now);
        self.announce(slot);
    }

    /// Accept these secrets, and close the connections that used another or whose prefix has changed.
    pub fn replace_secrets(&mut self, secrets: Vec<Secret>, now: u64) {
        self.secrets = secrets;
        for slot in self.clients.values().copied().collect::<Vec<_>>() {
            let connection = &mut self.connections[slot];
            let Some(Identity { secret: used, .. }) = &mut connection.identity else { continue };
            // As in a handshake, the last of several names for one secret counts.
            let (level, reason, last_frame) = match self.secrets.iter().rfind(|secret| secret.value == used.value) {
                None => (Level::Warning, "secret_removed", &[][..]),
                Some(secret) if secret.prefix != used.prefix => (Level::Info, "access_changed", NO_LEADER),
                Some(secret) => {
                    used.clone_from(secret);
                    continue;
                }
            };
            self.log.limited(now, level, reason, "", || connection.fields());
            self.end(slot, reason, last_frame.into(), now);
        }
    }

    /// Ask every client to leave.
    pub fn drain(&mut self, now: u64) {
        self.is_draining = true;
        while let Some(&slot) = self.handshakes.last() {
            self.refuse(slot, Refusal::new(ERROR_NOT_SERVING, "draining"), now);
        }
        for slot in self.clients.values().copied().collect::<Vec<_>>() {
            self.end(slot, "drained", NO_LEADER.into(), now);
        }
    }

    fn take_requests(&mut self, slot: u32, data: &[u8], now: u64) {
        let connection = &mut self.connections[slot];
        connection.heard_ns = now;
        let (before, runs) = (connection.out.len(), self.batch.runs.len());
        let may_share = connection.identity.as_ref().is_some_and(|it| it.version >= SHARING_PROTOCOL);
        if !self.batch.feed(connection.number, may_share, data, &mut connection.rest, &mut connection.out) {
            let refusal = frames::explain(&connection.rest, may_share);
            self.refuse(slot, refusal, now);
        } else if connection.out.len() > before {
            if self.batch.runs.len() == runs {
                // A client that only pings is idle, and needs no large buffer.
                connection.out.shrink_to_fit();
            }
            self.announce(slot);
        }
    }

    // Closing

    fn refuse(&mut self, slot: u32, refusal: Refusal, now: u64) {
        self.refuse_naming(slot, refusal, Vec::new(), now);
    }

    /// Refuse a connection, and add these fields to the log line.
    fn refuse_naming(&mut self, slot: u32, refusal: Refusal, more: Fields, now: u64) {
        let connection = &self.connections[slot];
        if connection.is_closing() {
            return;
        }
        let reason = close_reason(refusal.code).expect("an error that closes the connection");
        *self.counters.errors.entry(refusal.code).or_default() += 1;
        if connection.is_in_handshake() {
            *self.counters.handshake_failures.entry(reason).or_default() += 1;
        }
        let level = match refusal.code {
            ERROR_NOT_SERVING | ERROR_TOO_MANY_CONNECTIONS => None,
            ERROR_IDLE_TIMEOUT | ERROR_HANDSHAKE_TIMEOUT | ERROR_TAKEN_OVER => Some(Level::Info),
            _ => Some(Level::Warning),
        };
        if let Some(level) = level {
            self.log.limited(now, level, reason, &refusal.text, || [connection.fields(), more].concat());
        }
        self.end(slot, reason, refusal.frame(), now);
    }

    /// Log a failed TLS handshake, and end its connection.
    pub fn tls_failed(&mut self, slot: u32, text: &str, now: u64) {
        self.log.limited(now, Level::Warning, "tls_failed", text, || self.connections[slot].fields());
        self.eof(slot, now);
    }

    fn end(&mut self, slot: u32, reason: &'static str, last_frame: Vec<u8>, now: u64) {
        let connection = &self.connections[slot];
        if connection.is_closing() {
            return;
        }
        *self.counters.closed.entry(reason).or_default() += 1;
        if let Some(identity) = &connection.identity {
            *self.counters.welcomed.entry(connection.kind()).or_default() -= 1;
            self.clients.remove(&identity.client);
            self.batch.push(connection.number, batch::DETACH, &[]).expect("a valid run");
            let fields = || [vec![("reason", Value::text(reason))], connection.fields()].concat();
            self.log.limited(now, Level::Debug, "disconnected", "", fields);
        } else {
            self.leave_handshakes(slot);
        }
        let until_ns = now + ns(DRAIN_TIMEOUT_MS);
        let next = if reason == "slow_reader" { State::Closed } else { State::Lingering { until_ns } };
        self.ending.push((slot, last_frame, next));
        self.connections[slot].state = State::Ending;
        self.set_timer(slot, now + ns(CLOSING_LINGER_MS));
    }

    /// Forget a connection that is lingering or closed, and drop its socket.
    pub fn remove(&mut self, slot: u32) {
        let connection = self.connections.remove(slot);
        self.timers.remove(&(connection.due_ns, slot));
        self.buffers.blocked_bytes -= connection.blocked_bytes;
    }

    // Output

    /// Run the timers and this turn's requests. Return when the next turn is due, or `NEVER`.
    pub fn end_turn(&mut self, now: u64) -> u64 {
        for _ in 0..TIMERS_PER_TURN {
            let Some(&(_, slot)) = self.timers.first().filter(|&&(due_ns, _)| due_ns <= now) else { break };
            self.on_timer(slot, now);
        }
        loop {
            self.table.apply(&self.batch, self.table.term, now);
            self.batch.clear();
            for (number, frame) in take(&mut self.table.refused) {
                self.refuse(number as u32, Refusal::of_frame(&frame), now);
            }
            if self.batch.runs.is_empty() {
                break;
            }
        }
        self.limit_waiters();
        self.collect_replies();
        for event in take(&mut self.table.counts.events) {
            self.log_table_event(event, now);
        }
        for (slot, last_frame, state) in take(&mut self.ending) {
            self.connections[slot].out.extend(last_frame);
            self.connections[slot].state = state;
            self.announce(slot);
        }
        self.table.wake_at().min(self.timers.first().map_or(NEVER, |&(due_ns, _)| due_ns))
    }

    /// With `--max-memory`, count each key that is held above its limit as a waiter. A waiter is granted
    /// its keys even at that limit, so a client could otherwise hold any number by waiting for them.
    fn limit_waiters(&mut self) {
        if self.limits.buffered_bytes.is_some() {
            let excess = (self.table.held_keys as u64).saturating_sub(self.limits.held_keys);
            self.table.limits =
                Limits { waiters: self.limits.waiters.saturating_sub(excess), ..self.limits }.of_table();
        }
    }

    fn collect_replies(&mut self) {
        // The table lists the connections that sent requests first, and then those that got a key
        // from them. Starting at the end sends a grant before the reply to the release that caused it.
        for place in (0..self.table.dirty.len()).rev() {
            let link = &self.table.links[self.table.dirty[place]];
            let slot = link.number as u32;
            if !link.out.is_empty() && self.connections.get(slot).is_some_and(|it| it.number == link.number) {
                self.connections[slot].out.extend_from_slice(&link.out);
                self.announce(slot);
            }
        }
        self.table.forget_replies();
    }

    /// Have `next_with_news` return this connection.
    pub fn announce(&mut self, slot: u32) {
        if !std::mem::replace(&mut self.connections[slot].has_news, true) {
            self.with_news.push_back(slot);
        }
    }

    /// Return the slot of a connection that has new output or a new state.
    pub fn next_with_news(&mut self) -> Option<u32> {
        let slot = self.with_news.pop_front()?;
        self.connections[slot].has_news = false;
        Some(slot)
    }

    /// Record that the socket took this much output, and whether it has to wait before it takes more.
    pub fn wrote(&mut self, slot: u32, bytes: usize, is_blocked: bool, now: u64) {
        self.counters.sent_bytes += bytes as u64;
        let connection = &mut self.connections[slot];
        connection.is_blocked = is_blocked;
        let unsent = connection.advance(bytes) as u64;
        if is_blocked || connection.blocked_bytes > 0 {
            self.buffers.recount(connection);
        }
        if connection.state == State::Open && unsent > self.limits.unsent_bytes {
            (connection.state, connection.heard_ns) = (State::Paused, now);
            self.set_timer(slot, now + ns(SLOW_READER_TIMEOUT_MS));
        } else if connection.state == State::Paused && unsent <= self.limits.unsent_bytes / 4 {
            (connection.state, connection.heard_ns) = (State::Open, now);
            self.set_timer(slot, now + self.silence_ns());
        }
    }

    // Timers

    /// Extend the connections' timeouts by a time in which the server couldn't run. Each timer finds its
    /// new deadline when it fires. Leases and waits are unaffected.
    #[cold]
    pub fn discount_stall(&mut self, stall_ns: u64, now: u64) {
        for &(_, slot) in &self.timers {
            let connection = &mut self.connections[slot];
            connection.heard_ns = now.min(connection.heard_ns + stall_ns);
            if let State::Lingering { until_ns } = &mut connection.state {
                *until_ns = (*until_ns + stall_ns).min(now + ns(DRAIN_TIMEOUT_MS));
            }
        }
    }

    fn set_timer(&mut self, slot: u32, due_ns: u64) {
        let earlier = std::mem::replace(&mut self.connections[slot].due_ns, due_ns);
        self.timers.remove(&(earlier, slot));
        self.timers.insert((due_ns, slot));
    }

    fn silence_ns(&self) -> u64 {
        u64::from(SILENCE_KEEPALIVES) * self.limits.keepalive_s * SECOND
    }

    /// Return when to look at a connection again, if its client hasn't used up its time.
    fn time_left_until(&self, slot: u32, now: u64) -> Option<u64> {
        let Connection { state, heard_ns, socket, .. } = &self.connections[slot];
        let allowed_ns = match state {
            State::Greeted => ns(HANDSHAKE_TIMEOUT_MS),
            State::Open => self.silence_ns(),
            State::Paused => ns(SLOW_READER_TIMEOUT_MS),
            _ => return None,
        };
        if heard_ns + allowed_ns > now {
            return Some(heard_ns + allowed_ns);
        }
        // A paused connection's input stays unread through the client's own fault.
        (*state != State::Paused && (self.has_input)(socket)).then_some(now + UNREAD_NS)
    }

    fn on_timer(&mut self, slot: u32, now: u64) {
        if let Some(due_ns) = self.time_left_until(slot, now) {
            return self.set_timer(slot, due_ns);
        }
        let Connection { state, is_blocked, .. } = self.connections[slot];
        let (code, text) = match state {
            State::Greeted => (ERROR_HANDSHAKE_TIMEOUT, format!("no hello after {} s", HANDSHAKE_TIMEOUT_MS / 1000)),
            State::Denied if self.secrets.first().is_some_and(|secret| secret.value.is_empty()) => {
                (ERROR_AUTH_FAILED, "mac: the client uses a secret, but this server has none".into())
            }
            State::Denied => (ERROR_AUTH_FAILED, "mac matches none of the server's secrets".into()),
            State::Paused => {
                let (limit, seconds) = (self.limits.unsent_bytes, SLOW_READER_TIMEOUT_MS / 1000);
                (ERROR_SLOW_READER, format!("more than {limit} bytes were not read for {seconds} s"))
            }
            State::Open => {
                let (silent_s, keepalive_s) = (self.silence_ns() / SECOND, self.limits.keepalive_s);
                (ERROR_IDLE_TIMEOUT, format!("nothing received for {silent_s} s; send a ping every {keepalive_s} s"))
            }
            State::Lingering { until_ns } if !is_blocked || now >= until_ns => {
                self.connections[slot].state = State::Closed;
                self.announce(slot);
                return self.set_timer(slot, NEVER);
            }
            _ => return self.set_timer(slot, now + ns(CLOSING_LINGER_MS)),
        };
        self.refuse(slot, Refusal::new(code, text), now);
    }
}

fn ns(milliseconds: u32) -> u64 {
    u64::from(milliseconds) * MS
}
