"""Routes and authorises HTTP requests. Does no I/O."""

import hmac
import ipaddress
import re
import socket
from collections.abc import Callable, Coroutine, Mapping
from dataclasses import dataclass, field, replace
from typing import Any, Protocol
from urllib.parse import parse_qsl

from ticketing_server.driver.logger import escape
from ticketing_server.web.assets import Asset, load_assets
from ticketing_server.web.metrics import MetricsPage, ServerState

_PATHS = ("/", "/metrics", "/healthz", "/readyz", "/status")
_PROBES = ("/healthz", "/readyz")
_OPEN = ("/metrics", *_PROBES)
"""Paths used by metrics scrapers and health probes.

These paths reveal no lock keys, so they are exempt from the Host header check.
"""
_FORWARDED = ("forwarded", "x-forwarded-for", "x-real-ip")
"""Headers that proxies add.

A request with any of these headers may have been forwarded from another machine.
"""
_CONSOLE = "/console/"
_HOST = re.compile(r"(\[[0-9a-f:.]+\]|[^:\[\]]+)(:[0-9]*)?")
_TEXT = "text/plain; charset=utf-8"


@dataclass(frozen=True, slots=True)
class Request:
    """The parts of a request that affect the response. Header names are in lower case."""

    method: str
    path: str
    headers: Mapping[str, str]
    is_local: bool
    """Whether the request was sent to a loopback address."""

    @property
    def query(self) -> dict[str, str]:
        """The query string parameters."""
        return dict(parse_qsl(self.path.partition("?")[2], keep_blank_values=True))

    @property
    def bearer(self) -> str:
        """The token in the Authorization header, or "" if there is none."""
        scheme, _, given = self.headers.get("authorization", "").partition(" ")
        return given.strip() if scheme.lower() == "bearer" else ""


@dataclass(frozen=True, slots=True)
class Response:
    """An HTTP response."""

    status: int
    body: bytes
    content_type: str = _TEXT
    headers: tuple[tuple[str, str], ...] = ()


type Answer = Response | Coroutine[Any, Any, Response]
"""A response, or a coroutine that produces one."""


def refused(status: int, text: str, *headers: tuple[str, str]) -> Response:
    """Return an error response. `text` tells the user what to do."""
    return Response(status, text.encode() + b"\n", headers=headers)


class Part(Protocol):
    """A group of pages under /console/."""

    @property
    def names(self) -> tuple[str, ...]:
        """The final path segment of each page."""

    async def answer(self, name: str, request: Request) -> Response:
        """Return the response for the named page."""


