//! Connects clients to the lock table: handshakes, takeover, limits, timers and closing. A `Mode`
//! decides how their requests are executed.
//!
//! In each turn, the driver calls `open`, `feed` and `eof`, and then ends the turn in the way of
//! its mode. After that, it sends the output of each connection that `next_dirty` returns, and
//! reports the result to `wrote`.

mod admission;
mod buffers;
mod connection;
mod departures;
mod events;
mod interface;
mod memory;
mod repeats;
#[cfg(test)]
mod tests;
mod totals;
mod usage;

use std::collections::{BTreeMap, BTreeSet, HashMap, VecDeque};
use std::mem::take;

use ticketing_table::constants_gen::*;
use ticketing_table::deadlines::NEVER;
use ticketing_table::slab::Slab;
use ticketing_table::table::{MS, Table};

use self::buffers::Buffers;
pub use self::connection::{Connection, Identity, State};
use self::departures::Departures;
pub use self::interface::{Limits, Mode, Secret};
pub use self::memory::{Memory, MemoryDispatcher};
use self::repeats::Repeats;
pub use self::totals::Totals;
use crate::SECOND;
use crate::frames::{self, Authority, NONCE_BYTES, Refusal};
use crate::logger::{Fields, Level, Logger, Value};

/// Random bytes for a connection's nonce, for the delay of `auth_failed`, and for an eviction.
pub type Entropy = [u8; NONCE_BYTES + 8];

/// The most bytes to take from one connection in a turn.
pub const PART_BYTES: usize = 16_384;
/// Further timers wait for the next turn, so that a burst of them doesn't delay requests.
const TIMERS_PER_TURN: usize = 256;
/// How long an expired timeout waits for the driver to pass on a connection's input.
const UNREAD_NS: u64 = SECOND;

#[derive(Default)]
pub struct Counters {
    /// The connected clients, by protocol version, transport and language.
    pub welcomed: BTreeMap<(u8, &'static str, &'static str), u64>,
    /// The connections that have ended, by reason.
    pub closed: BTreeMap<&'static str, u64>,
    /// The connections that were refused before their welcome, by reason.
    pub handshake_failures: BTreeMap<&'static str, u64>,
    /// The errors that have ended a connection, by code.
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

/// All client connections of a server. `S` is the driver's socket, and `M` is the `Mode`.
pub struct Dispatcher<S, M> {
    pub mode: M,
    pub limits: Limits,
    pub counters: Counters,
    pub(crate) log: Logger,
    /// Whether all clients have been asked to leave, and new ones are refused.
    pub is_draining: bool,
    /// The connections, until the driver removes them. A handle is a position in this slab.
    pub connections: Slab<Connection<S>>,
    /// The handles of the connections that are still in the handshake.
    pub handshakes: Vec<u32>,
    /// Returns whether a socket has input that `feed` has yet to get. The dispatcher asks before it
    /// closes a connection for a missing hello or for silence.
    pub has_input: fn(&S) -> bool,
    /// If this is empty, all secrets have been revoked, and nobody is admitted.
    secrets: Vec<Secret>,
    pub(crate) authority: Authority,
    /// The handle of each connected client.
    pub(crate) clients: HashMap<u64, u32>,
    departures: Departures,
    repeats: Repeats,
    /// Each connection's `due_ns` and handle. Input doesn't move a timer: one that fires too early
    /// is set again.
    timers: BTreeSet<(u64, u32)>,
    ending: Vec<Ending>,
    /// The handles of the connections with new output or a new state, each at most once.
    dirty: VecDeque<u32>,
    /// How many connections have been opened.
    serial: u64,
    buffers: Buffers,
    /// For each resource, the log fields that name its top user, and the time until which they are
    /// reused.
    top_users: HashMap<&'static str, (Fields, u64)>,
}

/// A connection that has ended, and has yet to get its last frame.
struct Ending {
    handle: u32,
    last_frame: LastFrame,
    /// Whether the client gets time to read its output.
    lingers: bool,
    /// Why the connection ended, if that is to be logged for a client with tickets. Such a client
    /// may visit a follower and leave it again, which is no news.
    reason_to_log: Option<&'static str>,
}

pub(crate) enum LastFrame {
    Bytes(Vec<u8>),
    /// Asks the client to reconnect, to the leader if one is known by then.
    Farewell,
}

impl<S, M: Mode> Dispatcher<S, M> {
    pub(crate) fn with_mode(
        mode: M,
        authority: Authority,
        limits: Limits,
        secrets: Vec<Secret>,
        log: Logger,
    ) -> Self {
        Dispatcher {
            mode,
            authority,
            limits,
            counters: Counters::default(),
            log,
            is_draining: false,
            connections: Slab::new(),
            handshakes: Vec::new(),
            has_input: |_| false,
            // Without a secret, clients authenticate with the empty one.
            secrets: if secrets.is_empty() {
                vec![Secret::empty()]
            } else {
                secrets
            },
            clients: HashMap::new(),
            departures: Departures::default(),
            repeats: Repeats::default(),
            timers: BTreeSet::new(),
            ending: Vec::new(),
            dirty: VecDeque::new(),
            serial: 0,
            buffers: Buffers::default(),
            top_users: HashMap::new(),
        }
    }

