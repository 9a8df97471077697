//! The peer protocol: its frames, its handshake, and what nodes tell each other apart from Raft's
//! messages. The driver owns the sockets. These terms come from spec/FORMATS.md:
//!
//! - A *slot* is a node's position in `--cluster`. A node that replaces another has the same slot,
//!   but a new id.
//! - A *card* ([`hello::Card`]) is a node's description of itself in the handshake: its ids, slot,
//!   addresses and versions. Some of its fields are called `extras`, which have nothing to do with
//!   `extra_ms`.
//! - `extra_ms` in a heartbeat reply is a *timeout extension*. A follower with slow links promises
//!   to wait that much longer than usual before it votes or campaigns. The leader may count the
//!   reply towards its leader lease for that much longer.

pub mod copies;
pub mod frames;
pub mod handshake;
pub mod hello;
pub mod messages;
pub mod relays;
pub mod round_trips;
