//! A non-blocking connection, with or without TLS, that remembers whether it has more to read.

use std::io::{self, ErrorKind, Read, Write};
use std::mem::MaybeUninit;
use std::net::Shutdown;
use std::sync::Arc;

use mio::event::{Event, Source};
use mio::{Interest, Registry, Token};
use rustls::pki_types::ServerName;
use rustls::server::{AcceptedAlert, Acceptor};
use rustls::{ClientConfig, ClientConnection, Connection, HandshakeKind, ServerConnection};

use crate::settings::tls::Configs;

/// The most reads from a TLS connection in one turn. Each takes up to 4 KiB.
const TLS_READS_MAX: usize = 5;
/// The most output that rustls keeps.
const TLS_OUTPUT_BYTES: usize = 1 << 16;

pub trait Stream: Read + Write + Source {
    fn options(&self) -> socket2::SockRef<'_>;
}

impl Stream for mio::net::TcpStream {
    fn options(&self) -> socket2::SockRef<'_> {
        self.into()
    }
}

#[cfg(unix)]
impl Stream for mio::net::UnixStream {
    fn options(&self) -> socket2::SockRef<'_> {
        self.into()
    }
}

/// The bytes on the wire. `mio` reports only changes, so readiness has to be remembered.
struct Wire {
    stream: Box<dyn Stream>,
    is_readable: bool,
    /// Whether the peer has closed its side, so that the input must be read to its end.
    is_hung_up: bool,
    has_read: bool,
    /// The system's number for the first error, or 0.
    failure: i32,
}

fn is_transient(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::Interrupted)
}

impl Wire {
    fn note(&mut self, error: &io::Error) {
        if self.failure == 0 && !is_transient(error) {
            self.failure = error.raw_os_error().unwrap_or(0);
        }
    }
}

impl Read for Wire {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if !self.is_readable {
            return Err(ErrorKind::WouldBlock.into());
        }
        let result = self.stream.read(buffer);
        self.has_read |= matches!(result, Ok(1..));
        self.is_readable = match &result {
            // With epoll, a short read proves that the socket is empty, which saves a system call.
            Ok(bytes) => *bytes == buffer.len() || self.is_hung_up || !cfg!(target_os = "linux"),
            Err(error) => {
                self.note(error);
                error.kind() != ErrorKind::WouldBlock
            }
        };
        result
    }
}

/// A TLS connection whose ClientHello is not complete yet.
struct Opening {
    acceptor: Acceptor,
    configs: Arc<Configs>,
}

impl Opening {
    /// Answer the ClientHello if it has arrived.
    fn accept(&mut self) -> Result<Option<ServerConnection>, (rustls::Error, AcceptedAlert)> {
        let Some(accepted) = self.acceptor.accept()? else {
            return Ok(None);
        };
        let config = self.configs.choose(&accepted.client_hello());
        accepted.into_connection(config).map(Some)
    }
}

pub struct Socket {
    wire: Wire,
    /// With TLS, `opening` is set first, and then `tls` replaces it.
    opening: Option<Box<Opening>>,
    tls: Option<Box<Connection>>,
    /// Whether `tls` may hold more input.
    has_plaintext: bool,
    /// Whether all input has been read.
    pub has_ended: bool,
    /// Whether nothing more can be sent.
    is_write_closed: bool,
    /// Whether the socket is registered for an event when it becomes writable.
    awaits_writable: bool,
    /// Whether the connection is waiting for its turn to be read.
    pub is_queued: bool,
}

impl Socket {
    pub fn new(stream: Box<dyn Stream>, tls: Option<Arc<Configs>>) -> Self {
        Socket {
            wire: Wire {
                stream,
                is_readable: false,
                is_hung_up: false,
                has_read: false,
                failure: 0,
            },
            opening: tls.map(|configs| {
                Box::new(Opening {
                    acceptor: Acceptor::default(),
                    configs,
                })
            }),
            tls: None,
            has_plaintext: false,
            has_ended: false,
            is_write_closed: false,
            awaits_writable: false,
            is_queued: false,
        }
    }

