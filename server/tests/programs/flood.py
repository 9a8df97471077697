"""Builds requests that a client sends in bulk, to fill a server."""

import itertools
import ssl
import struct
from pathlib import Path
from typing import Any

import ticketing.sync
from ticketing_conformance.polling import WAIT_S
from ticketing_server.protocol import constants_gen as c

from tests.plain_client import PlainClient
from tests.programs.servers import Server

HOUR_MS = 3_600_000
CLIENT_IDS = itertools.count(1_000_000)
"""Above the ids that tests give to their other clients."""


def frame(op: int, request_id: int, body: bytes) -> bytes:
    return struct.pack("!BHQ", op, 8 + len(body), request_id) + body


def acquire(request_id: int, *keys: bytes, wait_ms: int = HOUR_MS) -> bytes:
    times = struct.pack("!II", wait_ms, HOUR_MS)
    if len(keys) == 1:
        return frame(c.OP_ACQUIRE, request_id, times + keys[0])
    listed = b"".join(bytes([len(key)]) + key for key in sorted(keys))
    return frame(c.OP_ACQUIRE_SET, request_id, times + bytes([len(keys)]) + listed)


def share(request_id: int, key: bytes, limit: int = c.HOLDER_LIMIT_SHARED) -> bytes:
    return frame(c.OP_ACQUIRE_LIMITED, request_id, struct.pack("!IIH", 0, HOUR_MS, limit) + key)


def cancel(acquire_id: int, key: bytes) -> bytes:
    """Return the request that ends a waiter or a ticket."""
    return frame(c.OP_CANCEL, 0, struct.pack("!Q", acquire_id) + key)


def release(request_id: int, token: int, key: bytes) -> bytes:
    return frame(c.OP_RELEASE, request_id, token.to_bytes(8) + key)


def long_keys(number: int, count: int) -> list[bytes]:
    return [b"%064d%064d" % (number, place) for place in range(count)]


def memory_bytes(server: Server, field: str = "VmRSS") -> int:
    status = Path(f"/proc/{server.pid}/status").read_text()
    return 1024 * int(status.partition(f"{field}:")[2].split()[0])


def flooder(server: Server, tls: ssl.SSLContext | None = None) -> PlainClient:
    """Connect a new client, with the longest label, to a server that has no secret."""
    label, number = "x" * c.LABEL_BYTES_MAX, next(CLIENT_IDS)
    return PlainClient(server.address, tls=tls, label=label, client_id=number)


def hold_long_keys(client: ticketing.sync.Client, key_bytes: int) -> list[Any]:
    """Acquire tickets whose keys have about this many bytes in all."""
    return [
        client.acquire_set(
            [f"{number}/{place}".ljust(c.KEY_BYTES_MAX, "k") for place in range(c.SET_KEYS_MAX)],
            lease=10 * WAIT_S,
        )
        for number in range(key_bytes // (c.SET_KEYS_MAX * c.KEY_BYTES_MAX))
    ]
