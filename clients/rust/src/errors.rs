//! Error types.

use std::fmt;
use std::sync::Arc;

/// The category of an [`Error`]. Clients in all languages use the same categories.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Kind {
    /// The call timed out while waiting for the key. No lock was acquired.
    /// [`Error::ended_by_server`] tells a held key from an outage.
    Timeout,
    /// The key is not available, and the call's wait timeout was 0. See [`Error::is_timeout`].
    Held,
    /// The client's secret does not match the server's, or does not permit this operation.
    Auth,
    /// The client or the server rejected an argument, such as a lease that exceeds the server's
    /// limit, or the call needs a cluster's upgrade to be complete.
    InvalidArgument,
    /// The server has reached one of its limits and did not queue the request. Try again later.
    Overloaded,
    /// This client does not hold the ticket, because it was already released or handed over. An
    /// attempt to adopt a ticket that does not exist also fails with this error.
    NotHeld,
    /// The ticket was lost before its holder released it. Someone else may now hold the key.
    Lost,
    /// The client was closed before or during the call.
    Closed,
    /// The server reported a protocol violation. This indicates a bug in the client or the server.
    Protocol,
    /// No server could be reached, or none replied in time. The message lists each endpoint and why
    /// it failed.
    Connection,
    /// A [`Canceller`](crate::blocking::Canceller) ended a blocking acquire. No lock was acquired.
    /// Other languages report this in their own way.
    Cancelled,
}

impl Kind {
    /// Returns the variant's name, which is the same in all Ticketing clients.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Timeout => "timeout",
            Self::Held => "held",
            Self::Auth => "auth",
            Self::InvalidArgument => "invalid_argument",
            Self::Overloaded => "overloaded",
            Self::NotHeld => "not_held",
            Self::Lost => "lost",
            Self::Closed => "closed",
            Self::Protocol => "protocol",
            Self::Connection => "connection",
            Self::Cancelled => "cancelled",
        }
    }
}

impl fmt::Display for Kind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

/// The reason a ticket was lost.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum LostReason {
    /// The server reported that the lease had ended.
    LeaseOver,
    /// An operator released the ticket.
    Operator,
    /// Another client that knew the token released the ticket.
    OtherClient,
    /// The server replied that the ticket no longer exists.
    NotHeld,
    /// The lease expired according to the client's clock, before any notification arrived from the
    /// server.
    Expired,
    /// This client was replaced by a newer one with the same client id.
    TakenOver,
    /// The program closed the client or shut down its runtime while the ticket was still held.
    Closed,
}

impl LostReason {
    /// Returns the variant's name, which is the same in all Ticketing clients.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::LeaseOver => "lease_over",
            Self::Operator => "operator",
            Self::OtherClient => "other_client",
            Self::NotHeld => "not_held",
            Self::Expired => "expired",
            Self::TakenOver => "taken_over",
            Self::Closed => "closed",
        }
    }
}

impl fmt::Display for LostReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

/// The error type for all calls. Match on its [`kind`](Error::kind), never on its message. Errors
/// are cheap to clone.
///
/// `{}` and `{:?}` both print a readable message, so returning the error from `main` gives useful
/// output. [`source`](std::error::Error::source) gives the chain of causes, down to the underlying
/// [`std::io::Error`] if there is one.
#[derive(Clone)]
pub struct Error {
    inner: Arc<Inner>,
}

struct Inner {
    kind: Kind,
    reason: Option<LostReason>,
    late: bool,
    ended_by_server: bool,
    text: String,
    cause: Option<Cause>,
}

pub(crate) type Cause = Box<dyn std::error::Error + Send + Sync>;

/// The result type used throughout this crate.
pub type Result<T> = std::result::Result<T, Error>;

impl Error {
    pub(crate) fn new(kind: Kind, text: impl Into<String>) -> Self {
        Self::from_inner(Inner {
            kind,
            reason: None,
            late: false,
            ended_by_server: false,
            text: text.into(),
            cause: None,
        })
    }

    pub(crate) fn invalid(text: impl Into<String>) -> Self {
        Self::new(Kind::InvalidArgument, text)
    }

    pub(crate) fn lost(reason: LostReason, text: impl Into<String>) -> Self {
        Self::from_inner(Inner {
            kind: Kind::Lost,
            reason: Some(reason),
            late: false,
            ended_by_server: false,
            text: text.into(),
            cause: None,
        })
    }

    /// Creates a `connection` error for a call that timed out waiting for a reply.
    pub(crate) fn no_answer(text: impl Into<String>) -> Self {
        Self::from_inner(Inner {
            kind: Kind::Connection,
            reason: None,
            late: true,
            ended_by_server: false,
            text: text.into(),
            cause: None,
        })
    }

    /// Creates a `timeout` or `held` error for a key that a server did not grant.
    pub(crate) fn not_granted(kind: Kind, text: impl Into<String>) -> Self {
        Self::from_inner(Inner {
            kind,
            reason: None,
            late: false,
            ended_by_server: true,
            text: text.into(),
            cause: None,
        })
    }

    fn from_inner(inner: Inner) -> Self {
        Self {
            inner: Arc::new(inner),
        }
    }

    /// Attaches a cause to a newly created error.
    pub(crate) fn because(mut self, cause: impl Into<Cause>) -> Self {
        if let Some(inner) = Arc::get_mut(&mut self.inner) {
            inner.cause = Some(cause.into());
        }
        self
    }

    pub(crate) fn text(&self) -> &str {
        &self.inner.text
    }

    /// Returns the category of this error.
    #[must_use]
    pub fn kind(&self) -> Kind {
        self.inner.kind
    }

    /// Returns the reason for the loss if the kind is [`Kind::Lost`].
    #[must_use]
    pub fn lost_reason(&self) -> Option<LostReason> {
        self.inner.reason
    }

    /// Returns `true` if the call timed out waiting for a key or for the server's reply. Also
    /// returns `true` if the wait timeout was 0 and the key was already held.
    #[must_use]
    pub fn is_timeout(&self) -> bool {
        self.inner.late || matches!(self.inner.kind, Kind::Timeout | Kind::Held)
    }

    /// Returns `true` if a server ended the wait or refused the try, because the key was held or
    /// grants were paused. Returns `false` if no server answered in time, and for all kinds other
    /// than [`Kind::Timeout`] and [`Kind::Held`].
    #[must_use]
    pub fn ended_by_server(&self) -> bool {
        self.inner.ended_by_server
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.inner.text)
    }
}

/// Prints the same message as [`Display`](fmt::Display), because Rust uses `Debug` to print an
/// error returned from `main`.
impl fmt::Debug for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl std::error::Error for Error {
    fn source(&self) -> Option<&(dyn std::error::Error + 'static)> {
        self.inner.cause.as_deref().map(|cause| cause as _)
    }
}