    pub fn table(&self) -> &Table {
        self.mode.table()
    }

    /// Return a client's open connection.
    pub fn connection_of(&self, client: u64) -> Option<&Connection<S>> {
        Some(&self.connections[*self.clients.get(&client)?])
    }

    pub fn client_count(&self) -> u64 {
        self.clients.len() as u64
    }

    /// Return the role that a welcome would announce.
    pub fn role(&self) -> u8 {
        self.authority.role
    }

    // Input

    /// Greet a new connection, and return its handle.
    pub fn open(
        &mut self,
        socket: S,
        peer: String,
        transport: &'static str,
        entropy: Entropy,
        now: u64,
    ) -> u32 {
        let (nonce, drawn) = entropy.split_at(NONCE_BYTES);
        let delay = ticketing_table::wire::u32_at(drawn, 0);
        let evicted = ticketing_table::wire::u32_at(drawn, 4);
        let delay_ms = AUTH_FAILED_DELAY_MS_MIN
            + delay % (AUTH_FAILED_DELAY_MS_MAX - AUTH_FAILED_DELAY_MS_MIN + 1);
        let greeting = frames::greeting(&self.authority, nonce);
        let handle = self.connections.add(Connection {
            socket,
            state: State::Greeted,
            number: 0,
            peer,
            is_relayed: false,
            transport,
            greeting,
            denial_delay_ns: ns(delay_ms),
            identity: None,
            handshake_index: self.handshakes.len(),
            rest: Vec::new(),
            out: greeting.to_vec(),
            sent: 0,
            blocked_bytes: 0,
            is_blocked: false,
            is_dirty: false,
            heard_ns: now,
            due_ns: NEVER,
            served: Default::default(),
        });
        self.serial += 1;
        self.connections[handle].number = self.serial << 32 | u64::from(handle);
        self.handshakes.push(handle);
        self.await_hello(handle, now);
        self.mark_dirty(handle);
        let earlier = self.handshakes.len() - 1;
        if self.is_draining {
            self.refuse(handle, Refusal::new(ERROR_NOT_SERVING, "draining"), now);
        } else if earlier as u64 >= self.limits.handshakes {
            // If the oldest were evicted, a crowd of clients would push each other out.
            self.log_limit("handshakes", self.limits.handshakes, now);
            let refusal = Refusal::new(ERROR_TOO_MANY_CONNECTIONS, "too many open handshakes");
            self.refuse(self.handshakes[evicted as usize % earlier], refusal, now);
        }
        handle
    }

    /// Start the time limit for the hello. The driver calls this again after a TLS handshake.
    pub fn await_hello(&mut self, handle: u32, now: u64) {
        if self.connections[handle].state == State::Greeted {
            self.connections[handle].heard_ns = now;
            self.set_timer(handle, now + ns(HANDSHAKE_TIMEOUT_MS));
        }
    }

    /// Return how many bytes `feed` should get from a connection in this turn. With 0, its input
    /// must wait.
    pub fn part_bytes(&self, handle: u32) -> usize {
        self.mode
            .part_bytes(&self.connections[handle], &self.limits)
    }

