"""Tests version 3 sessions with the memory-mode dispatcher."""

import pytest
from ticketing_server.dispatcher.interface import Peer

from tests.dispatcher.dispatcher_driver import SECOND, DriverV3
from tests.protocol.frames_v3 import ENTROPY, request

pytestmark = pytest.mark.usefixtures("each_table")


def test_an_expired_lease_sends_no_drop_and_hands_off_at_its_deadline() -> None:
    driver = DriverV3()
    for connection in (1, 2):
        driver.open_v3(connection)
        driver.acquire(connection, 1, b"k", wait_s=255, lease_s=7)
    driver.token(1)
    assert driver.deadline is not None
    assert driver.deadline <= driver.now_ns + 7 * SECOND
    driver.advance(6_999)
    assert driver.replies(2) == []
    driver.advance(1)
    driver.token(2)
    assert driver.take(1) == b""


def test_a_wait_ends_exactly() -> None:
    driver = DriverV3()
    driver.open_v3(1)
    driver.acquire(1, 1, b"k")
    driver.token(1)
    driver.acquire(1, 2, b"k", wait_s=3)
    driver.advance(2_999)
    assert driver.replies(1) == []
    driver.advance(1)
    assert driver.replies(1) == [("timed_out", {"request_id": 2})]


def test_waiters_leave_and_tickets_stay_when_the_connection_ends() -> None:
    driver = DriverV3()
    for connection in (1, 2, 3):
        driver.open_v3(connection)
        driver.acquire(connection, 1, b"k", wait_s=255, lease_s=60)
    token = driver.token(1)
    driver.dispatcher.close(2)
    driver.turn()
    assert driver.dispatcher.counters().waiters_detached == 0
    driver.dispatcher.close(1)
    driver.turn()
    assert driver.replies(3) == []
    driver.turn((3, request("release", request_id=2, token=token, key=b"k")))
    assert [name for name, _ in driver.replies(3)] == ["released", "granted"]


def test_a_wrong_answer_waits_and_closes() -> None:
    driver = DriverV3()
    driver.dispatcher.open(1, Peer("tcp", "127.0.0.1:9", is_version_3=True), ENTROPY, driver.now_ns)
    driver.turn()
    assert len(driver.take(1)) == 28
    driver.turn((1, bytes(32)))
    driver.advance(99)
    assert driver.take(1) == b""
    driver.advance(201)
    assert driver.take(1) == b"\x00"
    assert 1 in driver.closed


def test_the_handshake_timeout_is_a_bare_close() -> None:
    driver = DriverV3()
    driver.dispatcher.open(1, Peer("tcp", "127.0.0.1:9", is_version_3=True), ENTROPY, driver.now_ns)
    driver.turn()
    driver.take(1)
    driver.advance(4_999)
    assert 1 not in driver.closed
    driver.advance(1)
    assert 1 in driver.closed
    assert driver.take(1) == b""


def test_silence_closes_nobody() -> None:
    driver = DriverV3(keepalive_s=1)
    driver.open_v3(1)
    driver.advance(3_600_000)
    assert driver.closed == {}
