//! The handshake between two nodes. It has three exchanges, each begun by the dialer:
//!
//! 1. Hellos, with nonces.
//! 2. Proofs of the cluster secret: MACs over the sender's role and both hellos.
//! 3. Proofs that also carry and cover the sender's *card*, which says who it is. So a node reveals
//!    its identity only to a peer that knows the secret.
//!
//! The listener checks first, so the dialer never takes a rejected connection for established.
//! spec/FORMATS.md describes the frames.

use std::collections::BTreeSet;

use ring::hmac;

use super::frames::{Frame, frame};
use super::hello::{Card, Opening, PeerRefused, SECRETS_DIFFER};
use crate::formats_gen::*;

/// The state machine for one end of a handshake.
pub struct Handshake {
    /// This node's hello. A listener copies the channel and the pair from the dialer's.
    pub opening: Opening,
    /// The identity that this node presents.
    pub own: Card,
    /// The peer's identity, once the peer is authenticated.
    pub peer: Option<Card>,
    /// Once the peer has proved that it knows a secret, only that one is left.
    secrets: Vec<Vec<u8>>,
    /// Whether the peer's first proof was right, so that its next one must carry its card.
    is_proven: bool,
    /// Both hellos, or nothing until the peer's has arrived.
    transcript: Vec<u8>,
}

impl Handshake {
    /// Start as the dialer if `own` has a wanted slot. The dialer authenticates with the first
    /// secret.
    pub fn new(opening: Opening, own: Card, secrets: Vec<Vec<u8>>) -> Self {
        Handshake {
            opening,
            own,
            peer: None,
            secrets,
            is_proven: false,
            transcript: Vec::new(),
        }
    }

    pub fn is_dialer(&self) -> bool {
        self.own.wanted_slot != ANY_SLOT
    }

    /// Whether the handshake has used, or may still use, a secret that isn't listed.
    pub fn relies_on_other_than(&self, secrets: &[Vec<u8>]) -> bool {
        let listed = BTreeSet::from_iter(secrets);
        self.secrets.iter().any(|secret| !listed.contains(secret))
    }

    /// Return the first bytes to send. A listener has none.
    pub fn begin(&self) -> Vec<u8> {
        if self.is_dialer() {
            self.hello()
        } else {
            Vec::new()
        }
    }

    /// Handle a frame, and return the reply.
    pub fn receive(&mut self, Frame { kind, body }: Frame) -> Result<Vec<u8>, PeerRefused> {
        match kind {
            FRAME_REFUSED => Err(PeerRefused::by_peer(body)),
            FRAME_HELLO if self.transcript.is_empty() => self.on_hello(body),
            FRAME_PROOF if !self.transcript.is_empty() && self.peer.is_none() => {
                self.on_proof(body)
            }
            _ => Err(PeerRefused::no_peer(&format!(
                "a frame of kind {kind} came before the proof"
            ))),
        }
    }

    fn hello(&self) -> Vec<u8> {
        frame(FRAME_HELLO, &[&self.opening.encode()])
    }

    fn on_hello(&mut self, body: &[u8]) -> Result<Vec<u8>, PeerRefused> {
        let Opening { channel, pair, .. } = Opening::decode(body)?;
        let theirs = frame(FRAME_HELLO, &[body]);
        if !self.is_dialer() {
            self.opening.channel = channel;
            self.opening.pair = pair;
            self.transcript = [theirs, self.hello()].concat();
            return Ok(self.hello());
        }
        if (channel, pair) != (self.opening.channel, self.opening.pair) {
            return Err(PeerRefused::no_peer(
                "the peer's answer belongs to another connection",
            ));
        }
        self.transcript = [self.hello(), theirs].concat();
        Ok(self.prove(&[]))
    }

    fn on_proof(&mut self, body: &[u8]) -> Result<Vec<u8>, PeerRefused> {
        let (mac, card) = body.split_at(MAC_BYTES.min(body.len()));
        let is_dialer = self.is_dialer();
        // The listener accepts any of its secrets, and replies with the one that matched.
        let candidates = &self.secrets[..if is_dialer { 1 } else { self.secrets.len() }];
        let covered = self.covered(card, !is_dialer);
        let Some(secret) = candidates
            .iter()
            .find(|secret| hmac::verify(&key(secret), &covered, mac).is_ok())
        else {
            return Err(PeerRefused::told("wrong_secret", SECRETS_DIFFER.into()));
        };
        if !self.is_proven {
            self.is_proven = true;
            self.secrets = vec![secret.clone()];
            return Ok(self.prove(&if is_dialer {
                self.own.encode()
            } else {
                Vec::new()
            }));
        }
        let answer = if is_dialer {
            Vec::new()
        } else {
            self.prove(&self.own.encode())
        };
        let refusal = match Card::decode(card) {
            Ok(peer) => self.own.refusal(self.peer.insert(peer)),
            Err(refused) => Some(refused),
        };
        match refusal {
            // The peer gets this node's identity too, so that it can detect the same mismatch.
            Some(refused) => Err(PeerRefused {
                last_bytes: [answer, refused.last_bytes].concat(),
                ..refused
            }),
            None => Ok(answer),
        }
    }

    fn prove(&self, card: &[u8]) -> Vec<u8> {
        let mac = hmac::sign(
            &key(&self.secrets[0]),
            &self.covered(card, self.is_dialer()),
        );
        frame(FRAME_PROOF, &[mac.as_ref(), card])
    }

    /// Return the input of a MAC. It names the sender's role, so that a proof can't be reflected.
    fn covered(&self, card: &[u8], is_dialer: bool) -> Vec<u8> {
        [
            if is_dialer {
                DIALER_CONTEXT
            } else {
                LISTENER_CONTEXT
            },
            &self.transcript,
            card,
        ]
        .concat()
    }
}

fn key(secret: &[u8]) -> hmac::Key {
    hmac::Key::new(hmac::HMAC_SHA256, secret)
}
