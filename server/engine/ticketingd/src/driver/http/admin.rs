//! Serves the admin port. It shares a thread with the clients, so its connections, their memory and
//! its time per turn are limited.

use std::collections::VecDeque;
use std::sync::Arc;

use mio::Registry;
use mio::event::Event;
use ticketing_node::SECOND;
use ticketing_node::logger::{Level, Logger, Value};
use ticketing_table::deadlines::NEVER;
use ticketing_table::table::MS;

use crate::admin::bookmarks::Bookmarks;
use crate::admin::calls::{Call, Host, Progress};
use crate::admin::guard::Guard;
use crate::admin::messages_gen::Method;
use crate::admin::request::{Denial, Peer, Reader, Request};
use crate::admin::response::Response;
use crate::backend::Backend;
use crate::driver::os::listener::{Accepted, Listener};
use crate::driver::os::shortage::{KEPT_FOR_ADMIN, share};
use crate::driver::os::socket::Socket;
use crate::driver::os::source::Source;
use crate::driver::os::system::{clock_ns, host_name};
use crate::failure::Failure;
use crate::settings::admin::AdminSettings;
use crate::settings::tls::certificate::Certificate;
use crate::settings::tls::{Configs, explain};

const CONNECTIONS_MAX: usize = 64;
const ACCEPTS_PER_TURN: usize = 8;
const READ_BYTES: usize = 4096;
/// After this time, the remaining connections wait for the next turn.
const TURN_NS: u64 = MS;
/// The time for sending a whole request, for taking more of a response, and for closing afterwards.
const TIMEOUT_NS: u64 = 10 * SECOND;
/// How long a call may wait for a place in its lane.
const QUEUED_NS: u64 = 600 * SECOND;

/// The calls whose responses are large. Only a few of each kind run at once, and the others wait.
#[derive(Clone, Copy, PartialEq)]
enum Lane {
    Listings,
    Backups,
}

impl Lane {
    fn of(method: Method) -> Option<Lane> {
        match method {
            Method::ListTickets | Method::ListWaiters => Some(Lane::Listings),
            Method::TakeSnapshot => Some(Lane::Backups),
            _ => None,
        }
    }

    fn places(self) -> usize {
        match self {
            Lane::Listings => 2,
            Lane::Backups => 1,
        }
    }
}

enum Step {
    Reading(Reader),
    Queued(Request),
    Running(Box<Call>),
    Writing(Response),
    /// The response is out. Closing a socket with unread input would reset it, so the peer closes
    /// first.
    Closing,
}

/// A connection to the admin port, which carries one call.
struct Caller {
    number: u32,
    socket: Socket,
    peer: Peer,
    step: Step,
    /// The lane in which this connection has a place.
    lane: Option<Lane>,
    /// When the current step times out. A running call has its own timeouts.
    until_ns: u64,
    /// False from a write that fills the socket until the poll's next event.
    may_write: bool,
}

impl Caller {
    /// Whether the connection has a call that is authenticated and not yet answered.
    fn has_call(&self) -> bool {
        match &self.step {
            Step::Reading(reader) => reader.is_admitted(),
            Step::Closing => false,
            _ => true,
        }
    }

    /// Send what the socket takes of the response and of TLS's own output.
    fn write(&mut self, registry: &Registry, now: u64) {
        let unsent = if let Step::Writing(response) = &self.step {
            response.unsent()
        } else {
            &[]
        };
        if !self.may_write || (unsent.is_empty() && !self.socket.wants_write()) {
            return;
        }
        let (bytes, is_full) = self.socket.write(unsent);
        self.socket
            .await_writable(registry, Source::Admin(self.number).into(), is_full);
        self.may_write = !is_full;
        if let Step::Writing(response) = &mut self.step {
            response.advance(bytes);
            if bytes > 0 {
                self.until_ns = now + TIMEOUT_NS;
            }
            if response.unsent().is_empty() && !is_full {
                self.socket.end_writing();
                self.step = Step::Closing;
                self.lane = None;
            }
        }
    }
}

