"""Parses URLs and server addresses."""

import re
from typing import NamedTuple

from ticketing._wire import constants_gen as c
from ticketing.errors import InvalidArgumentError

FORMS = (
    "ticketing://host:port, ticketing://host:port,host:port, ticketings://host:port (TLS)"
    " or ticketing+unix:///path"
)
_PATH_BYTES_MAX = 107
_SCHEME = r"[a-z][a-z0-9+.\-]*"
_QUOTES = "\"'`\u2018\u2019\u201c\u201d"
_HOST = re.compile(r"[A-Za-z0-9._\-]+", re.ASCII)


def _is_octet(text: str) -> bool:
    return text.isdecimal() and len(text) <= 3 and text == str(int(text) & 0xFF)


class Endpoint(NamedTuple):
    """A server address: either a host and port, or a Unix socket path."""

    host: str = ""
    port: int = 0
    path: str = ""

    @property
    def has_name(self) -> bool:
        """Whether the host has to be looked up."""
        if self.path or ":" in self.host:
            return False
        parts = self.host.split(".")
        return len(parts) != 4 or not all(map(_is_octet, parts))

    def __str__(self) -> str:
        if self.path:
            return f"unix:{self.path}"
        return f"[{self.host}]:{self.port}" if ":" in self.host else f"{self.host}:{self.port}"


class Target(NamedTuple):
    """A parsed URL: the endpoints in order, and whether to use TLS."""

    endpoints: tuple[Endpoint, ...]
    tls: bool = False


DEFAULT_TARGET = Target((Endpoint("127.0.0.1", c.DEFAULT_PORT),))


def parse_url(url: str) -> Target:
    """Parse a URL.

    Raise InvalidArgumentError if the URL is invalid. The message never contains a password.
    """
    if not isinstance(url, str):
        raise InvalidArgumentError(
            f"the URL must be a string (got {type(url).__name__}): use {FORMS}"
        )
    url = url.strip().removeprefix("\ufeff").lstrip()
    if url.startswith(tuple(_QUOTES)):
        raise InvalidArgumentError("the URL is in quotes: remove them")
    scheme, separator, rest = url.partition("://")
    scheme = scheme.lower()
    if "@" in url and scheme != "ticketing+unix":
        raise InvalidArgumentError(
            "the URL contains a user or password: pass the secret as option `secret`"
            " or in TICKETING_SECRET"
        )
    if not separator or scheme not in ("ticketing", "ticketings", "ticketing+unix"):
        got = (
            f"begins with {scheme}://"
            if re.fullmatch(_SCHEME, scheme) and separator
            else "has no ://"
        )
        raise InvalidArgumentError(f"the URL {got}: it must be one of {FORMS}")
    if scheme == "ticketing+unix":
        if rest.startswith(("~", "$")):
            raise InvalidArgumentError(
                f"nothing expanded the {rest[0]} in the URL: write the socket's full path"
            )
        path = _unquoted(rest)
        if not path.startswith("/") or path == "/" or "\0" in path:
            raise InvalidArgumentError("the URL has no absolute path, as in ticketing+unix:///path")
        if len(path.encode()) > _PATH_BYTES_MAX:
            raise InvalidArgumentError(
                f"the path of a Unix socket has {len(path.encode())} bytes:"
                f" the limit is {_PATH_BYTES_MAX}"
            )
        return Target((Endpoint(path=path),))
    parts = _addresses(rest, scheme)
    if any(char in part for part in parts for char in "/?#"):
        raise InvalidArgumentError(
            f"the URL has a path, query or fragment: it must be one of {FORMS}"
        )
    endpoints: list[Endpoint] = []
    for number, part in enumerate(parts, 1):
        endpoint = parse_address(part.strip(), c.DEFAULT_PORT)
        if endpoint is None:
            raise InvalidArgumentError(f"endpoint {number} of the URL {_fault_of(part.strip())}")
        if endpoint not in endpoints:
            endpoints.append(endpoint)
    return Target(tuple(endpoints), tls=scheme == "ticketings")


def _addresses(rest: str, scheme: str) -> list[str]:
    """Split a list of endpoints, and drop each one's repeated scheme and final slash."""
    parts = []
    for number, part in enumerate(map(str.strip, rest.split(",")), 1):
        again = re.match(f"({_SCHEME})://", part, re.IGNORECASE) if number > 1 else None
        if again and again[1].lower() != scheme:
            raise InvalidArgumentError(
                f"the URL mixes schemes: endpoint {number} must begin with {scheme}:// like the"
                " first, or have no scheme"
            )
        parts.append(part[again.end() if again else 0 :].removesuffix("/"))
    return parts


def _unquoted(text: str) -> str:
    if "%" not in text:
        return text
    from urllib.parse import unquote  # slow to import, and rarely needed

    return unquote(text)


def _fault_of(text: str) -> str:
    """Say why an endpoint is invalid, without repeating text that could be a password."""
    if not text:
        return "is empty: it must be host:port"
    if any(char.isspace() for char in text):
        return "contains white space: separate endpoints with commas"
    hint = " (an IPv6 address needs brackets)" if text.count(":") > 1 or "[" in text else ""
    return f"is not host:port with a port from 1 to 65535{hint}"


def parse_address(text: str, default_port: int | None = None) -> Endpoint | None:
    """Parse `host:port` or `[ipv6]:port`. Return None if the address is invalid."""
    if text.startswith("["):
        import ipaddress  # slow to import, and rarely needed

        host, bracket, port_text = text[1:].partition("]")
        try:
            ipaddress.IPv6Address(host.partition("%")[0])
        except ValueError:
            return None
        if not bracket or (port_text and not port_text.startswith(":")):
            return None
        has_port, port_text = bool(port_text), port_text[1:]
    else:
        host, colon, port_text = text.partition(":")
        has_port = bool(colon)
        if not _HOST.fullmatch(host):
            return None
    if not has_port:
        return None if default_port is None else Endpoint(host, default_port)
    if not re.fullmatch(r"[0-9]{1,5}", port_text, re.ASCII) or not 1 <= int(port_text) <= 65535:
        return None
    return Endpoint(host, int(port_text))
