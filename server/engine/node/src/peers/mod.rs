//! What nodes tell each other, apart from Raft's messages.

pub mod messages;
