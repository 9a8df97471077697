"""Remembers the names of the clients that left last, because a ticket outlives its connection.

A client's last requests may still get it a ticket, so every client is remembered.
"""

from collections import OrderedDict

from ticketing_server.dispatcher.connections import Connection

REMEMBERED_MIN = 10_000
"""The number of clients to remember, unless the limit on connections is higher."""


class Departures:
    """The label, the address and the reason for closing of each client's last connection."""

    def __init__(self) -> None:
        self._clients: OrderedDict[bytes, tuple[str, str, str]] = OrderedDict()

    def add(self, client: bytes, ended: Connection, connections_max: int) -> None:
        """Remember a client. There is room for all connections, which may end at once."""
        clients = self._clients
        clients[client] = ended.label, ended.peer.address, ended.close_reason
        clients.move_to_end(client)
        if len(clients) > max(connections_max, REMEMBERED_MIN):
            clients.popitem(last=False)

    def fields(self, client: bytes) -> dict[str, str]:
        """Return the fields that name a client in an event, or none if it is unknown."""
        if client not in self._clients:
            return {}
        label, peer, reason = self._clients[client]
        return {"label": label, "peer": peer, "disconnected": reason}