    /// Wrap a stream that this server has connected. With TLS, the other side needs a certificate
    /// for this host name or IP address. Call `write` whenever `wants_write`, but with no data
    /// while `is_in_tls_handshake`.
    pub fn dialed(
        stream: Box<dyn Stream>,
        tls: Option<(Arc<ClientConfig>, &str)>,
    ) -> Result<Socket, String> {
        let mut socket = Socket::new(stream, None);
        // The event that reported the connection may also have reported input.
        socket.wire.is_readable = true;
        if let Some((config, host)) = tls {
            // A certificate has no place for the zone of an IPv6 address.
            let name = ServerName::try_from(host.split('%').next().unwrap_or(host).to_owned())
                .map_err(|_| format!("TLS needs a valid host name or IP address (got {host:?})"))?;
            let tls = ClientConnection::new(config, name)
                .map_err(|error| format!("TLS can't be set up: {error}"))?;
            socket.tls = Some(Box::new(tls.into()));
        }
        Ok(socket)
    }

    pub fn options(&self) -> socket2::SockRef<'_> {
        self.wire.stream.options()
    }

    /// Return the system's text for the error that ended the connection, if there was one.
    pub fn failure(&self) -> Option<String> {
        (self.wire.failure != 0)
            .then(|| ticketing_node::explain(&io::Error::from_raw_os_error(self.wire.failure)))
    }

    pub fn register(&mut self, registry: &Registry, token: Token) {
        if registry
            .register(&mut self.wire.stream, token, Interest::READABLE)
            .is_err()
        {
            self.fail();
        }
    }

    /// Give a registered socket another token. Input that is already waiting causes a new event.
    pub fn reregister(&mut self, registry: &Registry, token: Token) {
        self.awaits_writable = false;
        if registry
            .reregister(&mut self.wire.stream, token, Interest::READABLE)
            .is_err()
        {
            self.fail();
        }
    }

    /// Ask for an event when the socket has room again, or stop asking.
    pub fn await_writable(&mut self, registry: &Registry, token: Token, wanted: bool) {
        if self.awaits_writable != wanted {
            self.awaits_writable = wanted;
            let interest = if wanted {
                Interest::READABLE | Interest::WRITABLE
            } else {
                Interest::READABLE
            };
            if registry
                .reregister(&mut self.wire.stream, token, interest)
                .is_err()
            {
                self.fail();
            }
        }
    }

    /// Give up sending. The requests that have already arrived can still be read.
    fn fail(&mut self) {
        _ = self.wire.stream.options().shutdown(Shutdown::Both);
        self.is_write_closed = true;
        self.wire.is_readable = true;
        self.wire.is_hung_up = true;
    }

    /// Take note of an event, and return whether it is worth trying to write.
    pub fn on_event(&mut self, event: &Event) -> bool {
        self.wire.is_hung_up |= event.is_read_closed() || event.is_error();
        self.wire.is_readable |= event.is_readable() || self.wire.is_hung_up;
        self.awaits_writable
    }

    pub fn may_have_input(&self) -> bool {
        !self.has_ended && (self.wire.is_readable || self.has_plaintext)
    }

    /// Whether input is waiting, even if no event has reported it yet. This may cost a system call.
    pub fn has_input(&self) -> bool {
        self.may_have_input() || self.has_unread_byte()
    }

    /// Whether any byte has arrived. A health probe connects and leaves without one, which is no
    /// failure.
    pub fn has_spoken(&self) -> bool {
        self.wire.has_read || self.has_unread_byte()
    }

    fn has_unread_byte(&self) -> bool {
        self.wire
            .stream
            .options()
            .peek(&mut [MaybeUninit::uninit()])
            .is_ok_and(|bytes| bytes > 0)
    }

    pub fn is_in_tls_handshake(&self) -> bool {
        self.opening.is_some() || self.tls.as_ref().is_some_and(|tls| tls.is_handshaking())
    }

    /// Return the peer's own certificate in DER, if it has sent one.
    pub fn peer_certificate(&self) -> Option<&[u8]> {
        Some(self.tls.as_ref()?.peer_certificates()?.first()?)
    }

    /// Whether the next step of the TLS handshake costs a signature.
    fn is_unsigned(&self) -> bool {
        let awaits_retry = |tls: &Connection| {
            matches!(tls, Connection::Server(_))
                && tls.handshake_kind() == Some(HandshakeKind::FullWithHelloRetryRequest)
                && tls.negotiated_key_exchange_group().is_none()
        };
        self.opening.is_some() || self.tls.as_deref().is_some_and(awaits_retry)
    }

    /// Whether reading may cost a signature.
    pub fn awaits_signature(&self) -> bool {
        !self.wire.is_hung_up && self.is_unsigned()
    }

    /// Return the memory that TLS and the kernel may use for this connection's unsent and unread
    /// bytes.
    pub fn buffered_bytes(&self) -> usize {
        super::memory::queued_bytes(&self.wire.stream.options())
            + usize::from(self.wants_write()) * TLS_OUTPUT_BYTES
    }

    /// Send nothing more, and have the kernel discard the unsent bytes when the socket is closed.
    pub fn abandon(&mut self) {
        self.is_write_closed = true;
        _ = self
            .wire
            .stream
            .options()
            .set_linger(Some(std::time::Duration::ZERO));
    }

    /// Whether TLS has output of its own.
    pub fn wants_write(&self) -> bool {
        self.tls.as_ref().is_some_and(|tls| tls.wants_write())
    }

    /// Read into `buffer`, and return the number of bytes, which may be 0. Only TLS causes errors,
    /// and the caller must then end the connection. Any other failure sets `has_ended`.
    pub fn read(&mut self, buffer: &mut [u8]) -> Result<usize, rustls::Error> {
        // A peer that has hung up can't finish its handshake. Later steps are still read, because
        // an alert says why the peer left.
        if self.wire.is_hung_up && self.is_unsigned() {
            self.has_ended = true;
            return Ok(0);
        }
        let mut input = |result: io::Result<usize>| {
            self.has_ended |= result
                .as_ref()
                .map_or_else(|error| !is_transient(error), |&bytes| bytes == 0);
            result.unwrap_or(0)
        };
        let mut filled = 0;
        let mut reads = 0;
        // The acceptor may have read past the ClientHello.
        let mut has_records = self.opening.is_some();
        while let Some(opening) = &mut self.opening {
            reads += 1;
            if reads > TLS_READS_MAX || input(opening.acceptor.read_tls(&mut self.wire)) == 0 {
                return Ok(0);
            }
            match opening.accept() {
                Ok(None) => {}
                Ok(Some(tls)) => {
                    self.opening = None;
                    self.tls = Some(Box::new(tls.into()));
                }
                Err((error, mut alert)) => {
                    _ = alert.write_all(&mut self.wire.stream);
                    self.end_writing();
                    return Err(error);
                }
            }
        }
        let Some(tls) = &mut self.tls else {
            return Ok(input(self.wire.read(buffer)));
        };
        while filled < buffer.len() {
            if has_records {
                has_records = false;
                if let Err(error) = tls.process_new_packets() {
                    // Send the alert that tells the peer what went wrong.
                    _ = tls.write_tls(&mut self.wire.stream);
                    self.tls = None;
                    self.end_writing();
                    return Err(error);
                }
            }
            let bytes = input(tls.reader().read(&mut buffer[filled..]));
            filled += bytes;
            if bytes > 0 {
                continue;
            }
            reads += 1;
            has_records = reads <= TLS_READS_MAX && input(tls.read_tls(&mut self.wire)) > 0;
            if !has_records {
                break;
            }
        }
        self.has_plaintext = filled == buffer.len();
        Ok(filled)
    }

    /// Send as much as possible. Return how much of `data` was taken, and whether the socket is
    /// full. If the connection has failed, the data is discarded.
    pub fn write(&mut self, data: &[u8]) -> (usize, bool) {
        let mut taken = 0;
        while !self.is_write_closed {
            let result = match &mut self.tls {
                Some(tls) if tls.wants_write() => tls.write_tls(&mut self.wire.stream).map(|_| 0),
                _ if taken == data.len() => return (taken, false),
                // rustls holds on to the greeting until its own handshake is complete.
                Some(tls) => match tls.writer().write(&data[taken..]) {
                    Ok(0) => Err(ErrorKind::WriteZero.into()),
                    result => result,
                },
                // The caller keeps the greeting, and tries again with the answer to the
                // ClientHello.
                None if self.opening.is_some() => return (0, false),
                None => self.wire.stream.write(&data[taken..]),
            };
            match result {
                Ok(bytes) => taken += bytes,
                Err(error) if error.kind() == ErrorKind::WouldBlock => return (taken, true),
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) => {
                    self.wire.note(&error);
                    self.fail();
                }
            }
        }
        (data.len(), false)
    }

    /// Tell the peer that nothing more follows. Later input is only good for discarding.
    pub fn end_writing(&mut self) {
        if let Some(mut tls) = self.tls.take().filter(|tls| !tls.is_handshaking()) {
            tls.send_close_notify();
            _ = tls.write_tls(&mut self.wire.stream);
        }
        self.opening = None;
        self.has_plaintext = false;
        if !self.is_write_closed {
            self.is_write_closed = true;
            _ = self.wire.stream.options().shutdown(Shutdown::Write);
        }
    }
}
