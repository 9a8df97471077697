"""Tests that the server closes a connection after three keep-alive intervals of silence."""

import time

import pytest

from ticketing_conformance.server_suite.codes import IDLE_TIMEOUT, LATE_MS
from ticketing_conformance.server_suite.fixture_types import Connect
from ticketing_conformance.server_suite.marks import requirement
from ticketing_conformance.server_suite.raw import WAIT_FOREVER, acquire_bytes
from ticketing_conformance.server_suite.servers import StartedServer
from ticketing_conformance.time_scale import WHOLE_SCALE


@requirement("REQ-SILENCE-CLOSE", "REQ-TIME-NEVEREARLY")
@pytest.mark.slow
def test_a_silent_connection_is_closed(
    connect: Connect, short_timeout_server: StartedServer
) -> None:
    client = connect(short_timeout_server, hello=False)
    started = time.monotonic()
    assert client.hello()["keepalive_s"] == WHOLE_SCALE
    client.expect_refusal(IDLE_TIMEOUT)
    took_ms = (time.monotonic() - started) * 1000
    assert 3_000 * WHOLE_SCALE <= took_ms <= 3_000 * WHOLE_SCALE + LATE_MS


@requirement("REQ-SILENCE-CLOSE")
@pytest.mark.slow
def test_the_default_keep_alive_closes_after_fifteen_seconds(connect: Connect) -> None:
    """A silent client gets `idle_timeout` after three times the welcome's `keepalive_s`."""
    client = connect(hello=False)
    started = time.monotonic()
    keepalive_s = client.hello()["keepalive_s"]
    client.expect_refusal(IDLE_TIMEOUT, within_s=3 * keepalive_s + LATE_MS / 1000)
    assert time.monotonic() - started >= 3 * keepalive_s


@requirement("REQ-SILENCE-PING")
@pytest.mark.slow
def test_pings_keep_a_connection(connect: Connect, short_timeout_server: StartedServer) -> None:
    client = connect(short_timeout_server)
    for _ in range(4):
        time.sleep(WHOLE_SCALE)
        client.ping()
    client.expect_quiet()


@requirement("REQ-SILENCE-CLOSE")
@pytest.mark.slow
def test_half_a_frame_is_not_silence(
    connect: Connect, short_timeout_server: StartedServer, key: bytes
) -> None:
    """Bytes of an incomplete frame also reset the idle timeout."""
    client = connect(short_timeout_server)
    for byte in acquire_bytes(1, key)[:5]:
        client.send_bytes(bytes([byte]))
        time.sleep(0.8 * WHOLE_SCALE)
    client.send_bytes(acquire_bytes(1, key)[5:])
    client.expect("granted", 1)


@requirement("REQ-SILENCE-CLOSE", "REQ-ORDER-LAST")
@pytest.mark.slow
def test_a_silent_connection_that_only_receives_is_closed(
    connect: Connect, short_timeout_server: StartedServer, key: bytes
) -> None:
    """Only data received from the client resets the server's idle timeout.

    A client that has no requests to send must therefore send pings.
    """
    client = connect(short_timeout_server)
    started = time.monotonic()
    for number in range(1, 12):
        lease_ms = 400 * WHOLE_SCALE * number
        client.send_bytes(acquire_bytes(number, b"%s%d" % (key, number), lease_ms=lease_ms))
    client.next_id = 100
    frames = client.drain_until_end()
    assert time.monotonic() - started >= 3 * WHOLE_SCALE
    assert frames[-1].name == "error"
    assert frames[-1].fields["code"] == IDLE_TIMEOUT
    assert sum(frame.name == "dropped" for frame in frames) >= 3


@requirement("REQ-SILENCE-CLOSE", "REQ-DETACH-PASSED")
@pytest.mark.slow
def test_a_waiter_that_fell_silent_is_detached(
    connect: Connect, short_timeout_server: StartedServer, key: bytes
) -> None:
    """The server skips a waiter whose connection hit the idle timeout."""
    holder, silent, later = (connect(short_timeout_server) for _ in range(3))
    token = holder.hold(key)
    silent.acquire(key, wait_ms=WAIT_FOREVER)
    silent.settle()
    behind = later.acquire(key, wait_ms=WAIT_FOREVER)
    until = time.monotonic() + 4 * WHOLE_SCALE
    while time.monotonic() < until:
        holder.ping()
        later.ping()
        time.sleep(0.5)
    silent.expect_refusal(IDLE_TIMEOUT)
    holder.expect("released", holder.release(key, token))
    later.expect("granted", behind)
