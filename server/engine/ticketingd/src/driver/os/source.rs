//! Turns what an event is about into a token of the poll, and back.

use mio::Token;

pub enum Source {
    Client(u32),
    Visitor(u32),
    Caller(u32),
    Peer(u32),
    /// A relay, and which of its two connections.
    Relay(u32, usize),
    Listener,
    /// Another thread has a result.
    Thread,
}

impl Source {
    /// How many numbers fit into a token on any system.
    pub const NUMBERS: u32 = 1 << 29;
}

impl From<Source> for Token {
    fn from(source: Source) -> Token {
        let (number, kind) = match source {
            Source::Client(number) => (number, 0),
            Source::Visitor(number) => (number, 1),
            Source::Caller(number) => (number, 2),
            Source::Listener => (0, 3),
            Source::Thread => (0, 4),
            Source::Peer(number) => (number, 5),
            Source::Relay(number, side) => (number, 6 + side),
        };
        Token((number as usize) << 3 | kind)
    }
}

impl From<Token> for Source {
    fn from(Token(token): Token) -> Source {
        match (token & 7, (token >> 3) as u32) {
            (0, number) => Source::Client(number),
            (1, number) => Source::Visitor(number),
            (2, number) => Source::Caller(number),
            (3, _) => Source::Listener,
            (5, number) => Source::Peer(number),
            (kind @ 6.., number) => Source::Relay(number, kind - 6),
            _ => Source::Thread,
        }
    }
}
