"""Resolves names, prepares sockets, and explains connection failures.

It uses `_socket` because gevent and eventlet leave that module alone.
"""

import _socket
import errno
import os
from collections.abc import Callable
from contextlib import suppress
from typing import TYPE_CHECKING, Any

from ticketing._core.urls import Endpoint
from ticketing._host.threads import is_patched, native

if TYPE_CHECKING:
    from ticketing._tls import Tls

READ_BYTES = 32 * 1024
_USER_TIMEOUT_MS = 120_000
"""It also ends a connection to a live server that has paused reading, so it must be long."""


def resolve(endpoint: Endpoint) -> list[str]:
    """Return the addresses of an endpoint's host name. This can block for seconds."""
    is_green = is_patched("socket", "getaddrinfo")
    look_up = _socket.getaddrinfo if is_green else native("socket", "getaddrinfo")
    found: list[Any] = look_up(endpoint.host, endpoint.port, type=_socket.SOCK_STREAM)
    targets = [entry[4] for entry in found]
    return [f"{t[0]}%{t[3]}" if len(t) == 4 and t[3] else t[0] for t in targets]


def new_socket[T: _socket.socket](
    make: Callable[[int, int], T], endpoint: Endpoint, address: str
) -> tuple[T, Any]:
    """Return a non-blocking socket for an endpoint, and the argument for its `connect`."""
    host = address or endpoint.host
    target: Any = (host, endpoint.port)
    family: int = _socket.AF_INET
    if endpoint.path:
        if not hasattr(_socket, "AF_UNIX"):
            raise OSError("this platform has no Unix sockets")
        family, target = _socket.AF_UNIX, endpoint.path
    elif ":" in host:  # only getaddrinfo understands a zone, as in fe80::1%eth0
        family = _socket.AF_INET6
        target = _socket.getaddrinfo(host, endpoint.port, flags=_socket.AI_NUMERICHOST)[0][4]
    sock = make(family, _socket.SOCK_STREAM)
    try:
        sock.setblocking(False)
        if not endpoint.path:
            for name, value in (("TCP_NODELAY", 1), ("TCP_USER_TIMEOUT", _USER_TIMEOUT_MS)):
                # The platform may lack an option, and a sandbox or an emulator may refuse it.
                with suppress(AttributeError, OSError):
                    sock.setsockopt(_socket.IPPROTO_TCP, getattr(_socket, name), value)
    except BaseException:
        sock.close()
        raise
    return sock, target


def describe_failure(error: Exception | None, tls: Tls | None) -> str:
    """Return a message that explains the end of a connection and, if possible, how to fix it."""
    if error is None:
        return "the server closed the connection"
    if tls is not None and (text := tls.describe_failure(error)):
        return text
    if isinstance(error, _socket.gaierror):
        return f"the name does not resolve ({error.strerror}); check the URL"
    if isinstance(error, ConnectionRefusedError):
        return "connection refused (is a server running there?)"
    if isinstance(error, FileNotFoundError):
        return "no such socket (is a server running there?)"
    if isinstance(error, TimeoutError):
        return "no answer in time"
    if isinstance(error, OSError) and error.errno is not None:
        return f"{os.strerror(error.errno)} ({errno.errorcode.get(error.errno, error.errno)})"
    return str(error) or type(error).__name__
