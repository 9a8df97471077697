"""Moves bytes over a non-blocking socket, for both drivers."""

import _socket
import os
from collections.abc import Callable
from typing import TYPE_CHECKING

from ticketing._core.deadlines import NS_PER_MS
from ticketing._transport.sockets import READ_BYTES

if TYPE_CHECKING:
    from ticketing._tls import Session

QUIET_NS = 10 * NS_PER_MS
"""After this long without a write, a driver reads the connection's backlog before it writes.

The connection may have ended during a stall. A release that was written to it would count as sent,
and `not_held` in reply to the second copy would then hide the loss of the ticket."""

_BACKLOG_READS_MAX = 32
_NO_SIGPIPE = getattr(_socket, "MSG_NOSIGNAL", 0)


class Connection:
    """A socket, with or without TLS. Its methods raise OSError if the connection fails."""

    def __init__(self, serial: int, sock: _socket.socket, session: Session | None) -> None:
        self.serial = serial
        self.socket = sock
        self.fd = sock.fileno()
        self.session = session
        self.is_connected = False
        self.has_received = False
        self.is_ended = False
        """Whether the server has ended the stream, with TCP's FIN or TLS's `close_notify`."""
        self._has_backlog = False
        self.unsent = b""
        self.events = 0
        """The events that the driver polls for."""

    @property
    def is_silent_after_tls(self) -> bool:
        """Whether the server has completed the TLS handshake, but sent nothing since."""
        return self.session is not None and self.session.is_established and not self.has_received

    def finish_connecting(self) -> None:
        """Check the result of `connect`, and begin the TLS handshake."""
        code = self.socket.getsockopt(_socket.SOL_SOCKET, _socket.SO_ERROR)
        if code:
            raise OSError(code, os.strerror(code))
        self.is_connected = True
        self.send(b"")

    def send(self, data: bytes) -> None:
        """Send what is left from earlier calls, then `data`, as far as the socket accepts it."""
        self.unsent += data if self.session is None else self.session.encrypt(data)
        if self.unsent:
            try:
                self.unsent = self.unsent[self.socket.send(self.unsent, _NO_SIGPIPE) :]
            except BlockingIOError:
                pass

    def receive(self) -> bytes:
        """Return the server's next bytes, which may be none. Check `is_ended` afterwards."""
        try:
            data = self.socket.recv(READ_BYTES)
        except BlockingIOError:
            self._has_backlog = False
            return b""
        self.is_ended = not data
        return self.decrypt(data) if data and self.session is not None else data

    def read_backlog(self, read: Callable[[], bool]) -> None:
        """Call `read` until the socket is empty, because its end comes after any unread bytes.

        `read` calls `receive` and handles the result. It returns whether the connection is open.
        """
        self._has_backlog = True
        for _ in range(_BACKLOG_READS_MAX):  # a server that never pauses mustn't block the driver
            if not read() or not self._has_backlog:
                return

    def decrypt(self, data: bytes) -> bytes:
        """Return the plain bytes of a TLS connection, and queue the handshake's next messages."""
        assert self.session is not None
        data = self.session.decrypt(data)
        self.is_ended = self.session.is_ended
        self.unsent += self.session.encrypt(b"")
        if data:
            self.has_received = True
        return data
