"""Settings for peer connections, and the interface for handling messages from peers."""

import ssl
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any, Protocol

from ticketing_server.peers import frames
from ticketing_server.peers.handshake import Hello
from ticketing_server.peers.messages import PeerHello
from ticketing_server.raft.messages import InstallSnapshot
from ticketing_server.settings.addresses import Address


class PeerHost(Protocol):
    """Handles messages and events from other nodes. All methods are called on the event loop."""

    def hello(self) -> PeerHello:
        """Return what this node says about itself now."""

    def peer_up(self, hello: PeerHello) -> None:
        """Called when a peer connects, and whenever its cluster id or `is_empty` changes."""

    def peer_down(self, node_id: int) -> None:
        """Called when a peer disconnects. Messages in flight to it may be lost."""

    def message(self, message: frames.PeerMessage) -> None:
        """Handle a message from a connected peer."""

    def applied(self) -> tuple[int, bytes]:
        """Return the index and the checksum of this node's replica."""

    def peer_applied(self, slot: int, index: int, checksum: bytes) -> None:
        """Called with the index and the checksum of a peer's replica."""

    def receiving(self, node_id: int) -> None:
        """Called when part of a peer's entries or snapshot has arrived."""

    def measured(self, round_trip_ns: int) -> None:
        """Called with the round trip to a majority, whenever a peer has answered an echo."""

    def snapshot(self, message: InstallSnapshot, file: bytes) -> None:
        """Handle a snapshot whose file has been fully received."""

    def met_other_cluster(self, hello: Hello) -> None:
        """Called when a node has the right secret but belongs to another cluster."""

    def peer_event(self, level: str, name: str, fields: dict[str, object], text: str) -> None:
        """Log an event for operators. `level` is one of `logger.LEVELS`."""


class RelayHost(Protocol):
    """The part of `relays.Relays` that the peer connections call."""

    def adopt(self, transport: Any, address: str) -> bool:
        """Turn a follower's connection into that of the client at `address`, or return False."""

    def peer_down(self, slot: int) -> None:
        """Called when the node in this slot disconnects."""

    def secret_removed(self) -> None:
        """Called when a cluster secret is no longer valid."""


@dataclass(frozen=True, slots=True)
class PeerSettings:
    """This node's identity, and the addresses of all nodes in the cluster."""

    node_id: int
    slot: int
    addresses: tuple[Address, ...]
    """The address on which each node accepts peer connections, indexed by slot."""
    console_address: bytes = b""
    serves_version_3: bool = False
    protection: int = 0
    """See `Hello.protection`."""


@dataclass(slots=True)
class PeerKeys:
    """The secrets and certificates for peer connections.

    This node authenticates with the first secret.
    """

    secrets: Sequence[bytes]
    dial_tls: ssl.SSLContext | None = None
    accept_tls: ssl.SSLContext | None = None
