//! Listening sockets.

use std::io::{self, ErrorKind};
use std::net::SocketAddr;

use mio::event::Source;
use mio::net::TcpListener;
use socket2::{Domain, Socket, Type};

use super::shortage;
use super::socket::Stream;
use crate::failure::{Failure, lacks_descriptors};
use crate::settings::permissions::socket_obstacle;
use crate::settings::values::Address;

const TRY_PORT_0: &str = "\n  port 0 picks a free port";
const BACKLOG: i32 = 4096;

enum Bound {
    Tcp(TcpListener),
    #[cfg(unix)]
    Unix(unix::Listener),
}

pub struct Listener {
    bound: Bound,
    /// The address, with the port that the system assigned.
    pub address: Address,
    /// Whether connections may be waiting.
    pub is_ready: bool,
}

pub struct Accepted {
    pub stream: Box<dyn Stream>,
    pub peer: String,
    /// False if the connection has one of the descriptors that are kept from clients.
    pub fits: bool,
}

fn lacks_ipv6() -> bool {
    Socket::new(Domain::IPV6, Type::STREAM, None).is_err_and(|error| !lacks_descriptors(&error))
}

impl Listener {
    /// Listen on every address that each host name resolves to. An error names `flag`.
    pub fn bind_all(flag: &str, addresses: &[Address]) -> Result<Vec<Listener>, Failure> {
        Listener::bind_each(flag, addresses, false, TRY_PORT_0)
    }

    /// Like `bind_all`, for addresses that other nodes must know in advance. An error doesn't
    /// suggest port 0.
    pub fn bind_published(flag: &str, addresses: &[Address]) -> Result<Vec<Listener>, Failure> {
        Listener::bind_each(flag, addresses, false, "")
    }

    /// Like `bind_all`, but only the server's user can open a Unix socket.
    pub fn bind_all_private(flag: &str, addresses: &[Address]) -> Result<Vec<Listener>, Failure> {
        Listener::bind_each(flag, addresses, true, TRY_PORT_0)
    }

    fn bind_each(
        flag: &str,
        addresses: &[Address],
        is_private: bool,
        advice: &str,
    ) -> Result<Vec<Listener>, Failure> {
        let mut listeners = Vec::new();
        for address in addresses {
            // `0.0.0.0:PORT,[::]:PORT` asks for every interface, also of a kernel without IPv6.
            let is_twin = matches!(address, Address::Tcp(host, port)
                if host == "::" && addresses.contains(&Address::Tcp("0.0.0.0".into(), *port)));
            if is_twin && lacks_ipv6() {
                continue;
            }
            listeners.extend(Listener::bind(address, is_private).map_err(|error| {
                let is_taken = error.kind() == ErrorKind::AddrInUse && !address.is_unix();
                let advice = if is_taken { advice } else { "" };
                let obstacle = match address {
                    Address::Unix(path) => socket_obstacle(path.as_ref(), &error),
                    Address::Tcp(..) => None,
                };
                let cause = obstacle.unwrap_or_else(|| error.to_string());
                Failure::caused_by(
                    &error,
                    Failure::Bind,
                    format!("{flag} {address}: {cause}{advice}"),
                )
            })?);
        }
        Ok(listeners)
    }

    #[cfg_attr(not(unix), allow(unused_variables))]
    fn bind(address: &Address, is_private: bool) -> io::Result<Vec<Listener>> {
        match address {
            Address::Tcp(host, port) => {
                let mut resolved = super::system::look_up((host.as_str(), *port))?;
                resolved.sort();
                resolved.dedup();
                // A hosts file may list `::1` although IPv6 is turned off.
                let is_missing =
                    |error: &io::Error| error.kind() == ErrorKind::AddrNotAvailable || lacks_ipv6();
                let has_ipv4 = resolved.iter().any(SocketAddr::is_ipv4);
                let bound =
                    resolved
                        .into_iter()
                        .filter_map(|address| match Listener::bind_tcp(address) {
                            Err(error) if has_ipv4 && address.is_ipv6() && is_missing(&error) => {
                                None
                            }
                            result => Some(result),
                        });
                bound.collect()
            }
            #[cfg(unix)]
            Address::Unix(path) => {
                let bound = Bound::Unix(unix::Listener::bind(path, is_private)?);
                Ok(vec![Listener {
                    bound,
                    address: address.clone(),
                    is_ready: false,
                }])
            }
            #[cfg(not(unix))]
            Address::Unix(_) => Err(io::Error::other(
                "Unix sockets are not supported on this system",
            )),
        }
    }

