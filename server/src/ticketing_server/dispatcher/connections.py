"""The dispatcher's per-connection state."""

import enum

from ticketing_server.dispatcher.interface import Peer
from ticketing_server.protocol import constants_gen as c
from ticketing_server.protocol.auth import Secrets
from ticketing_server.protocol.session import ClientSession, Closing, Welcome
from ticketing_server.table.link import TableLink

LANGUAGES = frozenset(("c", "csharp", "go", "java", "javascript", "python", "ruby", "rust"))
CLOSE_REASONS = {
    c.ERROR_BAD_FRAME: "bad_frame",
    c.ERROR_AUTH_FAILED: "auth_failed",
    c.ERROR_BAD_VERSION: "bad_version",
    c.ERROR_HANDSHAKE_TIMEOUT: "handshake_timeout",
    c.ERROR_TOO_MANY_CONNECTIONS: "too_many_connections",
    c.ERROR_TAKEN_OVER: "taken_over",
    c.ERROR_SLOW_READER: "slow_reader",
    c.ERROR_IDLE_TIMEOUT: "idle_timeout",
    c.ERROR_NOT_SERVING: "drained",
    c.ERROR_FORBIDDEN: "forbidden",
}
"""Maps each error code that closes a connection to its name in metrics and logs."""


class State(enum.Enum):
    """The state of a connection, named as in `ticketingd`.

    `ticketingd` has two later states, `Lingering` and `Closed`. Here, the dispatcher has removed
    the connection by then, and only the driver's `ClientSocket` remains.
    """

    GREETED = enum.auto()
    """Waiting for the hello."""
    DENIED = enum.auto()
    """The hello had a wrong MAC. The error follows after a delay, and input is ignored."""
    OPEN = enum.auto()
    PAUSED = enum.auto()
    """The client has too many replies to read, so its requests stay in the socket."""
    ENDING = enum.auto()
    """The connection has ended. Its last frame follows the replies that it is owed."""


# Looking up a member of an enum is slow, and some checks run for every read.
GREETED, DENIED, OPEN, PAUSED, ENDING = State


class Connection:
    """A connection's state, kept until the dispatcher asks the driver to close the socket."""

    __slots__ = (
        "close_reason",
        "denial",
        "detached",
        "due_ns",
        "heard_ns",
        "hello_number",
        "is_lost",
        "label",
        "last_bytes",
        "link",
        "number",
        "out",
        "peer",
        "prefix",
        "reported_leader",
        "secret",
        "secret_value",
        "serves",
        "session",
        "state",
        "timer",
        "was_served",
    )

    def __init__(self, number: int, peer: Peer, session: ClientSession, now_ns: int) -> None:
        self.number = number
        self.peer = peer
        self.session = session
        self.state = GREETED
        self.link: TableLink | None = None
        """The link that represents this connection in the lock table, or None until the handshake
        is complete."""
        self.hello_number = 0
        self.label = ""
        self.secret = ""
        self.secret_value = b""
        self.prefix: bytes | None = None
        """The start of every key that the client may use, or None if it may use none."""
        self.heard_ns = now_ns
        """When the current timeout began: at the greeting, the last input, or the pause."""
        self.denial: Closing
        """The error to send when the timer fires. It is set on entering `DENIED`."""
        self.close_reason = ""
        """Why the connection has ended, for metrics and the log. It is set on entering `ENDING`."""
        self.last_bytes = b""
        self.out: list[bytes] = []
        """Replies that have not been encoded for the client yet."""
        self.serves = False
        """Whether this connection's requests are appended to the Raft log. This can only be true on
        the leader."""
        self.was_served = False
        """Whether the client's requests went to the table. It is set on entering `ENDING`."""
        self.is_lost = False
        """Whether the socket is closed, so that the connection gets no more output."""
        self.detached = False
        """Whether the connection has closed and all its requests have been applied to the lock
        table. Used only in cluster mode."""
        self.reported_leader: int | None = None
        """The slot of the node that was last reported to this client as the leader. Used only in
        cluster mode."""
        self.due_ns = 0
        self.timer: dict[int, Connection] | None = None

    def identify(self, welcome: Welcome, secrets: Secrets) -> None:
        """Record who the client has proved to be."""
        self.hello_number = welcome.number
        self.label = welcome.label.decode()
        self.secret = welcome.secret
        self.secret_value = welcome.secret_value
        self.prefix = secrets.prefix_of(welcome.secret_value)

    def new_link(self, client: bytes) -> TableLink:
        """Replace `link` with a link that the lock table doesn't know yet, and return it."""
        if self.prefix is None:
            raise AssertionError("a client without an access rule was admitted")
        self.link = TableLink(
            0,
            self.number,
            client,
            leaves=self.session.leaves,
            protocol=self.session.version,
            label=self.label.encode(),
            prefix=self.prefix,
        )
        return self.link

    @property
    def is_in_handshake(self) -> bool:
        """Whether the connection has been neither welcomed nor ended."""
        return self.state is GREETED or self.state is DENIED

    @property
    def is_established(self) -> bool:
        """Whether the connection has been welcomed, and hasn't ended."""
        return self.state is OPEN or self.state is PAUSED

    @property
    def language(self) -> str:
        """The programming language named in the client's label, or `other` if unknown."""
        named = self.label.rpartition(";")[2].partition("/")[0]
        return named if named in LANGUAGES else "other"

    @property
    def kind(self) -> tuple[int, str, str]:
        """The connection's metric labels: protocol version, transport and client language."""
        return self.session.version, self.peer.transport, self.language


def due_ns(connection: Connection) -> int:
    """Return the time at which the connection's timer fires."""
    return connection.due_ns


def named(connection: Connection, rival: Connection | None = None) -> dict[str, object]:
    """Return the fields that identify a connection, and a rival for its client id, in an event."""
    fields: dict[str, object] = {"connection": connection.number, "peer": connection.peer.address}
    if connection.label:
        fields["label"] = connection.label
    if connection.secret:
        fields["secret"] = connection.secret
    if connection.link is not None:
        fields["client_id"] = int.from_bytes(connection.link.client, "big")
    if rival is not None and rival.secret != connection.secret:
        fields["other_secret"] = rival.secret
    return fields
