"""Tests what happens to a waiter when its client disconnects.

The waiter keeps its place in the queue for a while, but waiters with connected clients can overtake
it.
"""

import time

import pytest

from ticketing_conformance.server_suite.fixture_types import Connect
from ticketing_conformance.server_suite.marks import requirement
from ticketing_conformance.server_suite.raw import WAIT_FOREVER, RawClient
from ticketing_conformance.server_suite.reconnecting import again, cut
from ticketing_conformance.server_suite.servers import StartedServer
from ticketing_conformance.time_scale import WHOLE_SCALE

CUTS = ["close", "shutdown", "reset"]


@requirement("REQ-DETACH-PLACE", "REQ-DETACH-ATTACH")
@pytest.mark.parametrize("how", CUTS)
def test_a_waiter_cut_and_made_again_keeps_its_place(
    connect: Connect, key: bytes, how: str
) -> None:
    """A waiter keeps its place if its client reconnects and resends the acquire."""
    holder, first, later = connect(), connect(), connect()
    token = holder.hold(key)
    waiting = first.acquire(key, wait_ms=WAIT_FOREVER)
    first.settle()
    behind = later.acquire(key, wait_ms=WAIT_FOREVER)
    later.settle()
    cut(first, how)
    second = again(connect, first)
    second.acquire(key, wait_ms=WAIT_FOREVER, request_id=waiting)
    second.expect_quiet()
    holder.expect("released", holder.release(key, token))
    token = second.expect("granted", waiting)["token"]
    later.expect_quiet()
    second.expect("released", second.release(key, token))
    later.expect("granted", behind)


@requirement("REQ-GRANT-LIVE", "REQ-DETACH-PASSED")
@pytest.mark.parametrize("how", CUTS)
def test_no_grant_goes_to_a_ghost(connect: Connect, key: bytes, how: str) -> None:
    """The server skips a disconnected waiter and grants the key to the next one."""
    holder, ghost, later = connect(), connect(), connect()
    token = holder.hold(key)
    ghost.acquire(key, wait_ms=WAIT_FOREVER)
    ghost.settle()
    behind = later.acquire(key, wait_ms=WAIT_FOREVER)
    later.settle()
    cut(ghost, how)
    await_that_it_is_gone(connect, ghost)
    holder.expect("released", holder.release(key, token))
    later.expect("granted", behind)


@requirement("REQ-DETACH-PASSED")
def test_a_detached_waiter_keeps_no_key_from_others(connect: Connect, key: bytes) -> None:
    """A free key can be acquired immediately if all of its waiters have disconnected."""
    holder, ghost = connect(), connect()
    token = holder.hold(key)
    ghost.acquire(key, wait_ms=WAIT_FOREVER)
    ghost.settle()
    cut(ghost, "shutdown")
    holder.expect("released", holder.release(key, token))
    assert holder.is_free(key)


@requirement("REQ-DETACH-ALONE")
def test_a_waiter_alone_that_was_passed_over_and_comes_back_is_granted(
    connect: Connect, key: bytes
) -> None:
    """If the key was freed while its only waiter was disconnected, a resend is granted."""
    holder, first = connect(), connect()
    token = holder.hold(key)
    waiting = first.acquire(key, wait_ms=WAIT_FOREVER)
    first.settle()
    cut(first, "shutdown")
    holder.expect("released", holder.release(key, token))
    second = again(connect, first)
    second.acquire(key, wait_ms=WAIT_FOREVER, request_id=waiting)
    assert second.expect("granted", waiting)["token"] > token


