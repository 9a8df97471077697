"""Tests that the proxy can forward, record, pause, delay and cut off traffic."""

import socket
import time

import pytest
from ticketing_conformance.peers.proxy import Proxy, Rule
from ticketing_conformance.peers.scripted_server import ScriptedServer
from ticketing_conformance.time_scale import TIME_SCALE

SECONDS = 20.0 * TIME_SCALE
GREETING = b"TICKET" + bytes([4, 4, 0, 255]) + bytes(16)
PING = bytes.fromhex("500008") + bytes(8)
GRANTED = bytes.fromhex("410014") + bytes(20)
RELEASED = bytes.fromhex("520008") + bytes(8)


class Pair:
    """The client and server ends of a connection, with a proxy between them."""

    def __init__(self, **options):
        self.server = ScriptedServer()
        host, _, port = self.server.address.rpartition(":")
        self.proxy = Proxy((host, int(port)), **options)
        self.connect()

    def connect(self):
        host, _, port = self.proxy.address.rpartition(":")
        self.client = socket.create_connection((host, int(port)), SECONDS)
        self.far = self.server.accept(SECONDS)

    def read(self, size):
        data = b""
        while len(data) < size:
            part = self.client.recv(size - len(data))
            if not part:
                break
            data += part
        return data

    def is_silent(self):
        self.client.settimeout(0.1)
        try:
            self.client.recv(1)
        except TimeoutError:
            return True
        finally:
            self.client.settimeout(SECONDS)
        return False

    def close(self):
        self.client.close()
        self.proxy.stop()
        self.server.stop()


@pytest.fixture
def pair():
    pair = Pair()
    yield pair
    pair.close()


def test_the_proxy_forwards_and_records_both_directions(pair):
    pair.far.send(GREETING + GRANTED, [3, 30])
    assert pair.read(49) == GREETING + GRANTED
    pair.client.sendall(PING)
    assert pair.far.up.next_frame(SECONDS) == PING
    (connection,) = pair.proxy.connections
    assert connection.down.whole() == GREETING + GRANTED
    assert connection.up.whole() == PING


def test_eof_is_forwarded_in_each_direction(pair):
    pair.far.send(GREETING[:10])
    pair.far.eof()
    assert pair.read(100) == GREETING[:10]
    pair.client.sendall(PING)
    assert pair.far.up.next_frame(SECONDS) == PING
    pair.client.close()
    pair.far.up.wait(lambda: pair.far.up.ended == "eof", SECONDS, "the end")


def test_a_reset_is_passed_on(pair):
    pair.far.reset()
    with pytest.raises(ConnectionResetError):
        pair.client.recv(1)


def test_hold_buffers_one_direction_until_let_go(pair):
    pair.proxy.hold("down")
    pair.far.send(GREETING)
    assert pair.is_silent()
    pair.client.sendall(PING)
    assert pair.far.up.next_frame(SECONDS) == PING
    pair.proxy.let_go("down")
    assert pair.read(26) == GREETING


def test_a_hold_rule_buffers_the_matching_frame_and_later_ones(pair):
    pair.proxy.rule(Rule("down", "hold", "granted"))
    pair.far.send(GREETING + PING + GRANTED + PING)
    assert pair.read(37) == GREETING + PING
    assert pair.is_silent()
    pair.proxy.let_go("down")
    assert pair.read(34) == GRANTED + PING


def test_a_rule_cuts_before_or_after_a_frame(pair):
    pair.proxy.rule(Rule("down", "cut", "granted", nth=2))
    pair.far.send(GREETING + GRANTED + RELEASED + GRANTED)
    with pytest.raises(ConnectionResetError):
        pair.read(1000)
    pair.far.up.wait(lambda: bool(pair.far.up.ended), SECONDS, "the end")
    pair.client.close()
    pair.connect()
    pair.proxy.rule(Rule("up", "cut_after", "ping"))
    pair.client.sendall(PING + PING)
    assert pair.far.up.next_frame(SECONDS) == PING
    pair.far.up.wait(lambda: bool(pair.far.up.ended), SECONDS, "the end")
    assert pair.far.up.unread() == b""


@pytest.mark.parametrize("at", [1, 26, 27, 40])
def test_a_rule_cuts_at_a_byte(pair, at):
    pair.proxy.rule(Rule("down", "eof", at_byte=at))
    pair.far.send(GREETING + GRANTED)
    assert pair.read(100) == (GREETING + GRANTED)[:at]


def test_cutting_ends_both_sides(pair):
    pair.proxy.wait_connections(1, SECONDS)
    pair.proxy.cut()
    with pytest.raises(ConnectionResetError):
        pair.client.recv(1)
    pair.far.up.wait(lambda: bool(pair.far.up.ended), SECONDS, "the end")


def test_delay_postpones_forwarding(pair):
    pair.proxy.delay("down", 0.2)
    began = time.monotonic()
    pair.far.send(GREETING)
    assert pair.read(26) == GREETING
    assert time.monotonic() - began >= 0.2


def test_listen_after_refuse_accepts_on_the_same_address(pair):
    address = pair.proxy.address
    pair.proxy.refuse()
    with pytest.raises(ConnectionRefusedError):
        pair.connect()
    pair.proxy.listen()
    assert pair.proxy.address == address
    pair.connect()
    assert pair.proxy.wait_connections(2, SECONDS).number == 2


def test_a_server_that_refuses_looks_like_a_reset(pair):
    pair.server.refuse()
    host, _, port = pair.proxy.address.rpartition(":")

    def connect_and_read():
        # The proxy may reset the connection even before `create_connection` returns.
        with socket.create_connection((host, int(port)), SECONDS) as client:
            client.recv(1)

    with pytest.raises(ConnectionResetError):
        connect_and_read()


def test_unframed_bytes_go_through_as_they_come():
    pair = Pair(framed=False)
    pair.far.send(b"\x16\x03\x01")
    assert pair.read(3) == b"\x16\x03\x01"
    pair.close()


def test_split_forwards_a_few_bytes_per_write(pair, monkeypatch):
    writes = []
    sendall = socket.socket.sendall
    to_client = pair.proxy.wait_connections(1, SECONDS).client

    def record(sock, data):
        if sock is to_client:
            writes.append(len(data))
        sendall(sock, data)

    monkeypatch.setattr(socket.socket, "sendall", record)
    pair.proxy.split("down", 10)
    pair.far.send(GREETING)
    assert pair.read(len(GREETING)) == GREETING
    assert writes == [10, 10, 6]
