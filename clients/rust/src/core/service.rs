//! Keeps a client with one service, because two services don't exclude each other's holders.

use super::effects::Effect;
use super::handshake::Welcomed;
use super::requests::NS_PER_MS;
use crate::wire::constants_gen::{CLIENT_MOVE_WAIT_MS, FINGERPRINT_BYTES, ROLE_UNKNOWN};
use tracing::Level;

/// Remembers which cluster or single server last served the client.
#[derive(Default)]
pub(super) struct Service {
    /// Whether the URL has several endpoints.
    pub(super) expects_cluster: bool,
    fingerprint: Option<[u8; FINGERPRINT_BYTES]>,
    may_move: bool,
    /// Since when the nodes of this service have known no leader.
    leaderless_ns: Option<i64>,
    highest_token: u64,
    /// The highest token of all earlier connections.
    earlier_token: u64,
    met: Met,
    /// Whether the round relied on kept addresses, and so may have missed its own service.
    pub(super) has_guessed: bool,
}

/// Who has sent a welcome in this round.
#[derive(Default)]
struct Met {
    other: bool,
    own: bool,
    own_leader: bool,
}

impl Service {
    pub(super) fn new(endpoint_count: usize) -> Self {
        Self {
            expects_cluster: endpoint_count > 1,
            ..Self::default()
        }
    }

    /// Records a welcome, and returns whether the client may use or follow its node.
    pub(super) fn admits(&mut self, welcome: &Welcomed, now_ns: i64) -> bool {
        let Some(own) = self.fingerprint else {
            return true;
        };
        if welcome.fingerprint != own {
            self.met.other = true;
            return self.may_move;
        }
        self.met.own = true;
        if welcome.role == ROLE_UNKNOWN {
            self.leaderless_ns.get_or_insert(now_ns);
        } else {
            self.has_leader(welcome);
        }
        true
    }

    /// Records that the node that sent this welcome leads, or has named a leader.
    pub(super) fn has_leader(&mut self, welcome: &Welcomed) {
        if self.fingerprint == Some(welcome.fingerprint) {
            self.met.own_leader = true;
            self.may_move = false;
            self.leaderless_ns = None;
        }
    }

    /// Records a failed round. Returns whether the client has just been allowed to move.
    pub(super) fn on_round_failed(&mut self, now_ns: i64) -> bool {
        let wait_ns = i64::from(CLIENT_MOVE_WAIT_MS) * NS_PER_MS;
        let has_waited = self
            .leaderless_ns
            .is_some_and(|since_ns| now_ns - since_ns >= wait_ns);
        let (met, could_move) = (std::mem::take(&mut self.met), self.may_move);
        let has_guessed = std::mem::take(&mut self.has_guessed);
        let is_gone = !met.own_leader && (has_waited || !met.own);
        self.may_move = met.other && is_gone && !has_guessed;
        self.may_move && !could_move
    }

    /// Records that a node serves the client, and warns if it may not be the one intended.
    pub(super) fn served(&mut self, address: &str, welcome: &Welcomed, effects: &mut Vec<Effect>) {
        if self
            .fingerprint
            .replace(welcome.fingerprint)
            .is_some_and(|before| before != welcome.fingerprint)
        {
            let text = format!(
                "{address} belongs to another service than the one that served this client before; unless that one \
                 was restored, recovered or grown, a key can now have two holders, so check the URL"
            );
            effects.push(Effect::Log(Level::WARN, text));
        }
        self.may_move = false;
        self.leaderless_ns = None;
        self.earlier_token = self.highest_token;
        self.met = Met::default();
        self.has_guessed = false;
    }

    /// Checks a new token. A resent request may get the token of an earlier grant.
    pub(super) fn granted(&mut self, token: u64, send_count: u32, effects: &mut Vec<Effect>) {
        if token > self.highest_token {
            self.highest_token = token;
        } else if token < self.earlier_token && send_count == 1 {
            let text = format!(
                "token {token} is lower than token {} from an earlier connection, so fencing will reject it; check \
                 whether the URL leads to two services, or the server has lost its data",
                self.earlier_token
            );
            effects.push(Effect::Log(Level::WARN, text));
            (self.highest_token, self.earlier_token) = (token, 0);
        }
    }
}
