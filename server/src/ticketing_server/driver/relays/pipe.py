"""The two connections of one relay, which copy their input to each other."""

import asyncio
from collections.abc import Callable
from contextlib import suppress
from typing import Any

from ticketing_server.driver.clients.sockets import queued_bytes, reset_on_close
from ticketing_server.peers.frames import BadFrame
from ticketing_server.peers.handshake import Handshake, PeerRefused
from ticketing_server.peers.relays import RelayOpening

_UNSENT_BYTES = 16_384
_TLS_COPIES = 6
"""How often the TLS layers of both connections hold the bytes of one read."""
_CLOSED = (OSError, RuntimeError, AttributeError)
"""Each event loop fails in its own way if a transport has just been closed."""


class End(asyncio.Protocol):
    """One of a relay's connections. It isn't read while the other one has too much to send."""

    def __init__(self, on_read: Callable[[End, int], None]) -> None:
        """`on_read` gets the size of each read that has been passed on."""
        self.transport: Any = None
        self.other: End | None = None
        self.has_ended = asyncio.Event()
        """Set at the end of the input."""
        self.longest_read = 0
        self._on_read = on_read
        self._pauses = 0

    @property
    def is_open(self) -> bool:
        """Whether the connection has been made, and isn't closing."""
        return self.transport is not None and not self.transport.is_closing()

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Attach the transport."""
        self.transport = transport
        self.transport.set_write_buffer_limits(high=_UNSENT_BYTES)

    def data_received(self, data: bytes) -> None:
        """Pass data on, or discard it if the other connection is over."""
        if self.other is not None and self.other.is_open:
            self.other.transport.write(data)
            self.longest_read = max(self.longest_read, len(data))
            self._on_read(self, len(data))

    def pause(self) -> None:
        """Stop reading until `resume` has been called as often as this method."""
        self._pauses += 1
        if self._pauses == 1 and self.is_open:
            self.transport.pause_reading()

    def resume(self) -> None:
        """Undo one call of `pause`."""
        self._pauses -= 1
        if not self._pauses and self.is_open and not self.has_ended.is_set():
            self.transport.resume_reading()

    def pause_writing(self) -> None:
        """Stop reading from the other connection."""
        if self.other is not None:
            self.other.pause()

    def resume_writing(self) -> None:
        """Resume reading from the other connection."""
        if self.other is not None:
            self.other.resume()

    def eof_received(self) -> bool:
        """Pass the end on. Without TLS, a client still gets the replies to its requests."""
        self._pass_end()
        return self.is_open and bool(self.transport.can_write_eof())

    def connection_lost(self, error: Exception | None) -> None:
        """Close the other connection, once it has sent what it has."""
        if self.other is not None and self.other.is_open:
            self.other.transport.close()
        self._pass_end()

    def _pass_end(self) -> None:
        self.has_ended.set()
        if self.other is not None and self.other.is_open:
            to = self.other.transport
            with suppress(*_CLOSED):
                if to.can_write_eof():
                    to.write_eof()
                else:
                    to.close()

    def abort(self) -> None:
        """Close the connection immediately."""
        if self.transport is not None:
            with suppress(*_CLOSED):
                self.transport.abort()


class ToLeader(End):
    """The connection to the leader. It holds back the greeting until the client is ready."""

    def __init__(self, on_read: Callable[[End, int], None], handshake: Handshake) -> None:
        super().__init__(on_read)
        self.opening = RelayOpening(handshake)
        self.failure = "the leader has closed the connection"
        self.has_answered = asyncio.Event()
        """Set once the greeting has arrived, or can't arrive any more."""

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Start the handshake."""
        super().connection_made(transport)
        self.transport.write(self.opening.handshake.begin())

    def data_received(self, data: bytes) -> None:
        """Continue the handshake, or pass data on if the client is ready."""
        if self.other is not None:
            super().data_received(data)
            return
        try:
            if answer := self.opening.receive(data):
                self.transport.write(answer)
        except (BadFrame, PeerRefused) as error:
            self.failure = str(error)
            self.abort()
        if self.opening.is_greeted:
            self.has_answered.set()

    def _pass_end(self) -> None:
        self.has_answered.set()
        super()._pass_end()


class ToClient(End):
    """The connection to the client."""

    def __init__(self, on_read: Callable[[End, int], None], leader: ToLeader) -> None:
        super().__init__(on_read)
        self._leader = leader

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Join the two connections, and send the leader's greeting."""
        super().connection_made(transport)
        self.other = self._leader
        self._leader.other = self
        self.transport.write(self._leader.opening.unread)

    def data_received(self, data: bytes) -> None:
        """Pass data on, unless the leader has finished."""
        if not self._leader.has_ended.is_set():
            super().data_received(data)


class Pipe:
    """Both connections of a relay, as the memory guard sees them."""

    def __init__(self, on_read: Callable[[End, int], None], handshake: Handshake) -> None:
        self.leader = ToLeader(on_read, handshake)
        self.client = ToClient(on_read, self.leader)

    def buffered_bytes(self) -> int:
        """Return the memory that unsent and unread bytes use, also in the kernel."""
        size = 0
        for end in (self.client, self.leader):
            with suppress(*_CLOSED):
                transport = end.transport
                size += transport.get_write_buffer_size()
                size += queued_bytes(transport.get_extra_info("socket"))
                if not transport.can_write_eof():
                    size += _TLS_COPIES * end.longest_read + transport.get_read_buffer_size()
        return size

    def shed(self) -> None:
        """Close both connections and drop their buffers, to free their memory."""
        for end in (self.client, self.leader):
            with suppress(*_CLOSED):
                reset_on_close(end.transport.get_extra_info("socket"))
        self.abort()

    def abort(self) -> None:
        """Close both connections immediately."""
        self.client.abort()
        self.leader.abort()