@dataclass(slots=True)
class Site:
    """Builds the response to each request, and checks whether the requester may see the page."""

    metrics: MetricsPage
    status: Callable[[], bytes]
    state: ServerState
    token: str = field(repr=False)
    host_names: frozenset[str]
    """The lower-case names allowed in the Host header. IP addresses are always allowed."""
    queries: Part
    """The console's data endpoints (GET)."""
    actions: Part
    """The console's action endpoints (POST), which do their own authorisation."""
    denied: Callable[[str, Request], None] = lambda reason, request: None
    """Called when a request is rejected because of its Host header or token.

    The callback receives two arguments: a reason string and the rejected request.
    """
    needs_token: bool = False
    """Whether a server without a token shows keys to nobody, not even to this machine."""
    allows_plaintext: bool = False
    """Whether other machines may send a token and see keys."""
    _assets: Mapping[str, Asset] = field(default_factory=load_assets)

    def respond(self, request: Request) -> Answer:
        """Return the response to a request."""
        path = request.path.partition("?")[0]
        host = request.headers.get("host")
        if path not in _OPEN and host is not None and not self._is_known_host(host):
            # Guard against DNS rebinding, in which an attacker points their own domain at this
            # server. Requests from the attacker's page then carry that domain in the Host header.
            self.denied("foreign_host", request)
            return refused(
                421,
                f"{escape(host[:200])} in the Host header is not a name of this server. Use"
                " localhost, this machine's name or an IP address, or add the name with"
                " --http-host.",
            )
        if path in _PROBES:
            return self._probe(path, request)
        name = path.removeprefix(_CONSOLE) if path.startswith(_CONSOLE) else ""
        if name in self.actions.names:
            if request.method != "POST":
                return refused(405, "Use POST.", ("Allow", "POST"))
            return self.actions.answer(name, request)
        if path not in _PATHS and path not in self._assets and name not in self.queries.names:
            return refused(404, f"This page doesn't exist. There are: {' '.join(_PATHS)}")
        if request.method not in ("GET", "HEAD"):
            return refused(405, "Use GET or HEAD.", ("Allow", "GET, HEAD"))
        if path not in _OPEN and not (request.is_local or self.allows_plaintext):
            return refused(
                403,
                "This port has no TLS, so only this machine can see keys and clients. Use a tunnel,"
                " such as: ssh -L 5228:127.0.0.1:5228 HOST. If you trust the network, start the"
                " server with --allow-plaintext on and --http-token-file.",
            )
        if name in self.queries.names:
            return self._check_token(request) or self.queries.answer(name, request)
        return self._page(path, request)

    def _page(self, path: str, request: Request) -> Response:
        if path in self._assets:
            asset = self._assets[path]
            return Response(200, asset.body, asset.content_type, asset.headers)
        if path == "/metrics":
            content_type, body = self.metrics.render(request.headers.get("accept", ""))
            return Response(200, body, content_type)
        return self._check_token(request) or Response(200, self.status(), "application/json")

    def _probe(self, path: str, request: Request) -> Response:
        # HAProxy's health check sends OPTIONS by default.
        if request.method not in ("GET", "HEAD", "OPTIONS"):
            response = refused(405, "Use GET, HEAD or OPTIONS.")
        elif path == "/healthz":
            response = Response(200, b"ok\n")
        else:
            response = self._readiness(request.query.get("wait_for_peers_s", "").strip() or "0")
        return replace(response, headers=(("Allow", "GET, HEAD, OPTIONS"),))

    def _readiness(self, wait_s: str) -> Response:
        if not re.fullmatch("[0-9]{1,10}", wait_s) or int(wait_s) >= 1 << 32:
            given = escape(wait_s[:200])
            return refused(
                400, f'wait_for_peers_s must be a whole number within range (got "{given}")'
            )
        reason = self.state.not_ready()
        driver = self.state.driver
        if not reason and driver is not None:
            reason = driver.health.awaited_peer(int(wait_s) * 10**9)
        return refused(503, reason) if reason else Response(200, b"ready\n")

    def _is_known_host(self, header: str) -> bool:
        match = _HOST.fullmatch(header.strip().lower())
        if match is None:
            return False
        name = match[1].strip("[]")
        if name.rstrip(".") in self.host_names:
            return True
        try:
            ipaddress.ip_address(name)
        except ValueError:
            return False
        return True

    def _check_token(self, request: Request) -> Response | None:
        """Return an error response, or None if the requester may see keys and labels."""
        if not self.token:
            if self.needs_token:
                return refused(
                    403,
                    "Clients must authenticate, so this page needs a token too. Start the server"
                    " with --http-token-file.",
                )
            if request.is_local and not any(name in request.headers for name in _FORWARDED):
                return None
            return refused(
                403,
                "Only this machine can see keys and clients. To allow others, such as the host of a"
                " container, start the server with --http-token-file.",
            )
        given = request.bearer.encode("utf-8", "surrogateescape")
        if hmac.compare_digest(given, self.token.encode()):
            return None
        self.denied("unauthorized", request)
        return refused(
            401,
            "This page needs the header 'Authorization: Bearer TOKEN', with the token from"
            " --http-token-file.",
            ("WWW-Authenticate", 'Bearer realm="ticketing"'),
        )


def host_names(configured: tuple[str, ...]) -> frozenset[str]:
    """Return the allowed host names.

    These are localhost, this machine's name and the names in `configured`.
    """
    return frozenset({"localhost", socket.gethostname().lower(), *configured})
