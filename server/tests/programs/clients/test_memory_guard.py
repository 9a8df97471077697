"""Tests that a server with `--max-memory` bounds its buffers and its held keys."""

from __future__ import annotations

import ssl
import struct
from contextlib import ExitStack, suppress
from pathlib import Path

import pytest
from ticketing_server.protocol import constants_gen as c
from ticketing_server.testing import ServerThread, make_certificates

from tests.patience import eventually
from tests.plain_client import PlainClient

FOREVER = c.WAIT_MS_FOREVER


@pytest.mark.parametrize(
    ("loop", "has_tls", "is_durable"),
    [
        ("auto", False, False),
        ("auto", True, False),
        ("asyncio", True, False),
        ("asyncio", False, True),
    ],
)
def test_clients_that_never_read_are_closed_and_a_holder_is_not(
    loop: str, has_tls: bool, is_durable: bool, tmp_path: Path
) -> None:
    flags, tls = {"max_memory": "128MiB", "keepalive": "1h"}, None
    if is_durable:
        flags |= {"max_memory": "256MiB", "data_dir": str(tmp_path / "data")}
    if has_tls:
        files = make_certificates(tmp_path)
        flags |= {"tls_cert": str(files.server_cert), "tls_key": str(files.server_key)}
        tls = ssl.create_default_context(cafile=files.ca)
    with ServerThread(loop=loop, **flags) as server, ExitStack() as stack:

        def connect(client_id: int) -> PlainClient:
            label = "l" * c.LABEL_BYTES_MAX
            client = PlainClient(
                server.address, tls=tls, client_id=client_id, label=label, version=5
            )
            return stack.enter_context(client)

        holder = connect(1)
        for number in range(c.INSPECT_HOLDERS_MAX):
            head = struct.pack("!QIIH", 100 + number, 0, 600_000, c.HOLDER_LIMIT_SHARED)
            holder.send(c.OP_ACQUIRE_LIMITED, head + b"k")
            assert holder.read_frame()[0] == c.REPLY_GRANTED
        inspect = struct.pack("!BHQ", c.OP_INSPECT, 9, 1) + b"k"
        for client in [connect(2 + number) for number in range(10)]:
            with suppress(OSError):
                client.socket.sendall(inspect * 3_000)
        eventually(lambda: "buffers are full" in "".join(server.log_lines), "a client is closed")
        holder.hold(b"another")
        assert "resource=buffered_bytes" in "".join(server.log_lines)
        assert " bug" not in "".join(server.log_lines)


def test_waiters_for_several_keys_cannot_raise_the_held_keys_forever() -> None:
    flags = {"max_memory": "128MiB", "max_held_keys": "1", "max_waiters": "2"}
    with ServerThread(**flags) as server, PlainClient(server.address) as client:

        def wait_for(key: bytes, name: bytes) -> list[bytes]:
            keys = sorted([key, *(b"%s%02d" % (name, place) for place in range(15))])
            body = bytes([len(keys)]) + b"".join(bytes([len(each)]) + each for each in keys)
            client.send(c.OP_ACQUIRE_SET, struct.pack("!QII", name[0], FOREVER, 600_000) + body)
            return keys

        def release(token: bytes, key: bytes, grants: int) -> bytes:
            client.send(c.OP_RELEASE, bytes(8) + token + key)
            return dict(client.read_frame() for _ in range(1 + grants))[c.REPLY_GRANTED][8:16]

        def waiter_limit() -> int:
            client.ping()
            return server.call(lambda service: service.server.dispatcher.table.limits.waiters)

        token = client.hold(b"z").to_bytes(8, "big")
        keys = wait_for(b"z", b"a")
        token = release(token, b"z", 1)
        wait_for(keys[0], b"b")
        wait_for(keys[1], b"c")
        token = release(token, b"z", 2)
        assert server.counters().held_keys == 32
        eventually(lambda: waiter_limit() == 1, "the extra keys take the place of a waiter")
        wait_for(keys[0], b"d")
        wait_for(keys[0], b"e")
        assert client.read_frame() == (c.REPLY_OVERLOADED, struct.pack("!Q", ord("e")))
        client.send(c.OP_RELEASE, bytes(8) + token + keys[1])
        assert client.read_frame()[0] == c.REPLY_RELEASED
        eventually(lambda: waiter_limit() == 2, "the limit is restored")
