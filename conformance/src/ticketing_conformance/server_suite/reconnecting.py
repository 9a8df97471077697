"""Ends a raw client's connection, and connects again as the same client."""

import socket
import struct

from ticketing_conformance.server_suite.fixture_types import Connect
from ticketing_conformance.server_suite.raw import RawClient


def again(connect: Connect, client: RawClient, **options: object) -> RawClient:
    """Reconnect as the same client, with the next connection number."""
    return connect(
        client_id=client.client_id,
        connection=client.connection + 1,
        first_id=client.next_id,
        **options,
    )


def cut(client: RawClient, how: str) -> None:
    """Disconnect by closing, half-closing (`shutdown`) or resetting the connection.

    With `shutdown`, also wait for the server to close its end.
    """
    if how == "reset":
        client.socket.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
    elif how == "shutdown":
        client.socket.shutdown(socket.SHUT_WR)
        client.drain_until_end()
    client.close()
