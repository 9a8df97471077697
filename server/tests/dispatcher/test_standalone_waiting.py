"""Tests deadlines and detached waiters in the memory-mode dispatcher, with a manual clock."""

import pytest
from ticketing_server.protocol import constants_gen as c
from ticketing_server.protocol.limits import Limits

from tests.dispatcher.dispatcher_driver import (
    FOREVER,
    MS,
    SECOND,
    Driver,
    names,
    only,
)

pytestmark = pytest.mark.usefixtures("each_table")

# Time


def test_lease_is_over_at_its_deadline() -> None:
    """A lease expires exactly at its deadline.

    REQ-LEASE-OVER, REQ-TIME-NEVEREARLY, REQ-TIME-EXACT, REQ-GRANT-LEASESTART.
    """
    for lease_ms in (1, 67, 68, 1000, 86_400_000):
        driver = Driver(Limits(keepalive_s=3600))
        holder, waiter = driver.connect(1), driver.connect(2)
        driver.now += 12_345_678
        token = driver.hold(holder, lease_ms=lease_ms)
        due = driver.now + lease_ms * MS
        driver.acquire(waiter, lease_ms=5)
        driver.dispatcher.pause(waiter.number, driver.now)
        driver.dispatcher.resume(waiter.number, driver.now)
        while driver.deadline is not None and driver.deadline < due:
            driver.now = max(driver.now, driver.deadline)
            for peered in (holder, waiter):
                driver.put(peered, b"P\0\x08" + bytes(8))
            driver.turn()
        driver.now = due - 1
        driver.turn()
        assert {name for name, _ in waiter.take() + holder.take()} <= {"ping"}
        assert driver.deadline == due
        driver.turn(1)
        assert only(holder) == ("dropped", {"token": token, "reason": c.DROP_LEASE_OVER})
        name, fields = only(waiter)
        assert (name, fields["waited_ms"], fields["token"]) == ("granted", lease_ms, token + 1)
        assert driver.deadline == due + 5 * MS


def test_wait_is_over_at_its_deadline() -> None:
    """REQ-ACQUIRE-WAITEND: a waiter times out exactly at its deadline."""
    driver = Driver()
    holder, waiter = driver.connect(1), driver.connect(2)
    driver.hold(holder)
    number = driver.acquire(waiter, wait_ms=70)
    due = driver.now + 70 * MS
    driver.run_until(due - 1)
    assert not waiter.frames
    driver.run_until(due)
    assert only(waiter) == ("timed_out", {"request_id": number})


def test_deadlines_are_handled_before_the_requests_of_the_same_turn() -> None:
    """The dispatcher handles expired leases first, then wait timeouts, and then new requests.

    Covers REQ-TIME-DUE and REQ-TIME-ORDER.
    """
    driver = Driver()
    holder, waiter, late = driver.connect(1), driver.connect(2), driver.connect(3)
    token = driver.hold(holder, lease_ms=50)
    first = driver.acquire(waiter, wait_ms=50)
    driver.now += 50 * MS
    driver.request(holder, "release", token=token, key=b"k")
    second = driver.request(late, "acquire", wait_ms=0, lease_ms=9, key=b"k")
    driver.turn()
    assert names(holder) == ["dropped", "not_held"]
    name, fields = only(waiter)
    assert (name, fields["request_id"], fields["waited_ms"]) == ("granted", first, 50)
    assert only(late) == ("timed_out", {"request_id": second})


def test_grant_and_time_out_exclude_each_other() -> None:
    """REQ-GRANT-ONCE: a waiter either gets the key or times out, but never both."""
    for wait_ms, expected in ((49, "timed_out"), (50, "granted"), (51, "granted")):
        driver = Driver()
        holder, waiter = driver.connect(1), driver.connect(2)
        driver.hold(holder, lease_ms=50)
        driver.acquire(waiter, wait_ms=wait_ms, lease_ms=10_000)
        driver.turn(60 * MS)
        assert names(waiter) == [expected]
        assert driver.dispatcher.table.counts().tickets == (expected == "granted")
        assert not list(driver.dispatcher.table.scan_waiters(1))


def test_waited_and_left_are_rounded_down() -> None:
    """REQ-TIME-ROUND, REQ-EXTEND-LEFT: time waited and time remaining are rounded down."""
    driver = Driver()
    holder, waiter = driver.connect(1), driver.connect(2)
    token = driver.hold(holder)
    driver.acquire(waiter)
    driver.now += 1_999_999
    driver.request(holder, "extend", token=token, lease_ms=1, key=b"k")
    driver.request(holder, "release", token=token, key=b"k")
    driver.turn()
    extended, released = holder.take()
    assert extended[1]["lease_ms"] == 29_998
    assert released[0] == "released"
    assert only(waiter)[1]["waited_ms"] == 1


# Detached waiters


def test_detached_waiter_leaves_after_its_grace_or_wait() -> None:
    """A detached waiter is removed when its grace period ends or its wait times out.

    REQ-DETACH-GONE, REQ-DETACH-WAITEND.
    """
    driver = Driver(Limits(reattach_grace_ms=100))
    holder, first, second = (driver.connect(client) for client in (1, 2, 3))
    driver.hold(holder)
    driver.acquire(first)
    driver.acquire(second, wait_ms=60)
    driver.dispatcher.close(first.number)
    driver.dispatcher.close(second.number)
    driver.turn()
    began = driver.now
    driver.run_until(began + 60 * MS - 1)
    assert driver.dispatcher.table.counts().detached == 2
    driver.run_until(began + 60 * MS)
    assert driver.dispatcher.table.counts().detached == 1
    driver.run_until(began + 100 * MS)
    assert driver.dispatcher.table.counts().detached == 0
    assert driver.dispatcher.counters().tickets == 1


def test_grant_that_was_never_read_is_answered_again() -> None:
    """A client that missed its grant gets it again by resending the acquire request.

    REQ-DETACH-UNREAD, REQ-ACQUIRE-HELD, REQ-ACQUIRE-KEEPLEASE, REQ-DETACH-TICKETS.
    """
    driver = Driver()
    client = driver.connect(1, 1)
    number = driver.acquire(client, lease_ms=10_000)
    token = only(client)[1]["token"]
    driver.dispatcher.close(client.number)
    driver.turn(SECOND)
    back = driver.connect(1, 2)
    driver.acquire(back, lease_ms=1, request_id=number)
    assert only(back)[1] == {"request_id": number, "token": token, "waited_ms": 0}
    (ticket,), _ = driver.dispatcher.overview(5)
    assert ticket.left_ns == 9 * SECOND  # type: ignore[union-attr]
    driver.acquire(back, lease_ms=60_000, request_id=number)
    (ticket,), _ = driver.dispatcher.overview(5)
    assert ticket.left_ns == 60 * SECOND  # type: ignore[union-attr]


def test_end_of_input_answers_what_was_read_and_detaches() -> None:
    driver = Driver()
    holder, client, other = driver.connect(1), driver.connect(2), driver.connect(3)
    token = driver.hold(holder)
    driver.request(client, "acquire", wait_ms=FOREVER, lease_ms=9, key=b"k")
    driver.request(client, "acquire", wait_ms=0, lease_ms=9, key=b"free")
    driver.dispatcher.eof(client.number)
    driver.request(holder, "release", token=token, key=b"k")
    driver.turn()
    assert (names(client), client.close) == (["granted"], "linger")
    assert driver.acquire(other)
    assert names(other) == ["granted"]
