"""Opens and configures client-facing sockets."""

import asyncio
import contextlib
import errno
import os
import select
import socket
import stat
import struct
import sys
from collections.abc import Sequence
from pathlib import Path
from typing import Any

from ticketing_server.dispatcher.interface import Peer
from ticketing_server.driver.socket_options import set_optional
from ticketing_server.protocol import constants_gen as c
from ticketing_server.settings.addresses import Address
from ticketing_server.settings.permissions import socket_obstacle

_BACKLOG = 4096
_SO_MEMINFO = 55
_MEMINFO = struct.Struct("I16xI")
"""The sizes of the receive queue and the send queue, from Linux's `sock_diag.h`."""


class BindError(Exception):
    """Raised if the server can't listen on an address.

    The message contains the setting, the address and the reason.
    """

    def __init__(self, setting: str, address: Address, error: OSError) -> None:
        """`setting` is the name of the flag that gave the address, without the dashes."""
        obstacle = socket_obstacle(Path(address.path), error) if address.is_unix else ""
        super().__init__(f"--{setting} {address}: {obstacle or error.strerror}")
        self.setting = setting
        self.is_taken = error.errno == errno.EADDRINUSE


class Listener:
    """A listening socket."""

    def __init__(self, listening: socket.socket, address: Address, *, is_version_3: bool) -> None:
        self.socket = listening
        self._is_version_3 = is_version_3
        self._address = address
        self._path_id = _path_id(address.path)
        self.takes_tls = not is_version_3 and not address.is_unix

    def bound(self) -> Address:
        """Return the address that the socket is bound to.

        If port 0 was requested, the address contains the port that the system assigned.
        """
        if self._address.is_unix:
            return self._address
        host, port = self.socket.getsockname()[:2]
        return Address(host, port)

    def peer(self, address: Any, is_tls: bool) -> Peer:
        """Return a `Peer` describing a client that connected from `address`."""
        if self._address.is_unix:
            return Peer("unix", self._address.path, self._is_version_3)
        host, port = address[:2]
        text = f"[{host}]:{port}" if ":" in host else f"{host}:{port}"
        return Peer("tls" if is_tls else "tcp", text, self._is_version_3)

    def close(self) -> None:
        """Stop listening. For a Unix socket, also delete the socket file, unless another server
        owns it now."""
        self.socket.close()
        if self._path_id is not None and _path_id(self._address.path) == self._path_id:
            with contextlib.suppress(OSError):
                os.unlink(self._address.path)


def _path_id(path: str) -> tuple[int, int] | None:
    """Return an id for the file at `path`, or None if there is no such file.

    The id changes if the file is replaced.
    """
    try:
        found = os.stat(path)
    except OSError:
        return None
    return found.st_dev, found.st_ino


async def bind(loop: asyncio.AbstractEventLoop, address: Address) -> list[socket.socket]:
    """Listen on a Unix socket, or on every address that a host name resolves to."""
    if address.is_unix:
        return [bind_unix(address.path)]
    infos = await loop.getaddrinfo(
        address.host, address.port, type=socket.SOCK_STREAM, flags=socket.AI_PASSIVE
    )
    return bind_all(infos)


def bind_all(infos: Sequence[tuple[int, int, int, str, Any]]) -> list[socket.socket]:
    """Listen on the results of `getaddrinfo`. If one fails, close the others and raise OSError.

    A hosts file may list `::1` although IPv6 is turned off, so an IPv6 address that this machine
    lacks is left out if there is an IPv4 address too.
    """
    has_ipv4 = any(info[0] == socket.AF_INET for info in infos)
    bound: list[socket.socket] = []
    for family, kind, protocol, _, where in dict.fromkeys(infos):
        try:
            bound.append(_bind_tcp(socket.socket(family, kind, protocol), where))
        except OSError as error:
            is_missing = error.errno in (errno.EADDRNOTAVAIL, errno.EAFNOSUPPORT)
            if has_ipv4 and family == socket.AF_INET6 and is_missing:
                continue
            for listening in bound:
                listening.close()
            raise
    return bound