@requirement("REQ-DETACH-PLACE", "REQ-DETACH-PASSED")
def test_passed_over_it_comes_back_before_those_that_still_wait(
    connect: Connect, key: bytes
) -> None:
    """A waiter that was skipped while disconnected returns ahead of later waiters."""
    holder, first, second, third = connect(), connect(), connect(), connect()
    token = holder.hold(key)
    first_id = first.acquire(key, wait_ms=WAIT_FOREVER)
    first.settle()
    second_id = second.acquire(key, wait_ms=WAIT_FOREVER)
    second.settle()
    third_id = third.acquire(key, wait_ms=WAIT_FOREVER)
    third.settle()
    cut(first, "shutdown")
    holder.expect("released", holder.release(key, token))
    token = second.expect("granted", second_id)["token"]
    back = again(connect, first)
    back.acquire(key, wait_ms=WAIT_FOREVER, request_id=first_id)
    back.settle()
    second.expect("released", second.release(key, token))
    token = back.expect("granted", first_id)["token"]
    third.expect_quiet()
    back.expect("released", back.release(key, token))
    third.expect("granted", third_id)


@requirement("REQ-DETACH-PASSED", "REQ-DETACH-ATTACH")
def test_a_detached_set_lets_those_behind_it_go_on(connect: Connect, keys: list[bytes]) -> None:
    """A waiting set stops blocking its free keys when its client disconnects."""
    holder, first, later = connect(), connect(), connect()
    token = holder.hold(keys[0])
    waiting = first.acquire(keys[0], keys[1], wait_ms=WAIT_FOREVER)
    first.settle()
    behind = later.acquire(keys[1], wait_ms=WAIT_FOREVER)
    later.expect_quiet()
    cut(first, "shutdown")
    later_token = later.expect("granted", behind)["token"]
    holder.expect("released", holder.release(keys[0], token))
    second = again(connect, first)
    second.acquire(keys[0], keys[1], wait_ms=WAIT_FOREVER, request_id=waiting)
    second.expect_quiet()
    later.expect("released", later.release(keys[1], later_token))
    second.expect("granted", waiting)


@requirement("REQ-ACQUIRE-RETRY", "REQ-DETACH-ALONE")
def test_a_detached_waiter_sent_again_as_a_try(connect: Connect, key: bytes) -> None:
    """A waiter that is resent as a try after a reconnect is granted only if the key is free."""
    holder, first = connect(), connect()
    token = holder.hold(key)
    waiting = first.acquire(key, wait_ms=WAIT_FOREVER)
    first.settle()
    cut(first, "shutdown")
    second = again(connect, first)
    second.acquire(key, wait_ms=0, request_id=waiting)
    second.expect("timed_out", waiting)
    holder.expect("released", holder.release(key, token))
    third = again(connect, second)
    third.acquire(key, wait_ms=0, request_id=waiting)
    third.expect("granted", waiting)


@requirement("REQ-ACQUIRE-WAITED")
def test_waited_ms_counts_from_this_sending(connect: Connect, key: bytes) -> None:
    """After a resend, `waited_ms` counts from the resend, not from the first request."""
    holder, first = connect(), connect()
    token = holder.hold(key)
    waiting = first.acquire(key, wait_ms=WAIT_FOREVER)
    first.settle()
    time.sleep(0.5)
    cut(first, "shutdown")
    second = again(connect, first)
    sent = time.monotonic()
    second.acquire(key, wait_ms=WAIT_FOREVER, request_id=waiting)
    second.settle()
    holder.expect("released", holder.release(key, token))
    granted = second.expect("granted", waiting)
    assert granted["waited_ms"] <= (time.monotonic() - sent) * 1000


@requirement("REQ-DETACH-UNREAD")
def test_a_grant_that_was_never_read_is_answered_again(connect: Connect, key: bytes) -> None:
    """A client that missed a grant can reconnect and resend its acquire request.

    The server replies with the ticket that it originally granted.
    """
    first = connect()
    request_id = first.acquire(key)
    first.send_bytes(b"")
    cut(first, "close")
    second = again(connect, first)
    second.acquire(key, request_id=request_id)
    token = second.expect("granted", request_id)["token"]
    second.expect("released", second.release(key, token))
    assert second.is_free(key)


