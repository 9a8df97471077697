"""Tests that a server with `--max-memory` bounds its buffers."""

import ssl
import struct
from contextlib import ExitStack, suppress
from pathlib import Path

import pytest
from ticketing_conformance.polling import eventually
from ticketing_server.protocol import constants_gen as c
from ticketing_server.testing import make_certificates

from tests.plain_client import PlainClient
from tests.programs.servers import PYTHON, Server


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
    program: list[str], loop: str, has_tls: bool, is_durable: bool, tmp_path: Path
) -> None:
    flags, tls = {"max_memory": "128MiB", "keepalive": "1h"}, None
    if is_durable:
        flags |= {"max_memory": "256MiB", "data_dir": str(tmp_path / "data")}
    if has_tls:
        files = make_certificates(tmp_path)
        flags |= {"tls_cert": str(files.server_cert), "tls_key": str(files.server_key)}
        tls = ssl.create_default_context(cafile=files.ca)
    if program == PYTHON:
        flags["loop"] = loop
    with Server(program, **flags) as server, ExitStack() as stack:

        def connect(client_id: int) -> PlainClient:
            label = "l" * c.LABEL_BYTES_MAX
            client = PlainClient(server.address, tls=tls, client_id=client_id, label=label)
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
        eventually(lambda: "buffers are full" in server.log, "a client is closed")
        holder.hold(b"another")
        server.logs("resource=buffered_bytes")
        assert " bug" not in server.log
