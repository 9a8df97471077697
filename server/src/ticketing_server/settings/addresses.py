"""Addresses to listen on: `host:port`, `[v6]:port` or `unix:/path`."""

import errno
import ipaddress
import socket
import sys
from dataclasses import dataclass
from urllib.parse import quote

_PATH_BYTES_MAX = 107 if sys.platform == "linux" else 103


class LongPathError(ValueError):
    """Raised if the path of a Unix socket is too long for the system."""

    def __init__(self, size: int) -> None:
        """`size` is the path's length in bytes."""
        super().__init__(f"the path of a Unix socket can have at most {_PATH_BYTES_MAX} bytes")
        self.size = size


@dataclass(frozen=True, slots=True)
class Address:
    """An address to listen on: a Unix socket if `path` is set, otherwise a TCP address."""

    host: str = ""
    port: int = 0
    path: str = ""

    @property
    def is_unix(self) -> bool:
        """Whether this is a Unix socket."""
        return bool(self.path)

    @property
    def is_loopback(self) -> bool:
        """Whether this is a local-only address: a loopback address or a Unix socket.

        Host names other than `localhost` don't count, because they could later resolve to a
        different address.
        """
        if self.path or self.host.lower() == "localhost":
            return True
        try:
            return ipaddress.ip_address(self.host).is_loopback
        except ValueError:
            return False

    @property
    def is_wildcard(self) -> bool:
        """Whether this is a wildcard address (`0.0.0.0` or `[::]`), covering all interfaces."""
        try:
            return ipaddress.ip_address(self.host).is_unspecified
        except ValueError:
            return False

    @property
    def is_name(self) -> bool:
        """Whether the host is a name that must be resolved, rather than an IP address."""
        try:
            ipaddress.ip_address(self.host)
        except ValueError:
            return not self.is_unix
        return False

    def for_grpc(self) -> str:
        """Return the address for gRPC, which reads a socket's path as a URI."""
        return f"unix:{quote(self.path, safe='')}" if self.is_unix else str(self)

    def __str__(self) -> str:
        """Return the address in the format that `parse_address` reads."""
        if self.path:
            return f"unix:{self.path}"
        return f"[{self.host}]:{self.port}" if ":" in self.host else f"{self.host}:{self.port}"


def usable(addresses: tuple[Address, ...]) -> tuple[Address, ...]:
    """Return the addresses to listen on.

    `0.0.0.0:PORT,[::]:PORT` asks for every interface, so a kernel without IPv6 gets only the first.
    """
    twins = {Address("::", each.port) for each in addresses if each.host == "0.0.0.0"}
    if twins.isdisjoint(addresses):
        return addresses
    try:
        socket.socket(socket.AF_INET6).close()
    except OSError as error:
        if error.errno == errno.EAFNOSUPPORT:
            return tuple(each for each in addresses if each not in twins)
    return addresses


def parse_address(text: str) -> Address:
    """Parse an address without resolving its host name. Raise ValueError if it is invalid."""
    if text.startswith("unix:"):
        path = text[len("unix:") :]
        if not path.startswith("/"):
            raise ValueError("the path of a Unix socket must begin with /")
        if "\0" in path:
            raise ValueError("the path of a Unix socket can't contain NUL")
        if (size := len(path.encode())) > _PATH_BYTES_MAX:
            raise LongPathError(size)
        return Address(path=path)
    if "://" in text:
        raise ValueError("it is a URL; write only its host and port")
    host, colon, port_text = text.rpartition(":")
    if host.startswith("[") and host.endswith("]"):
        host = host[1:-1]
        ipaddress.IPv6Address(host)
    elif ":" in host:
        raise ValueError("an IPv6 address must be in brackets")
    if not colon or not host or any(c.isspace() or not c.isprintable() for c in host):
        raise ValueError("it needs a host and a port")
    # The host name will be IDNA-encoded later, when it is resolved. Try encoding it now, so that an
    # invalid name is reported like any other invalid address.
    host.encode("idna")
    if not (port_text.isascii() and port_text.isdigit()) or int(port_text) > 65_535:
        raise ValueError("the port must be 0 to 65535")
    return Address(host=host, port=int(port_text))
