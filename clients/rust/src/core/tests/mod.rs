//! Tests the core with a scripted transport and a manually advanced clock.

mod connecting;
mod expiry_cause;
mod hostile;
mod identity;
mod leaving;
mod scouting;
mod server_side;
mod sharing;
mod stalls;
mod tickets;

use super::arguments::{AcquireOptions, EXCLUSIVE};
use super::effects::{Call, Effect, Grant, Outcome, Value};
use super::labels::make_label;
use super::requests::{NS_PER_MS, NS_PER_S};
use super::urls::{Endpoint, Target};
use super::{Command, Core, Settings};
use crate::errors::{Error, Kind, LostReason};
use crate::wire::handshake::{Welcome, client_nonce};
use server_side::{describe_request, reply_frame};
use std::collections::VecDeque;
use std::sync::Arc;

const SECRET: &[u8] = b"secret";

/// Builds a `holders` frame, valid or not, for 20 holders, 3 waiters and a pause of 250 ms. Each
/// listed holder has a limit and a label, and the tokens count from 1.
fn holders_frame(request_id: u64, listed: &[(u16, &[u8])]) -> Vec<u8> {
    let mut body = [
        &request_id.to_be_bytes()[..],
        &[20, 3, 250].map(u32::to_be_bytes).concat(),
    ]
    .concat();
    for (token, (limit, label)) in (1_u64..).zip(listed) {
        body.extend(
            [
                &token.to_be_bytes()[..],
                &limit.to_be_bytes(),
                &[0, 0, 0, 99, label.len() as u8],
                label,
            ]
            .concat(),
        );
    }
    [&b"Q"[..], &(body.len() as u16).to_be_bytes(), &body].concat()
}

struct Rig {
    core: Core,
    now: i64,
    /// The highest protocol version that the scripted server offers.
    version: u8,
    /// The scripted server's slot, if it is a node of a cluster.
    slot: Option<u8>,
    /// The byte that the scripted server's fingerprint repeats.
    service: u8,
    /// The client id that the scripted server expects.
    client_id: u64,
    scout_hellos: Vec<String>,
    connects: Vec<(u64, Endpoint)>,
    /// The address of the latest attempt, if its name was resolved.
    address: Option<std::net::SocketAddr>,
    disconnects: Vec<u64>,
    outcomes: VecDeque<(Call, Outcome)>,
    events: Vec<&'static str>,
    logs: Vec<String>,
    closed: bool,
}

fn host(name: &str) -> Endpoint {
    Endpoint::Tcp {
        host: name.into(),
        port: 5225,
    }
}

impl Rig {
    fn new(endpoints: Vec<Endpoint>) -> Self {
        let settings = Settings {
            endpoints,
            is_url_unset: false,
            client_id: 42,
            has_random_id: false,
            seed: *b"0123456789abcdef",
            label: make_label("test"),
            secret: SECRET.to_vec(),
            secret_source: "the test".into(),
            fingerprint: None,
            key_prefix: Vec::new(),
            defaults: AcquireOptions::default(),
            connect_for_ms: 0,
            reply_timeout_ms: 10_000,
            release_on_close: Some(true),
            observed: true,
        };
        let mut rig = Self {
            core: Core::new(settings),
            now: 1000 * NS_PER_S,
            version: 5,
            slot: None,
            service: 0,
            client_id: 42,
            scout_hellos: Vec::new(),
            connects: Vec::new(),
            address: None,
            disconnects: Vec::new(),
            outcomes: VecDeque::new(),
            events: Vec::new(),
            logs: Vec::new(),
            closed: false,
        };
        rig.enter(|core, now| core.open(Call::default(), now));
        rig
    }

    /// Creates a test rig whose client has completed the handshake.
    fn ready() -> Self {
        let mut rig = Self::new(vec![host("a")]);
        rig.welcome(0, b"");
        assert!(matches!(
            rig.outcomes.pop_front(),
            Some((_, Ok(Value::Nothing)))
        ));
        rig
    }

    fn enter<T>(&mut self, call: impl FnOnce(&mut Core, i64) -> T) -> T {
        let result = call(&mut self.core, self.now);
        self.core.reap();
        for effect in std::mem::take(&mut self.core.effects) {
            match effect {
                Effect::Settled(call, outcome) => {
                    let twice = self
                        .outcomes
                        .iter()
                        .any(|(other, _)| Arc::ptr_eq(other, &call));
                    assert!(!twice, "a call was settled twice");
                    self.outcomes.push_back((call, outcome));
                }
                Effect::Connect { serial, attempt } => {
                    self.address = attempt.address;
                    self.connects.push((serial, attempt.endpoint));
                }
                Effect::Disconnect { serial } => self.disconnects.push(serial),
                Effect::Send { data, .. } => self.scout_hellos.push(describe_request(&data)),
                Effect::Lost(..) | Effect::LookUp { .. } => {}
                Effect::Notify(event) => self.events.push(event.kind()),
                Effect::Log(_, text) | Effect::LossAfterDrop(text) => self.logs.push(text),
                Effect::Closed => self.closed = true,
            }
        }
        result
    }

    fn serial(&self) -> u64 {
        self.connects.last().expect("an attempt to connect").0
    }

    /// Returns the frames written since the last call. Each is shown as its name, followed by its
    /// numeric and key fields.
    fn written(&mut self) -> Vec<String> {
        let mut output = Vec::new();
        self.core.append_output(&mut output, self.now);
        let mut rest = &output[..];
        let mut frames = Vec::new();
        while !rest.is_empty() {
            let size = 3 + usize::from(rest[1]) * 256 + usize::from(rest[2]);
            frames.push(describe_request(&rest[..size]));
            rest = &rest[size..];
        }
        frames
    }