    pub fn feed(&mut self, handle: u32, data: &[u8], now: u64) {
        match self.connections[handle].state {
            State::Open | State::Paused => self.take_requests(handle, data, now),
            State::Greeted => self.take_hello(handle, data, now),
            _ => return,
        }
        self.counters.received_bytes += data.len() as u64;
    }

    /// The client has finished sending. It still gets the replies to its requests.
    pub fn eof(&mut self, handle: u32, now: u64) {
        self.end(handle, "eof", LastFrame::Bytes(Vec::new()), now);
        self.mark_dirty(handle);
    }

    /// Accept these secrets, and close the connections that used another or whose prefix has
    /// changed.
    pub fn replace_secrets(&mut self, secrets: Vec<Secret>, now: u64) {
        // As in a handshake, the last of several names for one secret counts.
        let by_value: BTreeMap<_, _> = secrets
            .iter()
            .map(|secret| (&secret.value, secret))
            .collect();
        self.secrets.clone_from(&secrets);
        for handle in self.client_handles() {
            let connection = &mut self.connections[handle];
            let Some(Identity { secret: used, .. }) = &mut connection.identity else {
                continue;
            };
            let (level, reason, last_frame) = match by_value.get(&used.value).copied() {
                None => (
                    Level::Warning,
                    "secret_removed",
                    LastFrame::Bytes(Vec::new()),
                ),
                Some(secret) if secret.prefix != used.prefix => {
                    (Level::Info, "access_changed", LastFrame::Farewell)
                }
                Some(secret) => {
                    used.clone_from(secret);
                    continue;
                }
            };
            self.log
                .limited(now, level, reason, "", || connection.fields());
            self.end(handle, reason, last_frame, now);
        }
    }

    /// Ask every client to leave.
    pub fn drain(&mut self, now: u64) {
        self.end_minute(now);
        self.is_draining = true;
        self.mode.begin_drain();
        while let Some(&handle) = self.handshakes.last() {
            self.refuse(handle, Refusal::new(ERROR_NOT_SERVING, "draining"), now);
        }
        for handle in self.client_handles() {
            self.end(handle, "drained", LastFrame::Farewell, now);
        }
    }

    fn take_requests(&mut self, handle: u32, data: &[u8], now: u64) {
        self.connections[handle].heard_ns = now;
        M::receive(self, handle, data, now);
    }

    /// Return the handles of the connected clients in ascending order, so that a simulation can be
    /// repeated.
    pub(crate) fn client_handles(&self) -> Vec<u32> {
        let mut handles: Vec<u32> = self.clients.values().copied().collect();
        handles.sort_unstable();
        handles
    }

    // Closing

    /// End a connection with an error, unless it has already ended.
    pub(crate) fn refuse(&mut self, handle: u32, refusal: Refusal, now: u64) {
        self.refuse_naming(handle, refusal, Vec::new(), now);
    }

    /// Refuse a connection, and add these fields to the log line.
    fn refuse_naming(&mut self, handle: u32, refusal: Refusal, more: Fields, now: u64) {
        let connection = &self.connections[handle];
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
            self.log.limited(now, level, reason, &refusal.text, || {
                [connection.fields(), more].concat()
            });
        }
        self.end(handle, reason, LastFrame::Bytes(refusal.frame()), now);
    }

    /// Log a failed TLS handshake, and end its connection.
    pub fn tls_failed(&mut self, handle: u32, text: &str, now: u64) {
        self.log
            .limited(now, Level::Warning, "tls_failed", text, || {
                self.connections[handle].fields()
            });
        self.eof(handle, now);
    }

    /// Stop taking a connection's input. `finish_endings` adds its last frame later.
    pub(crate) fn end(
        &mut self,
        handle: u32,
        reason: &'static str,
        last_frame: LastFrame,
        now: u64,
    ) {
        let connection = &self.connections[handle];
        if connection.is_closing() {
            return;
        }
        *self.counters.closed.entry(reason).or_default() += 1;
        // A leader that steps down stops serving its connections before it ends them.
        let was_served = self.authority.role == ROLE_STANDALONE
            || connection.served.serves
            || reason == "leader_changed";
        if let Some(identity) = &connection.identity {
            *self.counters.welcomed.entry(connection.kind()).or_default() -= 1;
            self.clients.remove(&identity.client);
            self.departures
                .add(identity, &connection.peer, reason, self.limits.connections);
            self.mode.disconnected(connection);
            let fields = || [vec![("reason", Value::text(reason))], connection.fields()].concat();
            self.log
                .limited(now, Level::Debug, "disconnected", "", fields);
        } else {
            self.leave_handshakes(handle);
        }
        self.ending.push(Ending {
            handle,
            last_frame,
            lingers: reason != "slow_reader",
            reason_to_log: was_served.then_some(reason),
        });
        self.connections[handle].state = State::Ending;
        self.set_timer(handle, NEVER);
    }