pub struct Admin {
    pub listeners: Vec<Listener>,
    pub guard: Guard,
    pub tls: Option<Arc<Configs>>,
    pub is_stop_asked: bool,
    log: Logger,
    callers: VecDeque<Caller>,
    bookmarks: Bookmarks,
    next_number: u32,
    started_ns: u64,
}

impl Admin {
    pub fn listen(
        settings: &AdminSettings,
        tls: Option<Arc<Configs>>,
        log: Logger,
    ) -> Result<Self, Failure> {
        Ok(Admin {
            listeners: Listener::bind_all_private("--admin-listen", &settings.listen)?,
            guard: Guard::new(&settings.secrets, &host_name()),
            tls,
            is_stop_asked: false,
            log,
            callers: VecDeque::new(),
            bookmarks: Bookmarks::default(),
            next_number: 0,
            started_ns: clock_ns(),
        })
    }

    pub fn has_calls(&self) -> bool {
        self.callers.iter().any(Caller::has_call)
    }

    pub fn on_event(&mut self, number: u32, event: &Event) {
        if let Some(caller) = self
            .callers
            .iter_mut()
            .find(|caller| caller.number == number)
        {
            caller.may_write |= caller.socket.on_event(event);
        }
    }

    /// Extend the connections' timeouts by a time in which the server couldn't run.
    pub fn discount_stall(&mut self, stall_ns: u64) {
        self.callers
            .iter_mut()
            .for_each(|caller| caller.until_ns += stall_ns);
    }

    /// Do a bounded amount of work, and return when to call again. The core must have ended its
    /// turn.
    pub fn turn(
        &mut self,
        registry: &Registry,
        core: &mut impl Backend,
        loop_lag_ns: u64,
        now: u64,
    ) -> u64 {
        let mut due_ns = self.accept(registry, now).min(self.bookmarks.expire(now));
        if self.callers.is_empty() {
            return due_ns;
        }
        let end_ns = clock_ns() + TURN_NS;
        for left in (0..self.callers.len()).rev() {
            let Some(mut caller) = self.callers.pop_front() else {
                break;
            };
            let had_place = caller.lane.is_some();
            let next_ns = self.serve(&mut caller, registry, core, loop_lag_ns, now);
            if had_place && (caller.lane.is_none() || next_ns.is_none()) {
                // A call that this turn has already passed over may be waiting for the place.
                due_ns = now;
            }
            if let Some(next_ns) = next_ns {
                due_ns = due_ns.min(next_ns);
                self.callers.push_back(caller);
            }
            if left > 0 && clock_ns() > end_ns {
                return now;
            }
        }
        due_ns
    }

    fn accept(&mut self, registry: &Registry, now: u64) -> u64 {
        for place in 0..self.listeners.len() {
            for _ in 0..ACCEPTS_PER_TURN {
                let Ok(Some(accepted)) = self.listeners[place].accept() else {
                    break;
                };
                let most = if accepted.fits {
                    CONNECTIONS_MAX
                } else {
                    share(KEPT_FOR_ADMIN)
                };
                while self.callers.len() >= most {
                    let has_evicted = self.evict();
                    if !has_evicted {
                        break;
                    }
                }
                if self.callers.len() < most {
                    self.open(
                        accepted,
                        self.listeners[place].address.is_unix(),
                        registry,
                        now,
                    );
                } else {
                    let resource = if accepted.fits {
                        "admin_connections"
                    } else {
                        "files"
                    };
                    let fields = || vec![("resource", Value::text(resource))];
                    self.log.limited(
                        now,
                        Level::Warning,
                        "limit_reached",
                        "an admin connection was closed",
                        fields,
                    );
                }
            }
        }
        if self.listeners.iter().any(|listener| listener.is_ready) {
            return now;
        }
        NEVER
    }

    /// Close the oldest connection that has no call, so that idle ones can't keep an operator out.
    fn evict(&mut self) -> bool {
        let idle = self
            .callers
            .iter()
            .enumerate()
            .filter(|(_, caller)| !caller.has_call());
        let oldest =
            idle.min_by_key(|(_, caller)| (!matches!(caller.step, Step::Closing), caller.until_ns));
        oldest
            .map(|(place, _)| place)
            .and_then(|place| self.callers.remove(place))
            .is_some()
    }

