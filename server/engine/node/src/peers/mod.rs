//! The peer protocol: its frames, its handshake, and what nodes tell each other apart from Raft's messages.

pub mod copies;
pub mod frames;
pub mod handshake;
pub mod hello;
pub mod messages;
pub mod relays;
pub mod round_trips;
