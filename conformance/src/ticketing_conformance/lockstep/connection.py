"""A simulated connection between the core and a node."""

import enum
from dataclasses import dataclass

ADDRESSES = ("192.0.2.1", "192.0.2.2", "192.0.2.3")
"""The nodes, by their first addresses. These are for documentation, and no socket is opened."""
PORT = 5225


class Phase(enum.Enum):
    """How far the node has got with a connection."""

    DIALLED = enum.auto()
    GREETED = enum.auto()
    SERVED = enum.auto()
    AWAITS_LEADER = enum.auto()
    SENT_AWAY = enum.auto()
    DEPOSED = enum.auto()


@dataclass(eq=False)
class Connection:
    """A connection, with the bytes that are on their way."""

    serial: str
    node: str
    """One of `ADDRESSES`, even if that node has moved, or what took over the dialled address."""
    phase: Phase = Phase.DIALLED
    to_server: bytes = b""
    to_client: bytes = b""
    is_reported: bool = False
    """Whether the core has been told that the connection is open."""
    is_closed: bool = False
    """Whether the server's end is closed. The client still reads `to_client` first."""
    holds_replies: bool = False
    holds_requests: bool = False
    blocks_writes: bool = False
    greeting: bytes = b""
    heard_ns: int = 0
    last_request_id: int = 0

    @property
    def is_served(self) -> bool:
        """Whether a leader or a single server answers the requests."""
        return self.phase is Phase.SERVED and not self.is_closed

    def close_with(self, frame: bytes) -> None:
        """Send a last frame, and close the server's end."""
        self.to_client += frame
        self.is_closed = True

    def cut(self) -> None:
        """Reset the connection, which loses the bytes in both directions."""
        self.to_server = self.to_client = b""
        self.is_closed = True
        self.holds_replies = False
