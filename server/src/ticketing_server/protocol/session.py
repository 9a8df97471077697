"""Per-connection protocol handling: decodes commands and encodes replies, with no I/O.

`Session` implements versions 4 and 5, and `session_v3.SessionV3` implements version 3. The
dispatcher uses both through the `ClientSession` interface. The dispatcher itself handles anything
that involves time or other connections, such as connection takeover, access and limits.
Ordinary requests of versions 4 and 5 bypass the session, and are read in batches with `wire`.
"""

from collections.abc import Container
from typing import NamedTuple, Protocol

from ticketing_server.protocol import auth, wire
from ticketing_server.protocol import constants_gen as c
from ticketing_server.protocol.auth import Secrets
from ticketing_server.protocol.wire import BadFrame, Command


class ModeAndSlot(NamedTuple):
    """The mode and slot that the server announces in the greeting."""

    mode: int
    slot: int


STANDALONE = ModeAndSlot(c.MODE_STANDALONE, c.SLOT_STANDALONE)


class Authority(NamedTuple):
    """The data that a session needs to verify a hello frame and build the welcome frame."""

    secrets: Secrets
    keepalive_s: int
    role: int = c.ROLE_STANDALONE
    fingerprint: bytes = b""
    """The cluster fingerprint.

    Empty on a standalone server, because each protocol version defines its own standalone
    fingerprint.
    """
    leader: bytes = b""
    """The leader's address, or empty if unknown."""
    leader_slot: int = c.SLOT_STANDALONE


class Welcome(NamedTuple):
    """The result of a successful handshake."""

    client_id: bytes
    number: int
    """The client-assigned connection number; 0 in protocol version 3."""
    label: bytes
    secret: str
    """The name of the secret that the client authenticated with."""
    frame: bytes
    """The encoded handshake reply that accepts the client."""
    secret_value: bytes


class Closing(Exception):
    """Raised to send a final error frame to the client and then close the connection.

    The frame is sent after `delay_ms`. Anything that the client sends in the meantime is ignored.
    """

    def __init__(
        self, code: int, text: str, request_id: bytes = wire.NO_REQUEST, delay_ms: int = 0
    ) -> None:
        super().__init__(text)
        self.code = code
        self.text = text
        self.request_id = request_id
        self.delay_ms = delay_ms


class Parsed(NamedTuple):
    """Commands read from a connection after the handshake, along with their raw frames."""

    frames: bytes
    """The complete frames that were read, including pings. Empty in version 3."""
    commands: list[Command]
    closing: Closing | None
    """An error, or None. If set, the connection is closed after `commands` are handled."""

    def without(self, places: Container[int]) -> Parsed:
        """Remove the requests at these positions. Pings are frames, but not requests."""
        frames = self.frames
        kept = []
        at = 0
        place = 0
        while at < len(frames):
            end = at + wire.HEADER_BYTES + (frames[at + 1] << 8 | frames[at + 2])
            if frames[at] != c.OP_PING:
                if place not in places:
                    kept.append(frames[at:end])
                place += 1
            at = end
        commands = [command for place, command in enumerate(self.commands) if place not in places]
        return Parsed(b"".join(kept), commands, self.closing)


class ClientSession(Protocol):
    """The session interface that the dispatcher uses, regardless of protocol version."""

    greeting: bytes
    version: int
    """The protocol version, which the client chooses in its hello."""
    rest: bytes
    """The bytes that have been received but not yet parsed."""
    leaves: bool
    """Whether the client's waiters are removed from the queues as soon as the connection ends."""
    has_idle_timeout: bool
    """Whether to close the connection after three keep-alive intervals of silence."""

    def handshake(self, data: bytes, authority: Authority) -> Welcome | None:
        """Handle handshake data, returning None until the hello is complete.

        Raise Closing if the client is rejected. Any bytes after the hello are buffered for the
        first call to `take`.
        """

    def take(self, data: bytes, out: list[bytes]) -> Parsed:
        """Handle data received after the handshake.

        If a request can be answered without the lock table, append its reply to `out`.
        """

    def render(self, out: list[bytes]) -> bytes:
        """Encode replies in the client's protocol version.

        The replies can come from the lock table or from `take`.
        """

    def close_frame(self, closing: Closing) -> bytes:
        """Encode the disconnect reason for the client. The result may be empty."""

    def refused(self, frame: bytes) -> bytes:
        """Translate an invalid-command error frame to the client's protocol version.

        `frame` comes from the lock table. The result can be empty.
        """

    def drain_frame(self, leader: bytes = b"") -> bytes:
        """Return the encoded shutdown notice, which asks the client to disconnect."""

    def announce_leader(self, slot: int, address: bytes) -> bytes:
        """Record the current leader, and return the notification to send to the client.

        Slot 255 means that the leader is unknown.
        """

    def fail_pending(self) -> bytes:
        """Return a reply for each unanswered request.

        The dispatcher calls this when the node loses leadership. Only version 3 clients get these
        replies.
        """


