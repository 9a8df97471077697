//! Drives one core through one trace.

use crate::core::deadlines::NEVER;
use crate::core::effects::{Call, Effect, Outcome, Value};
use crate::core::requests::RequestKey;
use crate::core::tickets::TicketKey;
use crate::core::{Command, Core, Settings};
use crate::errors::{Error, Kind};
use crate::events::Event;
use crate::words::{addresses, bytes, hex_of, host_of, name_of, number, options, outcome_of};
use std::collections::{BTreeMap, BTreeSet};
use std::mem::take;
use std::sync::Arc;

/// A core and its calls. A call's id also names its request and its ticket.
pub(crate) struct Replayer {
    core: Core,
    now_ns: i64,
    calls: BTreeMap<String, Call>,
    /// The outcomes that callers have received, which a late `cancel` gives back.
    outcomes: BTreeMap<String, Outcome>,
    requests: BTreeMap<String, RequestKey>,
    tickets: BTreeMap<String, TicketKey>,
    /// The serial numbers of the attempts that had an address.
    dialled: BTreeSet<u64>,
    /// The parts of the answer so far.
    parts: Vec<String>,
}

impl Replayer {
    pub(crate) fn new(settings: Settings) -> Self {
        Self {
            core: Core::new(settings),
            now_ns: 0,
            calls: BTreeMap::new(),
            outcomes: BTreeMap::new(),
            requests: BTreeMap::new(),
            tickets: BTreeMap::new(),
            dialled: BTreeSet::new(),
            parts: Vec::new(),
        }
    }

    pub(crate) fn answer(&mut self, now_ns: i64, words: &[&str]) -> String {
        if words == ["tick"] {
            self.tick(now_ns);
        }
        self.now_ns = now_ns;
        self.apply(words);
        self.drain();
        self.parts.push(match self.core.deadlines.next_ns() {
            NEVER => "none".into(),
            due_ns => due_ns.to_string(),
        });
        take(&mut self.parts).join(";")
    }

    fn tick(&mut self, until_ns: i64) {
        while self.core.deadlines.next_ns() <= until_ns {
            self.now_ns = self.now_ns.max(self.core.deadlines.next_ns());
            self.core.on_time(self.now_ns);
            self.drain();
        }
    }

    fn apply(&mut self, words: &[&str]) {
        let (core, now_ns) = (&mut self.core, self.now_ns);
        match *words {
            ["tick"] | ["new", ..] | ["connected", _] => {}
            ["write"] => {
                let mut data = Vec::new();
                core.append_output(&mut data, now_ns);
                if !data.is_empty() {
                    self.parts
                        .push(format!("send {} {}", core.serial(), hex_of(&data)));
                }
            }
            ["receive", serial, hex] => core.receive(number(serial), &bytes(hex), now_ns),
            ["look", id] => {
                let ticket = self.tickets[id];
                let state = name_of(core.tickets[ticket].state);
                let expires_ns = core.expires_ns(ticket);
                self.parts.push(format!("is {id} {state} {expires_ns}"));
            }
            ["cut", serial] => {
                core.disconnected(number(serial), Error::new(Kind::Connection, "cut"), now_ns);
            }
            ["resolved", host, list] => core.resolved(host, &addresses(list), now_ns),
            ["not_resolved", host] => {
                core.not_resolved(host, Error::new(Kind::Connection, "no such name"), now_ns);
            }
            ["stall", ns] => core.stalled(number(ns)),
            ["cancel", id] => core.abandon(self.requests[id], self.outcomes.remove(id), now_ns),
            ["hand_over", id, ticket] => match core.hand_over(self.tickets[ticket], now_ns) {
                Ok(reference) => self.parts.push(format!("done {id} reference {reference}")),
                Err(error) => self.parts.push(format!("done {id} {}", outcome_of(&error))),
            },
            [verb, id, ref arguments @ ..] => self.begin(id, self.command(verb, arguments)),
            _ => panic!("unknown line: {words:?}"),
        }
    }

    fn command(&self, verb: &str, arguments: &[&str]) -> Command {
        match (verb, arguments) {
            ("open", []) => Command::Open,
            ("close", []) => Command::Close,
            ("ping", []) => Command::Ping,
            ("inspect", &[key]) => Command::Inspect { key: key.into() },
            ("acquire", &[keys, lease_ms, renew, wait_ms, limit]) => Command::Acquire {
                keys: keys.split(',').map(Vec::from).collect(),
                limit: number(limit),
                options: options(lease_ms, renew, Some(wait_ms)),
            },
            ("adopt", &[reference, lease_ms, renew]) => Command::Adopt {
                reference: reference.into(),
                options: options(lease_ms, renew, None),
            },
            ("extend", &[ticket, lease_ms]) => Command::Extend {
                ticket: self.tickets[ticket],
                lease_ms: Some(number(lease_ms)),
            },
            ("release", &[ticket]) => Command::Release {
                ticket: self.tickets[ticket],
            },
            _ => panic!("unknown call: {verb} {arguments:?}"),
        }
    }

    fn begin(&mut self, id: &str, command: Command) {
        let call = self.calls.entry(id.into()).or_default();
        match self.core.start(command, call, self.now_ns) {
            Ok(request) => self.requests.extend(request.map(|key| (id.into(), key))),
            Err(error) => self.parts.push(format!("done {id} {}", outcome_of(&error))),
        }
    }

    fn drain(&mut self) {
        self.core.reap();
        while !self.core.effects.is_empty() {
            for effect in take(&mut self.core.effects) {
                let text = self.carry_out(effect);
                self.parts.extend(text);
            }
        }
    }

    /// Returns an effect's text, or `None` if it isn't compared.
    fn carry_out(&mut self, effect: Effect) -> Option<String> {
        Some(match effect {
            Effect::Settled(call, outcome) => self.settle(&call, outcome),
            Effect::Connect { serial, attempt } if attempt.name_to_resolve().is_some() => {
                self.core.resolving(serial, self.now_ns);
                return None;
            }
            Effect::Connect { serial, attempt } => {
                self.dialled.insert(serial);
                format!("dial {serial} {}", host_of(attempt))
            }
            Effect::LookUp { host } => format!("look_up {host}"),
            Effect::Send { serial, data } => format!("send {serial} {}", hex_of(&data)),
            Effect::Disconnect { serial } if self.dialled.contains(&serial) => {
                format!("drop {serial}")
            }
            Effect::Notify(Event::Lost { token, reason, .. }) => {
                format!("event lost {token} {reason}")
            }
            Effect::Notify(event) => format!("event {}", event.kind()),
            Effect::Disconnect { .. }
            | Effect::Lost(..)
            | Effect::Log(..)
            | Effect::LossAfterDrop(_)
            | Effect::Closed => return None,
        })
    }

    /// Keeps the outcome for a late `cancel`, and returns its text.
    fn settle(&mut self, call: &Call, outcome: Outcome) -> String {
        let (id, _) = self
            .calls
            .iter()
            .find(|(_, known)| Arc::ptr_eq(known, call))
            .expect("only a call that has begun can end");
        let text = match &outcome {
            Ok(Value::Ticket(grant)) => {
                self.tickets.insert(id.clone(), grant.ticket);
                format!("ticket {}", grant.token)
            }
            Ok(_) => "ok".into(),
            Err(error) => outcome_of(error),
        };
        self.outcomes.insert(id.clone(), outcome);
        format!("done {id} {text}")
    }
}
