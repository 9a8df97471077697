//! Asks other nodes who leads, while the client keeps its connection to a silent leader.

use super::ProtocolError;
use super::deadlines::{Alarm, Owner};
use super::effects::Effect;
use super::handshake::{Handshake, Welcomed};
use super::link::{Link, LinkContext, LinkEvent};
use super::requests::NS_PER_MS;
use super::rounds::Rounds;
use super::urls::Endpoint;
use crate::errors::Error;
use crate::wire::constants_gen::{
    CLIENT_CONNECT_TIMEOUT_SEVERAL_MS, CLIENT_HANDSHAKE_TIMEOUT_MS, MODE_CLUSTER, REPLY_WELCOME,
    ROLE_FOLLOWER, ROLE_LEADER,
};
use crate::wire::replies::{Reply, frame_size};

/// Makes one short connection after another, until it finds a new leader or is stopped.
#[derive(Default)]
pub(super) struct Scout {
    /// The serial number of the scout's connection, if it has one.
    pub(super) serial: Option<u64>,
    pub(super) alarm: Alarm,
    /// The host name whose look-up the scout waits for.
    pub(super) awaited: Option<String>,
    rounds: Rounds,
    handshake: Handshake,
    /// The bytes received after the greeting.
    received: Vec<u8>,
}

impl LinkContext<'_> {
    pub(super) fn start_scouting(&mut self, now_ns: i64) {
        self.link.scout.rounds = self.link.rounds.elsewhere();
        self.scout_next(now_ns);
    }

    pub(super) fn stop_scouting(&mut self) {
        self.close_scout();
        self.link.scout.awaited = None;
        self.link.silence.is_scouting = false;
    }

    fn close_scout(&mut self) {
        self.effects.extend(
            self.link
                .scout
                .serial
                .take()
                .map(|serial| Effect::Disconnect { serial }),
        );
        self.deadlines.clear(&mut self.link.scout.alarm);
    }

    /// Goes on to the next node. This is also what the scout's timer does.
    pub(super) fn scout_next(&mut self, now_ns: i64) {
        self.close_scout();
        let Link { scout, names, .. } = &mut *self.link;
        if let Some((host, endpoint)) = scout.awaited.take().zip(scout.rounds.endpoint().cloned()) {
            scout.rounds.resolved(&endpoint, names.answer(&host));
        }
        let Some(attempt) = self.link.scout.rounds.next() else {
            self.link.scout.rounds.begin();
            return self.set_scout_deadline(now_ns + self.link.silence.short_wait_ns());
        };
        let serial = self.link.take_serial();
        let scout = &mut self.link.scout;
        scout.serial = Some(serial);
        scout.handshake = Handshake::default();
        scout.received.clear();
        self.set_scout_timeout(CLIENT_CONNECT_TIMEOUT_SEVERAL_MS, now_ns);
        self.effects.push(Effect::Connect { serial, attempt });
    }

    /// Waits for the look-up of a host name, and then tries its last answer, new or old.
    pub(super) fn scout_resolving(&mut self, now_ns: i64) {
        let Link { scout, names, .. } = &mut *self.link;
        if let Some(host) = scout.rounds.endpoint().and_then(Endpoint::name) {
            let due_ns = names.look_up(host, self.effects, now_ns);
            scout.awaited = Some(host.into());
            self.set_scout_deadline(due_ns);
        }
    }

    /// Handles the scout's bytes, and drops the client's connection if they prove that another node
    /// leads.
    #[must_use]
    pub(super) fn scout_receive(
        &mut self,
        serial: u64,
        data: &[u8],
        now_ns: i64,
    ) -> Option<LinkEvent<'static>> {
        let Ok(welcome) = self.scout_read(serial, data, now_ns) else {
            self.scout_next(now_ns);
            return None;
        };
        let leader = self.new_leader(welcome?, now_ns)?;
        let reason = format!("the server is silent, and {leader} leads now");
        self.link.rounds.leader_named(Some(leader));
        let event = self.drop_connection(&reason, now_ns);
        self.link.backoff.reset();
        event
    }

    /// Returns the node's welcome once it is complete.
    fn scout_read(
        &mut self,
        serial: u64,
        mut data: &[u8],
        now_ns: i64,
    ) -> Result<Option<Welcomed>, Error> {
        let link = &mut *self.link;
        if link.scout.handshake.greeting.is_none() {
            let Some(greeting) = link.scout.handshake.read_greeting(&mut data)? else {
                return Ok(None);
            };
            // A hello to the silent leader itself would take over the client's connection.
            if greeting.mode() != MODE_CLUSTER
                || link
                    .handshake
                    .greeting
                    .is_some_and(|own| own.slot() == greeting.slot())
            {
                return Err(ProtocolError::new("not another node").into());
            }
            let hello = link.scout.handshake.hello(
                self.settings,
                link.handshake.secret.clone(),
                &mut link.identity,
            );
            self.effects.push(Effect::Send {
                serial,
                data: hello,
            });
            self.set_scout_timeout(CLIENT_HANDSHAKE_TIMEOUT_MS, now_ns);
        }
        let Scout {
            received,
            handshake,
            ..
        } = &mut self.link.scout;
        received.extend_from_slice(data);
        match frame_size(received)
            .map_err(ProtocolError::from)?
            .and_then(|size| received.get(..size))
            .map(Reply::parse)
        {
            None => Ok(None),
            Some(reply) if reply.op == REPLY_WELCOME => {
                handshake.check_welcome(self.settings, &reply).map(Some)
            }
            Some(_) => Err(ProtocolError::new("the node sent no welcome").into()),
        }
    }

    /// Returns the new leader if the welcome shows that there is one. Otherwise, scouting goes on.
    fn new_leader(&mut self, welcome: Welcomed, now_ns: i64) -> Option<Endpoint> {
        let link = &*self.link;
        let is_ours = welcome.fingerprint == link.welcome.fingerprint;
        match welcome.role {
            ROLE_LEADER if is_ours => {
                // The endpoint is known to work, unlike the node's own address, unless it is shared.
                let asked = link.scout.rounds.endpoint();
                return welcome
                    .leader
                    .filter(|_| asked == link.rounds.endpoint())
                    .or_else(|| asked.cloned());
            }
            ROLE_FOLLOWER if is_ours && welcome.leader != link.welcome.leader => {
                return welcome.leader;
            }
            ROLE_FOLLOWER if is_ours => {
                self.close_scout();
                self.set_scout_deadline(now_ns + self.link.silence.long_wait_ns());
            }
            _ => self.scout_next(now_ns),
        }
        None
    }

    fn set_scout_timeout(&mut self, limit_ms: u32, now_ns: i64) {
        self.set_scout_deadline(now_ns + i64::from(limit_ms) * NS_PER_MS);
    }

    fn set_scout_deadline(&mut self, due_ns: i64) {
        self.deadlines
            .set(&mut self.link.scout.alarm, Owner::Scout, due_ns);
    }
}
