//! Asks the system for the addresses of a host name.

use crate::errors::{Error, Kind, Result};
use std::io;
use std::net::{SocketAddr, ToSocketAddrs};
use std::panic::catch_unwind;

/// A blocking function that returns the addresses of a host name, with port 0.
#[derive(Clone, Copy)]
pub(crate) struct Resolver(pub(crate) fn(&str) -> io::Result<Vec<SocketAddr>>);

impl Default for Resolver {
    fn default() -> Self {
        Self(|host| Ok((host, 0).to_socket_addrs()?.collect()))
    }
}

impl Resolver {
    /// Returns at least one address, or an error with a human-readable message.
    pub(crate) fn resolve(self, host: &str) -> Result<Vec<SocketAddr>> {
        let addresses = catch_unwind(|| self.0(host))
            .unwrap_or_else(|_| Err(io::Error::other("the look-up has panicked")))
            .map_err(|error| failure(host, error))?;
        if addresses.is_empty() {
            let text = format!("the name {host:?} has no address");
            return Err(Error::new(Kind::Connection, text));
        }
        Ok(addresses)
    }
}

pub(crate) fn failure(host: &str, error: io::Error) -> Error {
    let text = format!("the name {host:?} does not resolve ({error}); check the URL");
    Error::new(Kind::Connection, text).because(error)
}
