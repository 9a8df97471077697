//! The fast tests of the public API. They are one program, because each program would compile and
//! link the same generic code again.

#[path = "../../adapter/src/log.rs"]
mod subscriber;
#[path = "../support/mod.rs"]
mod support;

mod blocking;
mod closing;
mod host;
mod server;
mod settings;
mod sharing;
mod socket_options;
mod stderr;
mod testing;
mod tls;
