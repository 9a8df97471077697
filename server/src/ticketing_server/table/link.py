"""A connection, as the lock table sees it."""

from typing import Any

from ticketing_server.protocol.constants_gen import PROTOCOL_VERSION_MIN


class TableLink:
    """A connection's term and number, and what its handshake established.

    The dispatcher's `Connection` has one, and passes it to the table with each run of commands.
    Only the Python table uses `out` and the attributes after it. It appends replies to `out`.
    """

    __slots__ = (
        "broken",
        "client",
        "dirty",
        "label",
        "leaves",
        "number",
        "out",
        "prefix",
        "protocol",
        "term",
        "waiters",
    )

    def __init__(
        self,
        term: int,
        number: int,
        client: bytes,
        *,
        leaves: bool = False,
        protocol: int = PROTOCOL_VERSION_MIN,
        label: bytes = b"",
        prefix: bytes = b"",
    ) -> None:
        self.term = term
        self.number = number
        self.client = client
        """The client id, as 8 bytes."""
        self.leaves = leaves
        """Whether closing the connection removes its waiters instead of detaching them.

        True for protocol version 3.
        """
        self.protocol = protocol
        """The protocol version, which decides how frames are parsed. It isn't in the log."""
        self.label = label
        """The label that inspect requests show for the client's tickets."""
        self.prefix = prefix
        """The bytes that every key of this connection's requests must begin with."""
        self.out: list[bytes] = []
        self.dirty = False
        self.broken = False
        """Whether this connection sent an invalid command.

        If so, any further commands from the client are ignored.
        """
        self.waiters: dict[int, Any] = {}
        """This connection's waiters, keyed by sequence number.

        When a new term begins, they keep their places in the queue, but can't acquire their keys
        until the client reconnects.
        """