    fn open(&mut self, accepted: Accepted, is_unix: bool, registry: &Registry, now: u64) {
        let tls = self.tls.clone().filter(|_| !is_unix);
        let peer = Peer {
            address: accepted.peer,
            certified_name: None,
            may_be_rebound: !is_unix && tls.is_none(),
        };
        let number = self.next_number;
        let mut socket = Socket::new(accepted.stream, tls);
        self.next_number = (number + 1) % Source::NUMBERS;
        socket.register(registry, Source::Admin(number).into());
        let step = Step::Reading(Reader::default());
        let until_ns = now + TIMEOUT_NS;
        self.callers.push_back(Caller {
            number,
            socket,
            peer,
            step,
            lane: None,
            until_ns,
            may_write: true,
        });
    }

    /// Move a connection on by one step. Return when it is due again, or None if it is finished.
    fn serve(
        &mut self,
        caller: &mut Caller,
        registry: &Registry,
        core: &mut impl Backend,
        loop_lag_ns: u64,
        now: u64,
    ) -> Option<u64> {
        if caller.socket.may_have_input() {
            self.read(caller, now);
        }
        let step = std::mem::replace(&mut caller.step, Step::Closing);
        caller.step = match step {
            Step::Queued(request)
                if Lane::of(request.method).is_none_or(|lane| self.has_place(lane)) =>
            {
                caller.lane = Lane::of(request.method);
                Step::Running(Box::new(Call::new(request, self.bookmarks.clone())))
            }
            step => step,
        };
        if let Step::Running(call) = &mut caller.step {
            let uptime_ns = now.saturating_sub(self.started_ns);
            let Admin {
                log, is_stop_asked, ..
            } = self;
            match call.step(&mut Host {
                core,
                log,
                now,
                uptime_ns,
                loop_lag_ns,
                is_stop_asked,
            }) {
                Progress::Pending(due_ns) => return Some(due_ns),
                Progress::Done(response) => {
                    caller.step = Step::Writing(response);
                    caller.until_ns = now + TIMEOUT_NS;
                }
            }
        }
        caller.write(registry, now);
        match caller.step {
            _ if now >= caller.until_ns => None,
            Step::Reading(_) | Step::Closing if caller.socket.has_ended => None,
            Step::Writing(_) if caller.may_write => Some(now),
            _ if caller.socket.may_have_input() => Some(now),
            _ => Some(caller.until_ns),
        }
    }

    fn has_place(&self, lane: Lane) -> bool {
        self.callers
            .iter()
            .filter(|caller| caller.lane == Some(lane))
            .count()
            < lane.places()
    }

    /// Read once. Input after the request is discarded.
    fn read(&self, caller: &mut Caller, now: u64) {
        let mut buffer = [0; READ_BYTES];
        let bytes = caller.socket.read(&mut buffer).unwrap_or_else(|error| {
            let text = explain(&error).replace("--tls-", "--admin-tls-");
            let fields = || vec![("peer", Value::text(&caller.peer.address))];
            self.log
                .limited(now, Level::Warning, "tls_failed", &text, fields);
            caller.step = Step::Closing;
            caller.lane = None;
            0
        });
        let (Step::Reading(reader), 1..) = (&mut caller.step, bytes) else {
            return;
        };
        if caller.peer.certified_name.is_none() {
            let names = caller
                .socket
                .peer_certificate()
                .and_then(Certificate::parse)
                .map(|certificate| certificate.common_names);
            caller.peer.certified_name = names
                .filter(|names| !names.is_empty())
                .map(|names| names.join(","));
        }
        match reader.feed(&buffer[..bytes], &self.guard, &caller.peer) {
            Ok(None) => {}
            Ok(Some(request)) => {
                caller.step = Step::Queued(request);
                caller.until_ns = now + QUEUED_NS;
            }
            Err(denial) => {
                let Denial {
                    response,
                    text,
                    fields,
                } = *denial;
                self.log
                    .limited(now, Level::Warning, "admin_denied", &text, || fields);
                caller.step = Step::Writing(response);
            }
        }
    }
}