    /// Forget a connection that is lingering or closed, and drop its socket.
    pub fn remove(&mut self, handle: u32) {
        let connection = self.connections.remove(handle);
        self.timers.remove(&(connection.due_ns, handle));
        self.buffers.blocked_bytes -= connection.blocked_bytes;
    }

    // Output

    /// Copy the table's replies to their connections, and call `answered` for each of those.
    pub(crate) fn deliver_replies(&mut self, mut answered: impl FnMut(&mut Connection<S>)) {
        // The table lists the connections that sent requests first, and then those that got a key
        // from them. Starting at the end sends a grant before the reply to the release that caused
        // it.
        let table = self.mode.table();
        for link in table
            .dirty
            .iter()
            .rev()
            .map(|&link| &table.links[link])
            .filter(|link| !link.out.is_empty())
        {
            // The lower half of a connection's number is its handle, which may have been reused.
            let handle = link.number as u32;
            if self.connections.get(handle).is_some_and(|connection| {
                connection.number == link.number && !connection.has_last_frame()
            }) {
                let connection = &mut self.connections[handle];
                connection.out.extend_from_slice(&link.out);
                answered(connection);
                if !connection.is_dirty {
                    connection.is_dirty = true;
                    self.dirty.push_back(handle);
                }
            }
        }
    }

    /// Give the connections that have ended their last frames, unless replies are still to come.
    pub(crate) fn finish_endings(&mut self, now: u64) {
        for ending in take(&mut self.ending) {
            let Ending {
                handle,
                last_frame,
                lingers,
                reason_to_log,
            } = &ending;
            let connection = &mut self.connections[*handle];
            if *lingers && self.mode.is_owed_replies(connection) {
                self.ending.push(ending);
                continue;
            }
            match last_frame {
                LastFrame::Bytes(frame) => connection.out.extend(frame),
                LastFrame::Farewell => connection
                    .out
                    .extend(frames::leader(&self.authority.leader)),
            }
            connection.state = if *lingers {
                State::Lingering {
                    until_ns: now + ns(DRAIN_TIMEOUT_MS),
                }
            } else {
                State::Closed
            };
            if let Some(reason) = reason_to_log {
                self.log_if_holder(*handle, reason, now);
            }
            self.set_timer(*handle, now + ns(CLOSING_LINGER_MS));
            self.mark_dirty(*handle);
        }
    }

    /// Append a frame to a connection's output.
    pub(crate) fn send(&mut self, handle: u32, frame: &[u8]) {
        self.connections[handle].out.extend(frame);
        self.mark_dirty(handle);
    }

    /// Have `next_dirty` return this connection.
    pub fn mark_dirty(&mut self, handle: u32) {
        let connection = &mut self.connections[handle];
        if !connection.is_dirty {
            connection.is_dirty = true;
            self.dirty.push_back(handle);
        }
    }

    /// Return the handle of a connection that has new output or a new state.
    pub fn next_dirty(&mut self) -> Option<u32> {
        let handle = self.dirty.pop_front()?;
        self.connections[handle].is_dirty = false;
        Some(handle)
    }

    /// Record that the socket took this much output, and whether it has to wait before it takes
    /// more.
    pub fn wrote(&mut self, handle: u32, bytes: usize, is_blocked: bool, now: u64) {
        self.counters.sent_bytes += bytes as u64;
        let connection = &mut self.connections[handle];
        connection.is_blocked = is_blocked;
        let unsent = connection.advance(bytes) as u64;
        if is_blocked || connection.blocked_bytes > 0 {
            self.buffers.recount(connection);
        }
        if connection.state == State::Open && unsent > self.limits.unsent_bytes {
            connection.state = State::Paused;
            connection.heard_ns = now;
            self.set_timer(handle, now + ns(SLOW_READER_TIMEOUT_MS));
        } else if connection.state == State::Paused && unsent <= self.limits.unsent_bytes / 4 {
            connection.state = State::Open;
            connection.heard_ns = now;
            self.set_timer(handle, now + self.silence_ns());
        }
    }