    fn reply(&mut self, name: &str, fields: &[(&str, u64)]) {
        self.receive(&reply_frame(name, fields, b""));
    }

    fn refuse(&mut self, request_id: u64, code: u64) {
        let fields = [("request_id", request_id), ("code", code)];
        self.receive(&reply_frame("error", &fields, b"why"));
    }

    fn receive(&mut self, data: &[u8]) {
        let serial = self.serial();
        self.enter(|core, now| core.receive(serial, data, now));
    }

    fn greet(&mut self) -> Vec<u8> {
        let node = self.slot.map_or([0, 0xff], |slot| [1, slot]);
        let greeting = [&b"TICKET"[..], &[4, self.version], &node, &[7; 16]].concat();
        self.receive(&greeting);
        greeting
    }

    /// Completes the handshake on the latest connection.
    fn welcome(&mut self, role: u8, leader: &[u8]) {
        let greeting = self.greet();
        let is_scout = self.core.link.is_scout(self.serial());
        if !is_scout {
            let hello = self.written();
            assert!(
                hello[0].starts_with(&format!("hello version=5 client_id={}", self.client_id)),
                "{hello:?}"
            );
        }
        let welcome = Welcome {
            role,
            keepalive_s: 5,
            fingerprint: &[self.service; 32],
            leader,
        };
        let nonce = client_nonce(
            &self.core.settings.seed,
            u64::from(self.core.link.identity.hellos),
        );
        let proof = welcome.proof(SECRET, &greeting, &nonce);
        let fields = [("role", u64::from(role)), ("keepalive_s", 5)];
        let tail = [welcome.fingerprint, &proof, leader].concat();
        for byte in reply_frame("welcome", &fields, &tail) {
            self.receive(&[byte]); // The stream may be split anywhere.
        }
    }

    fn lose_connection(&mut self) {
        let serial = self.serial();
        self.enter(|core, now| core.disconnected(serial, Error::new(Kind::Connection, "cut"), now));
    }

    /// Loses the connection, and lets time pass until the client dials again.
    fn redial(&mut self) {
        let attempts = self.connects.len();
        self.lose_connection();
        for _ in 0..1500 {
            if self.connects.len() > attempts {
                return;
            }
            self.pass(1);
        }
        panic!("the client did not dial within the longest back-off");
    }

    fn pass(&mut self, ms: i64) {
        let until = self.now + ms * NS_PER_MS;
        while self.core.deadlines.next_ns() <= until {
            self.now = self.now.max(self.core.deadlines.next_ns());
            self.enter(Core::on_time);
        }
        self.now = until;
    }

    fn start(&mut self, command: Command) -> (Call, Option<super::requests::RequestKey>) {
        let call = Call::default();
        let request = self
            .enter(|core, now| core.start(command, &call, now))
            .expect("a call that can begin");
        (call, request)
    }

    /// Starts an acquire. A given lease is fixed, so that no renewal gets between a test's frames.
    fn acquire(&mut self, key: &str, lease_ms: Option<u32>, wait_ms: Option<u32>) -> Call {
        let options = AcquireOptions {
            lease_ms,
            wait_ms,
            auto_extend: lease_ms.map(|_| false),
        };
        self.start(Command::Acquire {
            keys: vec![key.into()],
            limit: EXCLUSIVE,
            options,
        })
        .0
    }

    fn share(&mut self, key: &str, limit: u16) -> Call {
        let options = AcquireOptions {
            lease_ms: Some(60_000),
            ..AcquireOptions::default()
        };
        self.start(Command::Acquire {
            keys: vec![key.into()],
            limit,
            options,
        })
        .0
    }

    fn inspect(&mut self, key: &str) -> Call {
        self.start(Command::Inspect { key: key.into() }).0
    }

    fn outcome(&mut self, call: &Call) -> Option<Outcome> {
        let at = self
            .outcomes
            .iter()
            .position(|(other, _)| Arc::ptr_eq(other, call))?;
        self.outcomes.remove(at).map(|(_, outcome)| outcome)
    }

    fn granted(&mut self, call: &Call) -> Grant {
        match self.outcome(call) {
            Some(Ok(Value::Ticket(grant))) => grant,
            Some(Err(error)) => panic!("{error}"),
            _ => panic!("no ticket"),
        }
    }

    fn failed(&mut self, call: &Call) -> Error {
        match self.outcome(call) {
            Some(Err(error)) => error,
            Some(Ok(_)) => panic!("it went well"),
            None => panic!("it is not settled"),
        }
    }

    fn failed_open(&mut self) -> Error {
        let (_, outcome) = self.outcomes.pop_front().expect("the end of open");
        outcome.err().expect("a failure")
    }

    /// Creates a test rig whose client holds the key `k`. The ticket's token is 9, and the acquire
    /// request's id is 1.
    fn hold(lease_ms: Option<u32>) -> (Self, Grant) {
        let mut rig = Self::ready();
        let call = rig.acquire("k", lease_ms, None);
        rig.written();
        rig.reply(
            "granted",
            &[("request_id", 1), ("token", 9), ("waited_ms", 0)],
        );
        let grant = rig.granted(&call);
        (rig, grant)
    }

    fn unref_ticket(&mut self, grant: &Grant) {
        let ticket = grant.ticket;
        self.enter(|core, _| core.unref_ticket(ticket));
    }

    /// Asserts that all requests and tickets have been freed.
    fn expect_nothing_kept(&self) {
        assert_eq!(self.core.requests.len(), 0, "requests");
        assert_eq!(self.core.tickets.len(), 0, "tickets");
    }
}