@requirement("REQ-DETACH-GONE")
def test_a_detached_waiter_leaves_after_the_grace(
    connect: Connect, short_timeout_server: StartedServer, key: bytes
) -> None:
    """A waiter that stays disconnected for longer than `--reattach-grace` loses its place."""
    holder, first, later = (connect(short_timeout_server) for _ in range(3))
    holder.hold(key, lease_ms=60_000)
    waiting = first.acquire(key, wait_ms=WAIT_FOREVER)
    first.settle()
    behind = later.acquire(key, wait_ms=WAIT_FOREVER)
    later.settle()
    cut(first, "shutdown")
    pinging_for(2.6 * WHOLE_SCALE, holder, later)
    # The client has lost its place in the queue, so the other waiter is now ahead of it.
    second = again(connect, first, at=short_timeout_server)
    second.acquire(key, wait_ms=WAIT_FOREVER, request_id=waiting)
    second.expect_quiet()
    holder.expect("cancelled", holder.cancel(key, 1))
    token = later.expect("granted", behind)["token"]
    second.expect_quiet()
    later.expect("released", later.release(key, token))
    second.expect("granted", waiting)


@requirement("REQ-DETACH-ATTACH", "REQ-DETACH-GONE")
def test_a_waiter_that_comes_back_within_the_grace_has_no_grace_running(
    connect: Connect, short_timeout_server: StartedServer, key: bytes
) -> None:
    """A waiter that is resent in time keeps its place after `--reattach-grace` has passed."""
    holder, first, later = (connect(short_timeout_server) for _ in range(3))
    holder.hold(key)
    waiting = first.acquire(key, wait_ms=WAIT_FOREVER)
    first.settle()
    later_id = later.acquire(key, wait_ms=WAIT_FOREVER)
    later.settle()
    cut(first, "shutdown")
    second = again(connect, first, at=short_timeout_server)
    second.acquire(key, wait_ms=WAIT_FOREVER, request_id=waiting)
    pinging_for(2.6 * WHOLE_SCALE, holder, second, later)
    holder.expect("cancelled", holder.cancel(key, 1))
    token = second.expect("granted", waiting)["token"]
    later.expect_quiet()
    second.expect("released", second.release(key, token))
    later.expect("granted", later_id)


@requirement("REQ-DETACH-WAITEND")
def test_a_wait_that_ends_while_detached_leaves_without_a_reply(
    connect: Connect, key: bytes
) -> None:
    """If a wait ends before it is resent, the waiter loses its place and gets no reply."""
    holder, first, later = connect(), connect(), connect()
    token = holder.hold(key)
    waiting = first.acquire(key, wait_ms=1_000 * WHOLE_SCALE)
    first.settle()
    later_id = later.acquire(key, wait_ms=WAIT_FOREVER)
    later.settle()
    cut(first, "shutdown")
    second = again(connect, first)
    time.sleep(1.2 * WHOLE_SCALE)
    second.expect_quiet()
    # The client has lost its place, so it now joins the end of the queue.
    second.acquire(key, wait_ms=WAIT_FOREVER, request_id=waiting)
    second.settle()
    holder.expect("released", holder.release(key, token))
    token = later.expect("granted", later_id)["token"]
    second.expect_quiet()
    later.expect("released", later.release(key, token))
    second.expect("granted", waiting)


def await_that_it_is_gone(connect: Connect, client: RawClient) -> None:
    """Wait until the server has noticed that a client has disconnected.

    To do this, reconnect as the same client. By the time the handshake completes, the server has
    detached the client's waiters from the old connection.
    """
    again(connect, client).settle()


def pinging_for(seconds: float, *clients: RawClient) -> None:
    """Send pings from these clients for a while, to keep their connections open."""
    until = time.monotonic() + seconds
    while time.monotonic() < until:
        for client in clients:
            client.ping()
        time.sleep(0.2)
