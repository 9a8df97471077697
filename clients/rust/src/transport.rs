//! Opens connections to servers.

use crate::core::arguments::sanitised;
use crate::core::effects::lock;
use crate::core::rounds::Attempt;
use crate::core::urls::Endpoint;
use crate::errors::{Error, Kind, Result};
use crate::resolver::Resolver;
use crate::secret_file::SecretFile;
use socket2::SockRef;
use std::io;
use std::mem::MaybeUninit;
use std::sync::Mutex;
#[cfg(target_os = "linux")]
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;

/// How long sent data may remain unacknowledged before the kernel drops the connection.
/// It also ends a connection to a live server that has paused reading, so it must be long.
#[cfg(target_os = "linux")]
const USER_TIMEOUT: Duration = Duration::from_secs(120);

/// A connection over any transport.
pub(crate) trait Stream: AsyncRead + AsyncWrite + Send + Unpin {
    /// Returns whether data or the end of the connection is waiting to be read. This asks the
    /// kernel, because tokio knows only what it saw before the runtime was last blocked.
    fn has_input(&self) -> bool;
}

impl Stream for TcpStream {
    fn has_input(&self) -> bool {
        is_readable(&self.into())
    }
}

#[cfg(unix)]
impl Stream for tokio::net::UnixStream {
    fn has_input(&self) -> bool {
        is_readable(&self.into())
    }
}

fn is_readable(socket: &SockRef<'_>) -> bool {
    use io::ErrorKind::{BrokenPipe, ConnectionAborted, ConnectionReset, NotConnected, TimedOut};
    // Any other error, such as a sandbox's refusal, must not make the caller wait for input.
    socket.peek(&mut [MaybeUninit::uninit()]).map_or_else(
        |error| {
            matches!(
                error.kind(),
                BrokenPipe | ConnectionAborted | ConnectionReset | NotConnected | TimedOut
            )
        },
        |_| true,
    )
}

/// Opens connections, using TLS if it is configured.
#[derive(Default)]
pub(crate) struct Transport {
    pub(crate) resolver: Resolver,
    pub(crate) secret_file: Option<Mutex<SecretFile>>,
    #[cfg(feature = "tls-no-provider")]
    pub(crate) tls: Option<crate::tls::Connector>,
}

impl Transport {
    pub(crate) fn speaks_tls(&self) -> bool {
        #[cfg(feature = "tls-no-provider")]
        return self.tls.is_some();
        #[cfg(not(feature = "tls-no-provider"))]
        return false;
    }

    /// Reads the secret file again, if there is one.
    pub(crate) fn fresh_secret(&self, warn: impl Fn(String)) -> Option<Vec<u8>> {
        let (secret, warning) = lock(self.secret_file.as_ref()?).refresh("secret");
        warning.into_iter().for_each(warn);
        Some(secret)
    }

    /// Makes an attempt for which `name_to_resolve` returns `None`. On failure, returns an error
    /// with a human-readable message.
    #[cfg_attr(not(feature = "tls-no-provider"), allow(unused_variables))]
    pub(crate) async fn open(
        &self,
        to: &Attempt,
        warn: impl Fn(String),
    ) -> Result<Box<dyn Stream>> {
        let (host, port) = match &to.endpoint {
            Endpoint::Tcp { host, port } => (host.as_str(), *port),
            Endpoint::Unix { path } => return open_unix(path).await,
        };
        let stream = match to.address {
            Some(address) => TcpStream::connect(address).await,
            None => TcpStream::connect((host, port)).await,
        };
        let stream = stream.inspect(set_options).map_err(connection_error)?;
        #[cfg(feature = "tls-no-provider")]
        if let Some(connector) = &self.tls {
            return connector.handshake(host, stream, warn).await;
        }
        Ok(Box::new(stream))
    }
}

#[cfg(unix)]
async fn open_unix(path: &str) -> Result<Box<dyn Stream>> {
    let stream = tokio::net::UnixStream::connect(path)
        .await
        .map_err(connection_error)?;
    Ok(Box::new(stream))
}

#[cfg(not(unix))]
async fn open_unix(_: &str) -> Result<Box<dyn Stream>> {
    Err(Error::new(
        Kind::Connection,
        "this system has no Unix sockets",
    ))
}

/// Some sandboxes and emulators refuse these options, and the connection works without them.
fn set_options(stream: &TcpStream) {
    let _ = stream.set_nodelay(true);
    #[cfg(target_os = "linux")]
    let _ = SockRef::from(stream).set_tcp_user_timeout(Some(USER_TIMEOUT));
}

/// Wraps the I/O error from a failed or closed connection.
pub(crate) fn connection_error(error: io::Error) -> Error {
    Error::new(
        Kind::Connection,
        sanitised(describe_io_error(&error).as_bytes()),
    )
    .because(error)
}

/// Describes a connection error, with a troubleshooting hint if one is available.
pub(crate) fn describe_io_error(error: &io::Error) -> String {
    match error.kind() {
        io::ErrorKind::ConnectionRefused => {
            "connection refused (is a server running there?)".into()
        }
        io::ErrorKind::NotFound => "no such socket (is a server running there?)".into(),
        io::ErrorKind::UnexpectedEof => "the server closed the connection".into(),
        io::ErrorKind::TimedOut => "no answer in time".into(),
        _ => error.to_string(),
    }
}