class Session:
    """A client session that uses protocol version 4 or 5."""

    __slots__ = ("_entropy", "greeting", "rest", "version")

    leaves = False
    has_idle_timeout = True

    def __init__(self, entropy: bytes, place: ModeAndSlot = STANDALONE) -> None:
        nonce, self._entropy = entropy[: auth.NONCE_BYTES], entropy[auth.NONCE_BYTES :]
        self.greeting = auth.greeting(place.mode, place.slot, nonce)
        self.version = c.PROTOCOL_VERSION_MIN
        self.rest = b""

    def handshake(self, data: bytes, authority: Authority) -> Welcome | None:
        """Handle incoming handshake data; see `ClientSession.handshake`."""
        data = self.rest + data
        try:
            read = wire.read_hello(data)
        except BadFrame as bad:
            raise Closing(c.ERROR_BAD_FRAME, bad.text) from None
        if read is None:
            self.rest = data
            return None
        if isinstance(read, int):
            text = f"version must be {c.PROTOCOL_VERSION_MIN} to {c.PROTOCOL_VERSION}"
            raise Closing(c.ERROR_BAD_VERSION, text)
        hello, used = read
        self.version = hello.version
        self.rest = data[used:]
        covered = hello.covered()
        matched = authority.secrets.match(
            hello.mac, lambda secret: auth.client_mac(secret, self.greeting, covered)
        )
        if matched is None:
            delay_ms = auth.refusal_delay_ms(self._entropy)
            text = authority.secrets.mismatch_text
            raise Closing(c.ERROR_AUTH_FAILED, text, delay_ms=delay_ms)
        name, secret = matched
        frame = self._welcome(secret, hello.client_nonce, authority)
        return Welcome(hello.client_id, hello.number, hello.label, name, frame, secret)

    def _welcome(self, secret: bytes, client_nonce: bytes, authority: Authority) -> bytes:
        fingerprint = authority.fingerprint or auth.FINGERPRINT_STANDALONE
        fields = wire.welcome_fields(authority.role, authority.keepalive_s, fingerprint)
        leader = authority.leader
        proof = auth.proof(secret, self.greeting, client_nonce, fields, leader)
        return wire.welcome(fields, proof, leader)

    def take(self, data: bytes, out: list[bytes]) -> Parsed:
        """Handle incoming request data; see `ClientSession.take`."""
        data = self.rest + data
        commands, used, bad = wire.split(data, out, self.version)
        self.rest = b"" if bad else data[used:]
        closing = None if bad is None else Closing(c.ERROR_BAD_FRAME, bad.text, bad.request_id)
        return Parsed(data[:used], commands, closing)

    def render(self, out: list[bytes]) -> bytes:
        """Join the lock table's frames, which need no translation."""
        return b"".join(out)

    def close_frame(self, closing: Closing) -> bytes:
        """Return an error frame."""
        return wire.error(closing.code, closing.text, closing.request_id)

    def refused(self, frame: bytes) -> bytes:
        """Return the table's frame unchanged."""
        return frame

    def drain_frame(self, leader: bytes = b"") -> bytes:
        """Return a `leader` frame, which tells the client to reconnect elsewhere."""
        return wire.leader(leader)

    def announce_leader(self, slot: int, address: bytes) -> bytes:
        """Return a leader frame; see `ClientSession.announce_leader`."""
        return wire.leader(address)

    def fail_pending(self) -> bytes:
        """Return b"", because the client resends its unanswered requests."""
        return b""
