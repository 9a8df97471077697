//! Calls a server with the Connect protocol.
//!
//! Each call has a connection of its own, so a request is never sent on one that may have gone
//! stale. No call is ever repeated. Proxy variables are ignored.

use std::io::{self, ErrorKind, Read, Write};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use prost::Message;
use rustls::{ClientConfig, ClientConnection, StreamOwned};
use socket2::{SockAddr, Socket, Type};
use ticketing_node::explain;

use super::error::{Error, Exit};
use super::response::{Body, Fault};
use super::target::{DEFAULT_ADDRESS, Target, Tls};
use super::text::one_line;
use crate::admin::messages_gen::{METHODS, Method, StatusResponse};
use crate::admin::response::{STREAM, UNARY, envelope};
use crate::driver::os::system::look_up;
use crate::settings::tls;
use crate::settings::values::Address;

/// All calls go to one IP address or socket.
pub struct Calls {
    pub target: Target,
    endpoint: SockAddr,
}

impl Calls {
    /// Find the endpoint at which the server answers `Status`. No action is sent before that has
    /// worked, so a wrong address or certificate never leaves in doubt whether an action took
    /// effect.
    pub fn open(target: Target) -> Result<Self, Error> {
        let until = Instant::now() + target.timeout;
        let endpoints = endpoints(&target).map_err(|fault| explain_fault(&target, fault))?;
        let mut first = None;
        for endpoint in endpoints {
            match post(&target, &endpoint, Method::Status, &[], until)
                .and_then(Body::message::<StatusResponse>)
            {
                Ok(_) => return Ok(Calls { target, endpoint }),
                Err(Fault::CantConnect(error)) => _ = first.get_or_insert(error),
                Err(fault) => return Err(explain_first_fault(&target, &endpoint, fault, until)),
            }
        }
        let error =
            first.unwrap_or_else(|| io::Error::other("its name has no address that may be used"));
        Err(explain_fault(&target, Fault::CantConnect(error)))
    }

    /// Make a call that has one response.
    pub fn call<T: Message + Default>(
        &self,
        method: Method,
        request: &impl Message,
    ) -> Result<T, Error> {
        self.send(method, &request.encode_to_vec())
            .and_then(Body::message)
            .map_err(|fault| self.explain(fault))
    }

    /// Like `call`, but return None if the ticket that the request names doesn't exist.
    pub fn call_if_found<T: Message + Default>(
        &self,
        method: Method,
        request: &impl Message,
    ) -> Result<Option<T>, Error> {
        match self
            .send(method, &request.encode_to_vec())
            .and_then(Body::message)
        {
            Err(Fault::Refused(code, _)) if code == "not_found" => Ok(None),
            answer => answer.map(Some).map_err(|fault| self.explain(fault)),
        }
    }

    /// Make a call with an empty request, and pass its responses to `take` as they arrive.
    pub fn stream<T: Message + Default>(
        &self,
        method: Method,
        mut take: impl FnMut(T),
    ) -> Result<(), Error> {
        let mut body = self
            .send(method, &envelope(0, &[], 0))
            .map_err(|fault| self.explain(fault))?;
        while let Some(message) = body.next_message().map_err(|fault| self.explain(fault))? {
            take(message);
        }
        Ok(())
    }

    fn send(&self, method: Method, body: &[u8]) -> Result<Body<Box<dyn Read>>, Fault> {
        post(
            &self.target,
            &self.endpoint,
            method,
            body,
            Instant::now() + self.target.timeout,
        )
    }

    fn explain(&self, fault: Fault) -> Error {
        explain_fault(&self.target, fault)
    }
}

fn endpoints(target: &Target) -> Result<Vec<SockAddr>, Fault> {
    let place = match target.address.clone() {
        Address::Unix(path) => return Ok(vec![SockAddr::unix(path).map_err(Fault::CantConnect)?]),
        Address::Tcp(host, port) => match host.parse::<IpAddr>() {
            Ok(ip) => return Ok(vec![std::net::SocketAddr::new(ip, port).into()]),
            Err(_) => (host, port),
        },
    };
    // A look-up has no timeout, and can't be cancelled.
    let (send, found) = std::sync::mpsc::channel();
    std::thread::Builder::new()
        .spawn(move || send.send(look_up(place)))
        .map_err(Fault::CantConnect)?;
    let found = found
        .recv_timeout(target.timeout)
        .map_err(|_| Fault::Io(ErrorKind::TimedOut.into()))?;
    let found = found.map_err(|error| {
        Fault::CantConnect(io::Error::new(ErrorKind::InvalidInput, explain(&error)))
    })?;
    // Even `localhost` could lead to another machine.
    let must_be_local = target.secret.is_some() && target.tls.is_none();
    Ok(found
        .into_iter()
        .filter(|address| !must_be_local || address.ip().is_loopback())
        .map(SockAddr::from)
        .collect())
}

