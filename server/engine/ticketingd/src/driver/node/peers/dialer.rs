//! Opens the two connections to a node in a higher slot, and opens them again whenever they end.

use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::sync::Arc;

use mio::net::TcpStream;
use mio::{Interest, Registry, Waker};
use ticketing_node::{SECOND, explain};
use ticketing_table::deadlines::NEVER;
use ticketing_table::table::MS;

use super::Numbers;
use super::channel::TLS_TIMED_OUT;
use super::names::PeerName;
use crate::driver::os::source::Source;
use crate::settings::values::Address;

/// The connect timeout for each IP address. It includes neither DNS nor the TLS handshake.
const DIAL_NS: u64 = 1500 * MS;
/// The shortest and the longest delay between two attempts.
const RETRY_NS_MIN: u64 = 50 * MS;
const RETRY_NS_MAX: u64 = 500 * MS;
/// After an attempt or a connection that lasted this long, the delay starts at its minimum again. A
/// wrong MTU breaks a connection every 2 s, and the longest delay would cause an election each
/// time.
const LASTED_NS: u64 = SECOND;
/// The delay after either side has refused the other.
const REFUSED_RETRY_NS: u64 = 2 * SECOND;

enum Phase {
    /// The next attempt begins at this time.
    Pausing(u64),
    Resolving,
    /// The control and the bulk connection are being opened, until this time.
    Connecting(Vec<TcpStream>, u64),
    /// Both connections have been handed over.
    Connected,
}

/// What a dialer has for its owner.
pub enum Dialed {
    /// The control and the bulk connection.
    Streams(Vec<TcpStream>),
    /// An event for the log, and its text.
    Warning(&'static str, String),
}

pub struct Dialer {
    pub slot: u8,
    pub address: String,
    pub name: PeerName,
    /// The numbers of the latest two connections.
    pub numbers: [u32; 2],
    phase: Phase,
    /// The addresses that this attempt has yet to try, the next one last.
    untried: Vec<SocketAddr>,
    /// When the latest attempt began.
    begun_ns: u64,
    /// The delay after the next failure, which doubles each time.
    pause_ns: u64,
    /// Why the peer was last logged as unreachable.
    logged: String,
    /// A new reason, which `poll` has yet to return.
    unlogged: Option<String>,
}

impl Dialer {
    pub fn new(slot: u8, address: &Address) -> io::Result<Self> {
        let Address::Tcp(host, port) = address else {
            unreachable!("peers have TCP addresses")
        };
        Ok(Dialer {
            slot,
            address: address.to_string(),
            name: PeerName::new(host.clone(), *port)?,
            numbers: [0; 2],
            phase: Phase::Pausing(0),
            untried: Vec::new(),
            begun_ns: 0,
            pause_ns: RETRY_NS_MIN,
            logged: String::new(),
            unlogged: None,
        })
    }

    pub fn due_ns(&self, now: u64) -> u64 {
        let own_ns = match self.phase {
            _ if self.unlogged.is_some() => now,
            Phase::Pausing(at_ns) | Phase::Connecting(_, at_ns) => at_ns,
            Phase::Resolving | Phase::Connected => NEVER,
        };
        own_ns.min(self.name.due_ns(now).unwrap_or(NEVER))
    }

    pub fn discount_stall(&mut self, stall_ns: u64) {
        if let Phase::Connecting(_, until_ns) = &mut self.phase {
            *until_ns += stall_ns;
        }
    }

    /// Do what is due. Call this again until it returns None.
    pub fn poll(
        &mut self,
        registry: &Registry,
        waker: &Arc<Waker>,
        numbers: &mut Numbers,
        now: u64,
    ) -> Option<Dialed> {
        if let Some(text) = self.name.poll(now) {
            return Some(Dialed::Warning("peer_dns", text));
        }
        if matches!(self.phase, Phase::Pausing(at_ns) if at_ns <= now) {
            self.name.refresh(waker, now);
            self.phase = Phase::Resolving;
            self.begun_ns = now;
        }
        match &mut self.phase {
            Phase::Resolving => match self.name.addresses(now)? {
                Ok(found) => {
                    self.untried = found.into_iter().rev().collect();
                    self.try_next(String::new(), registry, numbers, now);
                }
                Err(why) => self.ended(Some(why), false, now),
            },
            Phase::Connecting(streams, until_ns) => match are_connected(streams) {
                Ok(true) => {
                    let mut streams = std::mem::take(streams);
                    streams
                        .iter_mut()
                        .for_each(|stream| _ = registry.deregister(stream));
                    self.phase = Phase::Connected;
                    return Some(Dialed::Streams(streams));
                }
                Ok(false) if now < *until_ns => {}
                Ok(false) => self.try_next("no answer".into(), registry, numbers, now),
                Err(error) => self.try_next(explain(&error), registry, numbers, now),
            },
            Phase::Pausing(_) | Phase::Connected => {}
        }
        self.unlogged
            .take()
            .map(|text| Dialed::Warning("peer_unreachable", text))
    }

    /// Dial the next address. If there is none, the attempt has failed, and `why` is the last
    /// reason.
    fn try_next(&mut self, mut why: String, registry: &Registry, numbers: &mut Numbers, now: u64) {
        while let Some(address) = self.untried.pop() {
            self.numbers = [numbers.take(), numbers.take()];
            let connect = |&number: &u32| {
                let mut stream = TcpStream::connect(address)?;
                registry
                    .register(&mut stream, Source::Peer(number).into(), Interest::WRITABLE)
                    .map(|()| stream)
            };
            match self.numbers.iter().map(connect).collect() {
                Ok(streams) => {
                    self.phase = Phase::Connecting(streams, now + DIAL_NS);
                    return;
                }
                Err(error) => why = explain(&error),
            }
        }
        self.ended(Some(why), false, now);
    }

    /// Whether this is one of the connections that were last handed over, and `ended` has yet to be
    /// called.
    pub fn awaits(&self, number: u32) -> bool {
        matches!(self.phase, Phase::Connected) && self.numbers.contains(&number)
    }

    /// Record that the peer is connected, so that its next failure is logged whatever the last one
    /// was.
    pub fn reached(&mut self) {
        self.logged.clear();
    }

    /// Record that the attempt is over, with the reason if the peer wasn't reached, and plan the
    /// next one.
    pub fn ended(&mut self, why: Option<String>, was_refused: bool, now: u64) {
        if let Some(why) = why.filter(|why| *why != self.logged) {
            self.logged.clone_from(&why);
            self.unlogged = Some(why);
        }
        if now - self.begun_ns > LASTED_NS {
            self.pause_ns = RETRY_NS_MIN;
        }
        let pause_ns = if was_refused {
            REFUSED_RETRY_NS
        } else {
            self.pause_ns
        };
        self.phase = Phase::Pausing(now + pause_ns);
        self.pause_ns = RETRY_NS_MAX.min(2 * self.pause_ns);
    }

    /// Record that a TLS handshake got no answer, so that the name's other addresses get their
    /// turn.
    pub fn timed_out(&mut self, registry: &Registry, numbers: &mut Numbers, now: u64) {
        self.try_next(TLS_TIMED_OUT.into(), registry, numbers, now);
    }
}

pub fn are_connected(streams: &[TcpStream]) -> io::Result<bool> {
    let mut are_all = true;
    for stream in streams {
        match stream.take_error()?.map_or_else(|| stream.peer_addr(), Err) {
            Ok(_) => {}
            Err(error) if error.kind() == ErrorKind::NotConnected => are_all = false,
            Err(error) => return Err(error),
        }
    }
    Ok(are_all)
}