    fn bind_tcp(address: SocketAddr) -> io::Result<Listener> {
        let socket = Socket::new(Domain::for_address(address), Type::STREAM, None)?;
        // On Windows, this option would let two servers share a port.
        socket.set_reuse_address(cfg!(unix))?;
        if address.is_ipv6() {
            socket.set_only_v6(true)?;
        }
        socket.set_nonblocking(true)?;
        socket.bind(&address.into())?;
        socket.listen(BACKLOG)?;
        let listener = TcpListener::from_std(socket.into());
        let address = Address::Tcp(address.ip().to_string(), listener.local_addr()?.port());
        Ok(Listener {
            bound: Bound::Tcp(listener),
            address,
            is_ready: false,
        })
    }

    /// Have the next `accept` ask the system.
    pub fn retry(&mut self) {
        self.is_ready = true;
    }

    pub fn source(&mut self) -> &mut dyn Source {
        match &mut self.bound {
            Bound::Tcp(listener) => listener,
            #[cfg(unix)]
            Bound::Unix(listener) => &mut listener.socket,
        }
    }

    /// Accept a connection if one is waiting. After an error, the listener isn't ready until
    /// `retry` is called.
    pub fn accept(&mut self) -> io::Result<Option<Accepted>> {
        let accepted = match &self.bound {
            _ if !self.is_ready => return Ok(None),
            Bound::Tcp(listener) => listener.accept().map(|(stream, peer)| {
                // A connection on which this fails has already ended, and its first read says so.
                _ = stream.set_nodelay(true);
                Accepted {
                    fits: !shortage::is_kept(&stream),
                    stream: Box::new(stream),
                    peer: peer.to_string(),
                }
            }),
            #[cfg(unix)]
            Bound::Unix(listener) => listener.socket.accept().map(|(stream, _)| Accepted {
                fits: !shortage::is_kept(&stream),
                stream: Box::new(stream),
                peer: listener.path.clone(),
            }),
        };
        accepted.map(Some).or_else(|error| {
            use ErrorKind::{ConnectionAborted, ConnectionReset, Interrupted, WouldBlock};
            self.is_ready = matches!(
                error.kind(),
                ConnectionAborted | ConnectionReset | Interrupted
            );
            if self.is_ready || error.kind() == WouldBlock {
                return Ok(None);
            }
            Err(error)
        })
    }
}

#[cfg(unix)]
mod unix {
    use std::io::{self, ErrorKind};
    use std::os::unix::fs::{FileTypeExt, MetadataExt, PermissionsExt};

    use mio::net::{UnixListener, UnixStream};
    use socket2::{Domain, SockAddr, Socket, Type};

    pub struct Listener {
        pub socket: UnixListener,
        pub path: String,
        /// The device and inode of the socket's file.
        file: Option<(u64, u64)>,
    }

    fn file_at(path: &str) -> Option<(u64, u64)> {
        std::fs::metadata(path)
            .ok()
            .map(|found| (found.dev(), found.ino()))
    }

    /// Nobody can connect before `listen`, so the mode is set in time. A umask would affect other
    /// threads.
    fn bind_private(path: &str) -> io::Result<UnixListener> {
        let socket = Socket::new(Domain::UNIX, Type::STREAM, None)?;
        socket.set_nonblocking(true)?;
        socket.bind(&SockAddr::unix(path)?)?;
        std::fs::set_permissions(path, std::fs::Permissions::from_mode(0o600))?;
        socket.listen(super::BACKLOG)?;
        Ok(UnixListener::from_std(socket.into()))
    }

    impl Listener {
        /// Listen at `path`, and replace a socket there on which nobody listens.
        pub fn bind(path: &str, is_private: bool) -> io::Result<Self> {
            let is_abandoned = std::fs::metadata(path)
                .is_ok_and(|found| found.file_type().is_socket())
                && UnixStream::connect(path)
                    .is_err_and(|error| error.kind() == ErrorKind::ConnectionRefused);
            if is_abandoned {
                std::fs::remove_file(path)?;
            }
            let socket = if is_private {
                bind_private(path)
            } else {
                UnixListener::bind(path)
            }?;
            Ok(Listener {
                socket,
                path: path.into(),
                file: file_at(path),
            })
        }
    }

    impl Drop for Listener {
        /// Delete the socket's file, unless another server has replaced it.
        fn drop(&mut self) {
            if file_at(&self.path) == self.file {
                _ = std::fs::remove_file(&self.path);
            }
        }
    }
}
