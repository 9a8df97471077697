"""Exceptions raised by the client.

Each is a subclass of `TicketingError` and has a `kind` that is the same in every client library.
Cancelled calls raise the usual exceptions (`asyncio.CancelledError`, `KeyboardInterrupt`). To find
out what went wrong, check an error's class or `kind`, never its message.
"""

import enum
from typing import ClassVar, TypeVar


class LostReason(enum.Enum):
    """Why a ticket was lost."""

    LEASE_OVER = "lease_over"
    """The server reported that the lease had expired."""
    OPERATOR = "operator"
    """An operator released the ticket."""
    OTHER_CLIENT = "other_client"
    """Another client released the ticket, using the ticket's token."""
    NOT_HELD = "not_held"
    """The server no longer has a record of the ticket."""
    EXPIRED = "expired"
    """The ticket's `expires_at` time passed before the server confirmed an extension."""
    TAKEN_OVER = "taken_over"
    """This client was replaced by a newer one with the same client id."""
    CLOSED = "closed"
    """The client was closed, or has crashed, while the ticket was still held."""


class TicketingError(Exception):
    """The base class of all Ticketing errors.

    `kind` is a short identifier for the type of error, and is the same in every client library.
    """

    kind: ClassVar[str] = "ticketing"


class WaitTimeoutError(TicketingError, TimeoutError):
    """The key was not granted within `wait_timeout`."""

    kind: ClassVar[str] = "timeout"
    ended_by_server: bool = False
    """True if a server ended the wait, because the key was held or grants were paused.

    False if no server answered in time, so nothing is known about the key.
    """


class HeldError(WaitTimeoutError):
    """The key is not available, and `wait_timeout` is 0."""

    kind: ClassVar[str] = "held"
    ended_by_server: bool = True


class AuthError(TicketingError):
    """Authentication or authorisation failed.

    Either the client's secret or pinned fingerprint doesn't match the server's, or the secret
    doesn't grant permission for this request.
    """

    kind: ClassVar[str] = "auth"


class InvalidArgumentError(TicketingError, ValueError):
    """An argument is invalid, or the server refuses the call.

    It refuses a lease that is too long, and limits and `inspect` while its table version is 1.
    """

    kind: ClassVar[str] = "invalid_argument"


class OverloadedError(TicketingError):
    """The server has reached one of its limits. Try again later."""

    kind: ClassVar[str] = "overloaded"


class NotHeldError(TicketingError):
    """This client doesn't hold the ticket: it was released or handed over, or was never held."""

    kind: ClassVar[str] = "not_held"


class LostError(TicketingError):
    """The ticket was lost before you released it. Another client may now hold the key.

    `reason` indicates why the ticket was lost.
    """

    kind: ClassVar[str] = "lost"

    def __init__(self, text: str, reason: LostReason = LostReason.EXPIRED) -> None:
        super().__init__(text)
        self.reason = reason


class ClosedError(TicketingError):
    """The client is closed.

    This error is also raised if a forked child uses one of its parent's tickets.
    """

    kind: ClassVar[str] = "closed"


class ProtocolError(TicketingError):
    """The server reported a protocol violation, which indicates a client or server bug."""

    kind: ClassVar[str] = "protocol"


class ConnectionFailedError(TicketingError, ConnectionError):
    """No server could be reached. The message lists each endpoint and why it failed."""

    kind: ClassVar[str] = "connection"


class ReplyTimeoutError(ConnectionFailedError, TimeoutError):
    """The server didn't answer a call within `reply_timeout`.

    This limit applies to `try_acquire`, `extend`, `adopt`, `inspect` and `ping`. It also applies to
    `acquire` if `wait_timeout` is 0.
    """


ERRORS_BY_KIND: dict[str, type[TicketingError]] = {
    error.kind: error
    for error in (
        WaitTimeoutError,
        HeldError,
        AuthError,
        InvalidArgumentError,
        OverloadedError,
        NotHeldError,
        LostError,
        ClosedError,
        ProtocolError,
        ConnectionFailedError,
    )
}
"""Maps each `kind` to its exception class."""


ErrorT = TypeVar("ErrorT", bound=TicketingError)  # a released name, which the API check expects


def caused_by(error: ErrorT, cause: BaseException | None) -> ErrorT:  # noqa: UP047
    """Set an error's `__cause__`, as `raise … from cause` does, and return the error."""
    if cause is not None:
        error.__cause__ = cause
    return error
