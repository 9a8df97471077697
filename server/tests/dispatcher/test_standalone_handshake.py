"""Tests the memory-mode dispatcher's handshake: secrets, MACs, limits and take-over."""

import random

import pytest
from ticketing_server.protocol import constants_gen as c
from ticketing_server.protocol.limits import Limits

from tests.dispatcher.dispatcher_driver import (
    FOREVER,
    MS,
    SECOND,
    Driver,
    error,
    names,
)

pytestmark = pytest.mark.usefixtures("each_table")

# Handshake


@pytest.mark.parametrize("draw", [bytes(16), b"\xff" * 16, b"\x80" + bytes(15)])
def test_wrong_mac_is_refused_after_a_delay(draw: bytes) -> None:
    """REQ-HELLO-MAC, REQ-HELLO-DELAY: a wrong MAC is rejected after 100 to 300 ms."""
    driver = Driver()
    peered = driver.open(entropy=bytes(16) + draw)
    began = driver.now
    driver.feed(peered, driver.hello(peered, secret=b"wrong") + b"\0garbage")
    driver.put(peered, b"more garbage")
    driver.run_until(began + 100 * MS - 1)
    assert not peered.frames
    driver.run_until(began + 300 * MS)
    assert error(peered) == (c.ERROR_AUTH_FAILED, "mac matches none of the server's secrets")
    assert driver.dispatcher.counters().handshake_failures == {"auth_failed": 1}


def test_without_a_secret_the_empty_one_is_good() -> None:
    """REQ-HELLO-EMPTY: a server with no secret configured accepts an empty secret."""
    driver = Driver()
    driver.dispatcher.configure(Limits(), (), driver.now)
    peered = driver.open()
    driver.feed(peered, driver.hello(peered, secret=b""))
    assert names(peered) == ["welcome"]
    other = driver.open()
    driver.feed(other, driver.hello(other, secret=b"one"))
    driver.turn(SECOND)
    assert error(other)[1] == "mac: the client uses a secret, but this server has none"


def test_an_unsupported_version_is_reported_before_the_mac_is_checked() -> None:
    """REQ-HELLO-VERSION: a wrong version is rejected as soon as the version byte arrives."""
    driver = Driver()
    for version in (0, 3, 6, 255):
        peered = driver.open()
        driver.feed(peered, b"H\0\x3e" + bytes((version,)))
        assert error(peered) == (c.ERROR_BAD_VERSION, "version must be 4 to 5")


def test_no_hello_in_time() -> None:
    """REQ-HELLO-TIMEOUT: the handshake times out after exactly 5 s.

    This holds even if part of the hello frame has arrived.
    """
    driver = Driver()
    peered = driver.open()
    began = driver.now
    driver.now += SECOND
    driver.feed(peered, driver.hello(peered)[:-1])
    driver.run_until(began + 5 * SECOND - 1)
    assert peered.close == "no"
    driver.run_until(began + 5 * SECOND)
    assert error(peered)[0] == c.ERROR_HANDSHAKE_TIMEOUT


def test_connections_over_the_limit() -> None:
    """REQ-HELLO-MANY: new clients are rejected once the connection limit is reached.

    A client that is already connected can still replace its connection.
    """
    driver = Driver(Limits(connections=2))
    first, second = driver.connect(1), driver.connect(2)
    third = driver.open()
    driver.feed(third, driver.hello(third, 3))
    assert error(third)[0] == c.ERROR_TOO_MANY_CONNECTIONS
    driver.connect(2, 2)
    assert error(second)[0] == c.ERROR_TAKEN_OVER
    driver.dispatcher.close(first.number)
    driver.connect(4)
    assert driver.dispatcher.counters().connections == {(4, "tcp", "python"): 2}


@pytest.mark.parametrize("limits", [Limits(connections=3), Limits(handshakes=3)])
def test_unauthenticated_connections_over_the_limit_are_evicted(limits: Limits) -> None:
    """REQ-HELLO-LIMIT: only unauthenticated connections are evicted to admit new ones."""
    driver = Driver(limits)
    client = driver.connect()
    strangers = [driver.open() for _ in range(50)]
    closed = [error(peered)[0] for peered in strangers if peered.close != "no"]
    assert closed == [c.ERROR_TOO_MANY_CONNECTIONS] * 47
    assert strangers[-1].close == "no"
    assert driver.dispatcher.counters().handshakes == 3
    assert driver.hold(client)
    assert driver.connect(2)


def test_a_crowd_gets_in_at_the_default_limits() -> None:
    """REQ-HELLO-LIMIT: 10,000 clients can connect at once, as happens after a failover.

    No client is disconnected, even if they all connect before any of them sends a hello frame.
    """
    driver = Driver(Limits())
    crowd = [driver.open() for _ in range(10_000)]
    for number, peered in enumerate(crowd):
        assert peered.close == "no"
        driver.put(peered, driver.hello(peered, number + 1))
    driver.turn()
    assert sum(driver.dispatcher.counters().connections.values()) == len(crowd)


def test_idle_unauthenticated_connections_keep_no_client_out() -> None:
    """REQ-HELLO-LIMIT: attackers can't lock clients out by holding connections open.

    The attackers share the clients' address, as they would behind a proxy or NAT. A hundred
    unauthenticated connections arrive during each client's handshake.
    """
    limit, clients = 1_000, 200
    drawn = random.Random(1)
    driver = Driver(Limits(connections=limit))
    for _ in range(limit):
        driver.open(entropy=drawn.randbytes(32))
    welcomed = 0
    for client in range(1, clients + 1):
        peered = driver.open(entropy=drawn.randbytes(32))
        for _ in range(100):
            driver.open(entropy=drawn.randbytes(32))
        if peered.close == "no":
            driver.feed(peered, driver.hello(peered, client))
            welcomed += names(peered) == ["welcome"]
    # During each client's handshake, the server evicts 100 randomly chosen connections. The client
    # has a 99.9 % chance of surviving each eviction, so about 90 % of clients should connect
    # successfully.
    assert welcomed > clients * 0.8


# Take-over


def test_higher_connection_number_wins_and_takes_the_place_over() -> None:
    """A client keeps its place in the queue when a newer connection replaces its old one.

    Covers REQ-TAKEOVER-HIGHER, REQ-TAKEOVER-UNREAD, REQ-TAKEOVER-DETACH and REQ-ACQUIRE-WAITS.
    """
    driver = Driver()
    holder, old, other = driver.connect(1), driver.connect(2, 1), driver.connect(3)
    token = driver.hold(holder)
    waiting = driver.acquire(old)
    driver.acquire(other)
    new = driver.open()
    driver.put(new, driver.hello(new, 2, 2))
    driver.request(new, "acquire", wait_ms=FOREVER, lease_ms=1000, key=b"k", request_id=waiting)
    driver.request(old, "cancel", acquire_id=waiting, key=b"k")
    driver.turn()
    assert error(old)[0] == c.ERROR_TAKEN_OVER
    driver.request(holder, "release", token=token, key=b"k")
    driver.turn()
    (welcome, _), (granted, fields) = new.take()
    assert (welcome, granted, fields["request_id"]) == ("welcome", "granted", waiting)
    assert not other.frames
