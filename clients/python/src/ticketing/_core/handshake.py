"""The client side of the handshake."""

from __future__ import annotations

from ticketing._core.arguments import ascii_label, sanitised
from ticketing._core.settings import CoreSettings
from ticketing._core.urls import Endpoint, parse_address
from ticketing._wire import constants_gen as c
from ticketing._wire.frames import Malformed
from ticketing._wire.handshake import (
    client_nonce,
    hello_frame,
    looks_like_greeting,
    parse_greeting,
    same_proof,
    server_proof,
)
from ticketing.errors import AuthError, ConnectionFailedError, ProtocolError, TicketingError


class Handshake:
    """Performs the client side of the handshake for each new connection."""

    def __init__(self, settings: CoreSettings) -> None:
        self._settings = settings
        self._hellos = 0
        self._greeting = b""
        self._nonce = b""
        self.version = 0
        """The protocol version of the latest hello."""

    def begin(self) -> None:
        """Prepare for the handshake on a new connection."""
        self._greeting = b""

    def greeted(self, data: bytes) -> tuple[bytes, bytes]:
        """Buffer the server's greeting, and build the hello frame to send in reply.

        Return the hello frame and any bytes received after the greeting. Both are empty until the
        greeting is complete. Raise Malformed if the greeting is invalid, or ProtocolError if the
        server supports none of this client's protocol versions.
        """
        missing = c.GREETING_BYTES - len(self._greeting)
        self._greeting += data[:missing]
        if not looks_like_greeting(self._greeting):
            hint = (
                " (it speaks TLS: use ticketings://)" if self._greeting[0] in (0x15, 0x16) else ""
            )
            raise Malformed("stream", f"no greeting from a ticketing server{hint}")
        if len(self._greeting) < c.GREETING_BYTES:
            return b"", b""
        greeting = parse_greeting(self._greeting)
        if not greeting.speaks_our_version:
            raise ProtocolError(
                f"no common version: the server speaks {greeting.min_version} to"
                f" {greeting.max_version}, this client {c.PROTOCOL_VERSION_MIN} to"
                f" {c.PROTOCOL_VERSION}"
            )
        self._hellos += 1
        settings = self._settings
        self._nonce = client_nonce(settings.seed, self._hellos)
        self.version = greeting.version
        label = settings.label
        if self.version == c.PROTOCOL_VERSION_MIN:
            label = settings.old_label or ascii_label(label)
        hello = hello_frame(
            settings.secret, greeting, settings.client_id, self._hellos, self._nonce, label
        )
        return hello, data[missing:]

    def check_welcome(
        self, role: int, keepalive_s: int, fingerprint: bytes, proof: bytes, leader: bytes
    ) -> None:
        """Authenticate the server by checking its welcome frame.

        Raise AuthError if the server can't be trusted, or Malformed if a field is invalid.
        """
        settings = self._settings
        expected = server_proof(
            settings.secret, self._greeting, self._nonce, role, keepalive_s, fingerprint, leader
        )
        if not same_proof(expected, proof):
            raise AuthError("the server can't prove it knows the shared secret")
        if settings.fingerprint is not None and settings.fingerprint != fingerprint:
            raise AuthError(
                f"the server belongs to another cluster: its fingerprint is {fingerprint.hex()}"
            )
        if not c.KEEPALIVE_S_MIN <= keepalive_s <= c.KEEPALIVE_S_MAX:
            raise Malformed("body", f"keepalive_s {keepalive_s} is out of bounds")
        if role > c.ROLE_UNKNOWN:
            raise Malformed("body", f"role {role} is unknown")


def said(code: int, text: bytes) -> str:
    """Return a message that describes an error frame. Raise Malformed if the code is unknown."""
    if code not in c.ERRORS:
        raise Malformed("body", f"code {code} is unknown")
    name = c.ERRORS[code][0]
    return f"{name}: {sanitised(text)}" if text else name


def refusal(code: int, text: str, *, has_secret: bool) -> TicketingError:
    """Return the exception to raise for an error frame received during the handshake."""
    kind = c.ERRORS[code][1]
    if code == c.ERROR_AUTH_FAILED:
        ways = "option `secret`, TICKETING_SECRET or TICKETING_SECRET_FILE"
        if not has_secret:
            return AuthError(f"auth_failed: no secret is set, but one is needed (use {ways})")
        text += f" (check {ways})"
    if kind == "auth":
        return AuthError(text)
    return ProtocolError(text) if kind == "protocol" else ConnectionFailedError(text)


def leader_endpoint(leader: bytes) -> Endpoint | None:
    """Return the leader's endpoint, or None if the address is empty.

    Raise Malformed if the address is invalid.
    """
    if not leader:
        return None
    endpoint = parse_address(leader.decode("ascii", "replace"))
    if endpoint is None:
        raise Malformed("body", f"the leader {sanitised(leader)!r} is not host:port")
    return endpoint
