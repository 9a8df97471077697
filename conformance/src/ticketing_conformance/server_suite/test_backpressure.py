"""Tests that a client can't harm the server or other clients by never reading replies."""

import socket
import threading
import time
from contextlib import suppress
from typing import Any

import pytest
from ticketing_spec.codec import decode, encode

from ticketing_conformance.server_suite.codes import LEASE_MS_MAX, LEASE_TOO_LONG, SLOW_READER
from ticketing_conformance.server_suite.fixture_types import Connect, StartServer
from ticketing_conformance.server_suite.marks import requirement
from ticketing_conformance.server_suite.raw import (
    HEADER_BYTES,
    RECEIVE_S,
    SPEC,
    RawClient,
    acquire_bytes,
)
from ticketing_conformance.server_suite.servers import StartedServer
from ticketing_conformance.time_scale import TIME_SCALE

GROWTH_BYTES_MAX = 48 << 20
"""The maximum amount of memory that the server may use for a client that never reads."""
SLOWEST_S = 15 * TIME_SCALE
"""The longest that a ping may take while another client is flooding the server.

The limit is generous enough for a busy machine.
"""
RECEIVE_BUFFER_BYTES = 1 << 16
"""The size of the client's kernel receive buffer.

It is kept small so that replies back up into the server's own buffer. Making it much smaller than a
loopback TCP segment would slow the transfer to a crawl.
"""


