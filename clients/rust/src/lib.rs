#![doc = include_str!("../README.md")]
#![forbid(unsafe_code)]
#![warn(missing_docs)]

pub mod blocking;
mod call;
mod canceller;
mod client;
mod clock;
mod core;
mod driver;
mod errors;
mod events;
mod files;
mod holders;
mod options;
mod pump;
mod resolver;
mod secret_file;
mod testing;
mod ticket;
#[cfg(feature = "tls-no-provider")]
mod tls;
mod transport;
mod warnings;
#[doc(hidden)]
#[allow(missing_docs)]
pub mod wire;

pub use client::{Acquire, Adopt, Client, TryAcquire};
pub use errors::{Error, Kind, LostReason, Result};
pub use events::Event;
pub use holders::{Holder, Inspection};
pub use options::Builder;
pub use testing::{FakeClient, fake_ticket};
pub use ticket::{Lost, Ticket, TicketRef};
#[cfg(feature = "tls-no-provider")]
pub use tls::Tls;

/// The version of this crate.
pub const VERSION: &str = env!("CARGO_PKG_VERSION");