fn post(
    target: &Target,
    endpoint: &SockAddr,
    method: Method,
    body: &[u8],
    until: Instant,
) -> Result<Body<Box<dyn Read>>, Fault> {
    let &(_, path, is_stream) = METHODS
        .iter()
        .find(|(known, ..)| *known == method)
        .expect("every method has a path");
    let content_type = if is_stream { STREAM } else { UNARY };
    // Without TLS, the server accepts few names, but any address.
    let host = match (endpoint.as_socket(), &target.address) {
        (Some(_), Address::Tcp(host, port)) if target.tls.is_some() && !host.contains(':') => {
            format!("{host}:{port}")
        }
        (Some(found), _) => Address::Tcp(found.ip().to_string(), found.port()).to_string(),
        (None, _) => "localhost".into(),
    };
    let head = format!(
        "POST {path} HTTP/1.1\r\nhost: {host}\r\ncontent-type: {content_type}\r\n\
         content-length: {}\r\nconnect-protocol-version: 1\r\nconnection: close\r\n",
        body.len()
    );
    let bearer = target
        .secret
        .as_ref()
        .map(|secret| [b"authorization: Bearer ", &secret.value[..], b"\r\n"].concat());
    let request = [head.as_bytes(), &bearer.unwrap_or_default(), b"\r\n", body].concat();
    let wire = Wire::open(endpoint, until)?;
    let input = match &target.tls {
        Some(tls) => sent(secure(wire, tls, b"http/1.1")?, &request)?,
        None => sent(wire, &request)?,
    };
    Body::begin(input, content_type)
}

fn sent(mut stream: impl Read + Write + 'static, request: &[u8]) -> io::Result<Box<dyn Read>> {
    stream.write_all(request)?;
    stream.flush()?;
    Ok(Box::new(stream))
}

fn secure(
    mut wire: Wire,
    tls: &Tls,
    protocol: &[u8],
) -> io::Result<StreamOwned<ClientConnection, Wire>> {
    let mut config = ClientConfig::clone(&tls.config);
    config.alpn_protocols = vec![protocol.into()];
    let mut connection =
        ClientConnection::new(Arc::new(config), tls.name.clone()).map_err(io::Error::other)?;
    connection.complete_io(&mut wire)?;
    Ok(StreamOwned::new(connection, wire))
}

/// A blocking socket whose calls share one deadline.
struct Wire {
    socket: Socket,
    until: Instant,
}

impl Wire {
    fn open(endpoint: &SockAddr, until: Instant) -> Result<Self, Fault> {
        let wire = Wire {
            socket: Socket::new(endpoint.domain(), Type::STREAM, None)
                .map_err(Fault::CantConnect)?,
            until,
        };
        match wire.socket.connect_timeout(endpoint, wire.left()?) {
            Err(error) if error.kind() == ErrorKind::TimedOut => Err(Fault::Io(error)),
            Err(error) => Err(Fault::CantConnect(error)),
            Ok(()) => Ok(wire),
        }
    }

    fn left(&self) -> io::Result<Duration> {
        // The system takes a timeout that rounds to zero for none at all.
        let left = self.until.saturating_duration_since(Instant::now());
        Some(left)
            .filter(|left| left.as_micros() > 0)
            .ok_or(ErrorKind::TimedOut.into())
    }

    fn retry_until_deadline(
        &mut self,
        mut call: impl FnMut(&mut Socket, Duration) -> io::Result<usize>,
    ) -> io::Result<usize> {
        loop {
            let left = self.left()?;
            match call(&mut self.socket, left) {
                Err(error)
                    if matches!(error.kind(), ErrorKind::Interrupted | ErrorKind::WouldBlock) => {}
                result => return result,
            }
        }
    }
}

impl Read for Wire {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.retry_until_deadline(|socket, left| {
            socket
                .set_read_timeout(Some(left))
                .and_then(|()| socket.read(buffer))
        })
    }
}