def _bind_tcp(listening: socket.socket, where: Any) -> socket.socket:
    try:
        listening.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        if listening.family == socket.AF_INET6:
            listening.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, 1)
        listening.setblocking(False)
        listening.bind(where)
        listening.listen(_BACKLOG)
    except OSError:
        listening.close()
        raise
    return listening


def bind_unix(path: str) -> socket.socket:
    """Listen at `path`, and replace a socket there on which nobody listens."""
    listening = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM)
    try:
        listening.setblocking(False)
        try:
            listening.bind(path)
        except OSError as error:
            if error.errno != errno.EADDRINUSE or not is_abandoned(path):
                raise
            os.unlink(path)
            listening.bind(path)
        listening.listen(_BACKLOG)
    except OSError:
        listening.close()
        raise
    return listening


def is_abandoned(path: str) -> bool:
    """Return whether a path is a Unix socket that no process is listening on."""
    if not stat.S_ISSOCK(os.stat(path).st_mode):
        return False
    with socket.socket(socket.AF_UNIX, socket.SOCK_STREAM) as probe:
        probe.setblocking(False)
        return probe.connect_ex(path) == errno.ECONNREFUSED


def has_left(accepted: socket.socket) -> bool:
    """Return whether the peer has already closed a new connection."""
    try:
        return not accepted.recv(1, socket.MSG_PEEK | socket.MSG_DONTWAIT)
    except BlockingIOError:
        return False
    except OSError:
        return True


def has_hung_up(accepted: socket.socket) -> bool:
    """Return whether the peer has closed its side, even if its data is still unread."""
    poll = select.poll()
    # Systems without POLLRDHUP report at least a reset, as an error.
    poll.register(accepted, getattr(select, "POLLRDHUP", select.POLLHUP))
    return bool(poll.poll(0))


def has_input(connected: socket.socket) -> bool:
    """Return whether a socket has an unread byte."""
    try:
        return bool(connected.recv(1, socket.MSG_PEEK | socket.MSG_DONTWAIT))
    except OSError:
        return False


def is_readable(connected: socket.socket) -> bool:
    """Return whether a read would find data, the end of the stream or an error."""
    poll = select.poll()
    poll.register(connected, select.POLLIN)
    return bool(poll.poll(0))


def queued_bytes(connected: socket.socket) -> int:
    """Return the kernel's memory for a socket's queues, which counts against a container."""
    if sys.platform == "linux":
        with contextlib.suppress(OSError, ValueError, struct.error):
            return sum(
                _MEMINFO.unpack(connected.getsockopt(socket.SOL_SOCKET, _SO_MEMINFO, _MEMINFO.size))
            )
    return 0


def reset_on_close(connected: socket.socket) -> None:
    """Make the kernel drop a socket's unsent data when the socket is closed."""
    with contextlib.suppress(OSError, ValueError):
        connected.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))


def prepare(accepted: socket.socket, peer: Peer, keepalive_s: int) -> None:
    """Set socket options on a newly accepted client connection."""
    accepted.setblocking(False)
    if peer.transport == "unix":
        return
    silent_s = c.SILENCE_KEEPALIVES * keepalive_s
    # The kernel can't distinguish a slow reader from a dead client. Disconnecting slow readers
    # is the dispatcher's job, so the kernel's timeout must be longer than the dispatcher's.
    vanished_ms = max(silent_s * 1000, 2 * c.SLOW_READER_TIMEOUT_MS)
    set_optional(accepted, socket.IPPROTO_TCP, TCP_NODELAY=1, TCP_USER_TIMEOUT=vanished_ms)
    if peer.is_version_3:
        # Protocol version 3 has no pings, so rely on TCP keep-alive to detect dead clients.
        set_optional(accepted, socket.SOL_SOCKET, SO_KEEPALIVE=1)
        set_optional(
            accepted,
            socket.IPPROTO_TCP,
            TCP_KEEPIDLE=keepalive_s,
            TCP_KEEPINTVL=keepalive_s,
            TCP_KEEPCNT=c.SILENCE_KEEPALIVES,
        )