    // Timers

    pub(crate) fn run_timers(&mut self, now: u64) {
        for _ in 0..TIMERS_PER_TURN {
            let Some(&(_, handle)) = self.timers.first().filter(|&&(due_ns, _)| due_ns <= now)
            else {
                break;
            };
            self.on_timer(handle, now);
        }
    }

    pub(crate) fn next_timer_ns(&self) -> u64 {
        self.timers.first().map_or(NEVER, |&(due_ns, _)| due_ns)
    }

    /// Extend the connections' timeouts by a time in which the server couldn't run. Each timer
    /// finds its new deadline when it fires. Leases and waits are unaffected.
    #[cold]
    pub fn discount_stall(&mut self, stall_ns: u64, now: u64) {
        for &(_, handle) in &self.timers {
            let connection = &mut self.connections[handle];
            connection.heard_ns = now.min(connection.heard_ns + stall_ns);
            if let State::Lingering { until_ns } = &mut connection.state {
                *until_ns = (*until_ns + stall_ns).min(now + ns(DRAIN_TIMEOUT_MS));
            }
        }
    }

    fn set_timer(&mut self, handle: u32, due_ns: u64) {
        let earlier = std::mem::replace(&mut self.connections[handle].due_ns, due_ns);
        self.timers.remove(&(earlier, handle));
        self.timers.insert((due_ns, handle));
    }

    fn silence_ns(&self) -> u64 {
        u64::from(SILENCE_KEEPALIVES) * self.limits.keepalive_s * SECOND
    }

    /// Return when to look at a connection again, if its client hasn't used up its time.
    fn time_left_until(&self, handle: u32, now: u64) -> Option<u64> {
        let Connection {
            state,
            heard_ns,
            socket,
            ..
        } = &self.connections[handle];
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

    fn on_timer(&mut self, handle: u32, now: u64) {
        if self.connections[handle].state == State::Open && self.part_bytes(handle) == 0 {
            // The connection may only look idle because the server has stopped reading from it.
            self.connections[handle].heard_ns = now;
        }
        if let Some(due_ns) = self.time_left_until(handle, now) {
            return self.set_timer(handle, due_ns);
        }
        let Connection {
            state, is_blocked, ..
        } = self.connections[handle];
        let (code, text) = match state {
            State::Greeted => (
                ERROR_HANDSHAKE_TIMEOUT,
                format!("no hello after {} s", HANDSHAKE_TIMEOUT_MS / 1000),
            ),
            State::Denied
                if self
                    .secrets
                    .first()
                    .is_some_and(|secret| secret.value.is_empty()) =>
            {
                (
                    ERROR_AUTH_FAILED,
                    "mac: the client uses a secret, but this server has none".into(),
                )
            }
            State::Denied => (
                ERROR_AUTH_FAILED,
                "mac matches none of the server's secrets".into(),
            ),
            State::Paused => {
                let limit = self.limits.unsent_bytes;
                let seconds = SLOW_READER_TIMEOUT_MS / 1000;
                (
                    ERROR_SLOW_READER,
                    format!("more than {limit} bytes were not read for {seconds} s"),
                )
            }
            State::Open => {
                let silent_s = self.silence_ns() / SECOND;
                let keepalive_s = self.limits.keepalive_s;
                (
                    ERROR_IDLE_TIMEOUT,
                    format!("nothing received for {silent_s} s; send a ping every {keepalive_s} s"),
                )
            }
            State::Lingering { until_ns } if !is_blocked || now >= until_ns => {
                self.connections[handle].state = State::Closed;
                self.mark_dirty(handle);
                return self.set_timer(handle, NEVER);
            }
            _ => return self.set_timer(handle, now + ns(CLOSING_LINGER_MS)),
        };
        self.refuse(handle, Refusal::new(code, text), now);
    }
}

fn ns(milliseconds: u32) -> u64 {
    u64::from(milliseconds) * MS
}