class Flood:
    """Sends the same request repeatedly from a separate thread, without reading replies.

    The request asks for a lease that is too long, so the server always replies with the same error.
    Each reply is larger than the request.
    """

    def __init__(self, client: RawClient, key: bytes, count: int) -> None:
        self.client = client
        self.count = count
        client.socket.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, RECEIVE_BUFFER_BYTES)
        request = acquire_bytes(1, key, lease_ms=LEASE_MS_MAX)
        client.send_bytes(request)
        fields = client.expect("error", 1)
        assert fields["code"] == LEASE_TOO_LONG
        self.reply = encode(SPEC, "server", "error", fields)
        client.socket.settimeout(None)
        self._data = request * count
        self._thread = threading.Thread(target=self._send, daemon=True)
        self._thread.start()

    def _send(self) -> None:
        try:
            self.client.socket.sendall(self._data)
        except OSError:
            pass  # the server has closed the connection, or the test has ended

    def read_all_replies(self) -> None:
        """Read all replies, and check that each is the expected error."""
        size = len(self.reply)
        left, offset = self.count * size, 0
        self.client.socket.settimeout(RECEIVE_S)
        while left:
            data = self.client.socket.recv(min(left, 1 << 18))
            assert data, f"closed with {left} bytes of replies missing"
            expected = self.reply * (len(data) // size + 2)
            assert data == expected[offset : offset + len(data)]
            offset = (offset + len(data)) % size
            left -= len(data)
        self._thread.join(RECEIVE_S)
        assert not self._thread.is_alive()

    def settle(self, bystander: RawClient, seconds: float) -> float:
        """Ping the server repeatedly, and return the longest round-trip time.

        `bystander` is the client that sends the pings, and `seconds` is how long it keeps sending
        them.
        """
        slowest = 0.0
        until = time.monotonic() + seconds
        while time.monotonic() < until:
            started = time.monotonic()
            bystander.ping()
            slowest = max(slowest, time.monotonic() - started)
            time.sleep(0.01)
        return slowest


@requirement("REQ-PRESSURE-STOP", "REQ-PRESSURE-BOUND", "REQ-PRESSURE-OTHERS", "REQ-FRAME-PIPELINE")
def test_a_client_that_never_reads_costs_bounded_memory(
    connect: Connect, own_server: StartServer, pytestconfig: pytest.Config, key: bytes
) -> None:
    server = own_server()
    bystander = connect(server)
    before = server.rss_bytes()
    flood = Flood(connect(server), key, pytestconfig.getoption("--flood"))
    slowest = flood.settle(bystander, 1)
    await_that_it_stops_reading(server, bystander, floods=1)
    assert server.rss_bytes() - before <= GROWTH_BYTES_MAX
    assert slowest <= SLOWEST_S
    flood.read_all_replies()
    bystander.settle()


@requirement("REQ-PRESSURE-BOUND", "REQ-PRESSURE-OTHERS")
def test_many_clients_that_never_read_cost_bounded_memory(
    connect: Connect, own_server: StartServer, key: bytes
) -> None:
    server = own_server("--max-unsent-bytes", "65536")
    bystander = connect(server)
    before = server.rss_bytes()
    floods = [Flood(connect(server), b"%s/%d" % (key, n), 80_000) for n in range(5)]
    await_that_it_stops_reading(server, bystander, floods=5)
    assert server.rss_bytes() - before <= 2 * GROWTH_BYTES_MAX
    for flood in floods:
        flood.read_all_replies()
    bystander.settle()


@requirement("REQ-SILENCE-UNREAD", "REQ-PRESSURE-STOP")
@pytest.mark.slow
def test_a_connection_that_is_not_read_is_not_silent(
    connect: Connect, own_server: StartServer, key: bytes
) -> None:
    """The idle timeout doesn't apply while backpressure stops the server from reading."""
    server = own_server("--keepalive", "1s", "--max-unsent-bytes", "65536")
    bystander = connect(server)
    flood = Flood(connect(server), key, 100_000)
    flood.settle(bystander, 6)
    flood.read_all_replies()
    flood.client.settle()


@requirement("REQ-PRESSURE-SLOW", "REQ-PRESSURE-OTHERS")
@pytest.mark.slow
def test_a_slow_reader_is_given_up_after_thirty_seconds(
    connect: Connect, own_server: StartServer, key: bytes
) -> None:
    """The server disconnects a client that reads no replies, but not before 30 s have passed."""
    server = own_server("--max-unsent-bytes", "65536")
    bystander = connect(server)
    others = open_sockets(server)
    started = time.monotonic()
    flood = Flood(connect(server), key, 100_000)
    (flooded,) = open_sockets(server) - others
    assert flood.settle(bystander, 15) <= SLOWEST_S
    assert flooded in open_sockets(server), "given up too early"
    deadline = started + 90
    while flooded in open_sockets(server):
        assert time.monotonic() < deadline, "a client that never read is still connected"
        bystander.ping()
        time.sleep(0.1)
    assert time.monotonic() - started >= 30
    bystander.settle()
    # The server may close the connection without giving a reason. If it gives one, the reason must
    # be SLOW_READER. Any other error frame must be a reply to one of the client's requests.
    for _, fields in whole_frames(read_to_the_end(flood.client)):
        assert fields["code"] in (LEASE_TOO_LONG, SLOW_READER)


def await_that_it_stops_reading(
    server: StartedServer, bystander: RawClient, *, floods: int
) -> None:
    """Wait until the server stops reading from the given number of flooded connections.

    This is detected when the amount of unread data on each connection stays the same for a second.
    The server must still be answering another client during that time.
    """
    deadline = time.monotonic() + 2 * RECEIVE_S
    unread: list[int] = []
    while True:
        before, unread = unread, [count for count in unread_bytes(server) if count]
        if len(unread) == floods and unread == before:
            return
        assert time.monotonic() < deadline, f"the server still reads: {before}, {unread}"
        until = time.monotonic() + 1
        while time.monotonic() < until:
            bystander.ping()
            time.sleep(0.05)


def unread_bytes(server: StartedServer) -> list[int]:
    """Return, for each open connection, the number of bytes that the server has not read yet.

    The kernel repeats or skips rows while other sockets come and go, so don't trust one reading.
    """
    port = f":{server.tcp.port:04X}"
    with server.in_proc("net/tcp").open() as table:
        rows = [line.split() for line in table.readlines()[1:]]
    established = "01"
    return sorted(
        int(row[4].partition(":")[2], 16)
        for row in rows
        if row[1].endswith(port) and row[3] == established
    )


def open_sockets(server: StartedServer) -> set[str]:
    """Return a name for each socket that the server has open."""
    names = set()
    for descriptor in server.in_proc("fd").iterdir():
        with suppress(FileNotFoundError):
            names.add(str(descriptor.readlink()))
    return {name for name in names if name.startswith("socket:")}


def whole_frames(data: bytes) -> list[tuple[str, dict[str, Any]]]:
    """Decode the frames in `data`, ignoring any trailing partial frame."""
    frames = []
    while len(data) > HEADER_BYTES:
        end = HEADER_BYTES + int.from_bytes(data[1:HEADER_BYTES], "big")
        if end > len(data):
            break
        frames.append(decode(SPEC, "server", data[:end]))
        data = data[end:]
    return frames


def read_to_the_end(client: RawClient) -> bytes:
    """Read until the connection is closed or reset, and return the data."""
    data = bytearray()
    client.socket.settimeout(RECEIVE_S)
    try:
        while more := client.socket.recv(1 << 16):
            data += more
    except ConnectionResetError:
        pass
    return bytes(data)