impl Write for Wire {
    fn write(&mut self, data: &[u8]) -> io::Result<usize> {
        self.retry_until_deadline(|socket, left| {
            socket
                .set_write_timeout(Some(left))
                .and_then(|()| socket.write(data))
        })
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Return the error for a failure of the first call, whose usual cause is a wrong address or
/// certificate.
fn explain_first_fault(
    target: &Target,
    endpoint: &SockAddr,
    fault: Fault,
    until: Instant,
) -> Error {
    let address = &target.address;
    let (details, is_broken) = match &fault {
        Fault::Io(error) if error.kind() != ErrorKind::TimedOut => {
            match error.get_ref().and_then(|inner| inner.downcast_ref()) {
                Some(error) => (tls::explain_to_caller(error), true),
                None if error.kind() == ErrorKind::UnexpectedEof => {
                    ("the server closed the connection".into(), true)
                }
                None => (explain(error), true),
            }
        }
        Fault::Unexpected(what) => (one_line(what), false),
        _ => return explain_fault(target, fault),
    };
    Exit::NoAnswer.because(match target.tls.as_ref().filter(|_| is_broken) {
        Some(Tls {
            own_problem: Some(problem),
            ..
        }) => format!("no TLS connection to {address}: {problem}"),
        Some(tls) if speaks_only_http2(endpoint, tls, until) => {
            return explain_fault(target, Fault::Http2);
        }
        Some(_) => format!(
            "no TLS connection to {address}: check that --tls-ca signed the server's \
             certificate, that the certificate contains the address (or set --tls-name), and that \
             the server accepts your certificate (--tls-cert, --tls-key); the cause: {}",
            one_line(&details)
        ),
        None => format!(
            "{address} doesn't answer as expected: check that this is the server's \
             --admin-listen, and add --tls-ca FILE if it uses TLS; for a ticketing-server, use \
             ticketing-admin; the cause: {details}"
        ),
    })
}

/// gRPC ends a handshake that doesn't offer HTTP/2. Otherwise it sends its settings at once, unlike
/// ticketingd.
fn speaks_only_http2(endpoint: &SockAddr, tls: &Tls, until: Instant) -> bool {
    let stream = Wire::open(endpoint, until).and_then(|wire| Ok(secure(wire, tls, b"h2")?));
    let response = stream
        .and_then(|stream| Body::begin(sent(stream, b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n")?, UNARY));
    matches!(response, Err(Fault::Http2))
}

fn explain_fault(target: &Target, fault: Fault) -> Error {
    let address = &target.address;
    Exit::NoAnswer.because(match fault {
        Fault::Refused(code, text) => {
            return Exit::Refused.because(refused(target, &code, one_line(&text)));
        }
        Fault::CantConnect(error) => {
            let advice = match error.kind() {
                ErrorKind::ConnectionRefused | ErrorKind::NotFound
                    if address.to_string() == DEFAULT_ADDRESS =>
                {
                    format!(
                        "; if the server is running, add {address} to its TICKETING_ADMIN_LISTEN \
                         and restart it, or name its admin port with --address"
                    )
                }
                ErrorKind::ConnectionRefused | ErrorKind::NotFound => {
                    format!("; start the server with --admin-listen {address}, or set --address")
                }
                ErrorKind::PermissionDenied if address.is_unix() => {
                    "; run the command as root, or as the user that runs the server".into()
                }
                ErrorKind::InvalidInput => "; check --address".into(),
                _ => String::new(),
            };
            format!("can't connect to {address} ({}){advice}", explain(&error))
        }
        Fault::Io(error) if error.kind() == ErrorKind::TimedOut => {
            let is_name =
                matches!(address, Address::Tcp(host, _) if host.parse::<IpAddr>().is_err());
            format!(
                "{address} did not answer within {} s; the server may be suspended or busy{}; \
                 try: --timeout 60s",
                target.timeout.as_millis() as f64 / 1e3,
                if is_name { ", or DNS may be slow" } else { "" }
            )
        }
        Fault::Io(_) => format!(
            "{address} went away before it finished answering, so the command may or may not \
             have taken effect; check the server's log"
        ),
        Fault::Http2 => format!(
            "{address} speaks gRPC, as ticketing-server does, but this tool is for ticketingd; \
             use ticketing-admin, which takes the same words"
        ),
        Fault::Unexpected(what) => format!(
            "{address} doesn't answer as expected, so the command may or may not have taken \
             effect: {}",
            one_line(&what)
        ),
    })
}

fn refused(target: &Target, code: &str, text: String) -> String {
    let address = &target.address;
    match (code, &target.secret) {
        ("unimplemented", _) => format!(
            "{address} doesn't know this call; it may be another service or an older server; \
             check that --address is the server's --admin-listen"
        ),
        ("unauthenticated", Some(secret)) => {
            format!("{text}. The secret came from {}", secret.source)
        }
        _ if text.is_empty() => format!("{address} answered {}", code.to_uppercase()),
        _ => text.replacen(
            "; see: ticketing-admin ",
            &format!("; see: {} ", target.command),
            1,
        ),
    }
}
