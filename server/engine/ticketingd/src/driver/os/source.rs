//! Turns what an event is about into a token of the poll, and back.

use mio::Token;

/// A token's lowest bits hold the variant, and the others its number.
const KIND_BITS: usize = 3;
const KIND_MASK: usize = (1 << KIND_BITS) - 1;

pub enum Source {
    Client(u32),
    Http(u32),
    Admin(u32),
    Peer(u32),
    /// A relay, and which of its two connections.
    Relay(u32, usize),
    Listener,
    /// Another thread has a result.
    Thread,
}

impl Source {
    /// How many numbers fit into a token on any system.
    pub const NUMBERS: u32 = 1 << (32 - KIND_BITS);
}

impl From<Source> for Token {
    fn from(source: Source) -> Token {
        let (number, kind) = match source {
            Source::Client(number) => (number, 0),
            Source::Http(number) => (number, 1),
            Source::Admin(number) => (number, 2),
            Source::Listener => (0, 3),
            Source::Thread => (0, 4),
            Source::Peer(number) => (number, 5),
            Source::Relay(number, side) => (number, 6 + side),
        };
        Token((number as usize) << KIND_BITS | kind)
    }
}

impl From<Token> for Source {
    fn from(Token(token): Token) -> Source {
        match (token & KIND_MASK, (token >> KIND_BITS) as u32) {
            (0, number) => Source::Client(number),
            (1, number) => Source::Http(number),
            (2, number) => Source::Admin(number),
            (3, _) => Source::Listener,
            (5, number) => Source::Peer(number),
            (kind @ 6.., number) => Source::Relay(number, kind - 6),
            _ => Source::Thread,
        }
    }
}
