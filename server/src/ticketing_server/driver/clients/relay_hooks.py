"""What the client listener needs from a node's relays."""

import socket
from collections.abc import Collection
from typing import Protocol

from ticketing_server.dispatcher.interface import Peer
from ticketing_server.driver.clients.memory_guard import Buffers


class RelayHooks(Protocol):
    """The part of `relays.Relays` that `listener.Server` calls."""

    @property
    def pipes(self) -> Collection[Buffers]: ...
    def take(self, accepted: socket.socket, peer: Peer) -> bool: ...
    def check_leader(self) -> None: ...
    def close(self) -> None: ...
