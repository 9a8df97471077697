//! Resolves a peer's host name, so that slow or failing DNS doesn't keep nodes apart.

use std::collections::BTreeSet;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use mio::Waker;
use ticketing_node::{SECOND, explain};

use crate::driver::os::system::look_up;
use crate::driver::os::threads::{Task, Worker};

/// How long a new look-up may delay dialling, if an earlier answer is known.
const FRESH_NS: u64 = SECOND / 4;
/// A look-up is logged if it takes longer than this.
const SLOW_NS: u64 = SECOND;
/// How long the first look-up keeps a node from being ready. A silent name server costs 5 s.
const AWAITED_NS: u64 = 10 * SECOND;

/// The addresses of a name, or why there are none.
type Answer = Result<Vec<SocketAddr>, String>;

/// A peer's host name, which may also be an IP address, and its last known addresses.
pub struct PeerName {
    pub host: String,
    port: u16,
    /// The last successful answer.
    known: Vec<SocketAddr>,
    /// Why a look-up last failed, or empty if none has.
    failure: String,
    /// Each name has its own thread, because a look-up may hang. An IP address needs none.
    resolver: Option<Worker>,
    /// The look-up in progress, and when it began.
    running: Option<(Task<Answer>, u64)>,
    /// The warnings since the last quick and successful look-up.
    warned: BTreeSet<String>,
}

impl PeerName {
    pub fn new(host: String, port: u16) -> io::Result<Self> {
        let known = Vec::from_iter(host.parse().map(|ip: IpAddr| SocketAddr::new(ip, port)));
        let resolver = known.is_empty().then(|| Worker::start("dns")).transpose()?;
        Ok(PeerName {
            host,
            port,
            known,
            failure: String::new(),
            resolver,
            running: None,
            warned: BTreeSet::new(),
        })
    }

    /// Start a look-up, unless one is running or none is needed.
    pub fn refresh(&mut self, waker: &Arc<Waker>, now: u64) {
        if let (None, Some(resolver)) = (&self.running, &self.resolver) {
            let name = (self.host.clone(), self.port);
            self.running = Some((resolver.task(waker, move || resolve(name)), now));
        }
    }

    /// Return the addresses to dial, or why there are none. Return None if it is better to wait for
    /// the look-up.
    pub fn addresses(&self, now: u64) -> Option<Answer> {
        match &self.running {
            Some((_, begun_ns)) if self.known.is_empty() || now < begun_ns + FRESH_NS => None,
            _ if self.known.is_empty() => Some(Err(self.failure.clone())),
            _ => Some(Ok(self.known.clone())),
        }
    }

    /// Whether the first look-up is running, and may be expected to end soon.
    pub fn is_awaited(&self, now: u64) -> bool {
        let is_first = self.known.is_empty() && self.failure.is_empty();
        is_first
            && self
                .running
                .as_ref()
                .is_some_and(|(_, begun_ns)| now < begun_ns + AWAITED_NS)
    }

    /// Return when `addresses` stops waiting, or `poll` has a warning, even without an answer.
    pub fn due_ns(&self, now: u64) -> Option<u64> {
        let (_, begun_ns) = self.running.as_ref()?;
        [begun_ns + FRESH_NS, begun_ns + SLOW_NS]
            .into_iter()
            .find(|&at_ns| at_ns > now)
    }

    /// Take the answer if it has come. Return a problem with DNS that hasn't been logged yet.
    pub fn poll(&mut self, now: u64) -> Option<String> {
        let (task, begun_ns) = self.running.as_ref()?;
        let answer = task.result();
        let is_slow = now >= begun_ns + SLOW_NS;
        if answer.is_some() {
            self.running = None;
        }
        let warning = match answer {
            None if is_slow => format!(
                "the DNS look-up of {} is taking over 1 s; check the name servers",
                self.host
            ),
            None => return None,
            Some(Ok(found)) => {
                self.known = found;
                if !is_slow {
                    self.warned.clear();
                }
                return None;
            }
            Some(Err(why)) => {
                self.failure = format!("the DNS look-up of {} failed: {why}", self.host);
                let last = self
                    .known
                    .iter()
                    .map(|address| address.ip().to_string())
                    .reduce(|all, ip| all + ", " + &ip)?;
                format!("{}; using the last answer, {last}", self.failure)
            }
        };
        self.warned.insert(warning.clone()).then_some(warning)
    }
}

fn resolve(name: (String, u16)) -> Answer {
    let mut seen = BTreeSet::new();
    let mut found = look_up(name).map_err(|error| explain(&error))?;
    found.retain(|&address| seen.insert(address));
    (!found.is_empty())
        .then_some(found)
        .ok_or_else(|| "the name has no address".into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_first_look_up_is_awaited_and_not_for_ever() {
        let mut poll = mio::Poll::new().unwrap();
        let waker = Arc::new(Waker::new(poll.registry(), mio::Token(0)).unwrap());
        let mut name = PeerName::new("localhost".into(), 1).unwrap();
        name.refresh(&waker, 0);
        assert!(name.is_awaited(AWAITED_NS - 1) && !name.is_awaited(AWAITED_NS));
        poll.poll(&mut mio::Events::with_capacity(1), None).unwrap();
        assert_eq!(name.poll(1), None);
        name.refresh(&waker, 2);
        assert!(!name.is_awaited(2));
    }
}
