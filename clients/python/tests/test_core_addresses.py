"""Tests how the core finds the leader behind one host name or one load balancer."""

from rig import LEADER, MS, A, B, Rig
from ticketing._core.urls import Endpoint
from ticketing._wire import constants_gen as c

NAME = Endpoint("locks.example", 5225)
ADDRESSES = ["10.0.0.1", "10.0.0.2", "10.0.0.3"]


def follow(rig: Rig, leader: Endpoint) -> None:
    """Answer the current attempt as a follower of `leader`."""
    rig.greet()
    rig.welcome(role=c.ROLE_FOLLOWER, leader=str(leader).encode())


def test_an_address_that_never_greets_is_left_for_the_next() -> None:
    """REQ-CONNECT-ADDRESSES REQ-CONNECT-TIMEOUT: each address gets 1 s, and the last gets 3 s."""
    rig = Rig(endpoints=(NAME,)).open()
    rig.resolve(ADDRESSES)
    rig.at(1.999)
    assert rig.addresses == ADDRESSES[:2]
    rig.at(3)
    assert (rig.addresses, rig.opened.done) == (ADDRESSES, False)
    rig.at(0.001)
    assert all(f"({address}): no greeting" in str(rig.opened.error) for address in ADDRESSES)


def test_the_address_that_was_lost_comes_last() -> None:
    """REQ-CONNECT-ADDRESSES REQ-URL-RESOLVE: a frozen node doesn't delay the reconnect."""
    rig = Rig(endpoints=(NAME,)).open()
    rig.resolve(ADDRESSES)
    rig.ready()
    rig.lose()
    rig.resolve(ADDRESSES)
    rig.lose()
    rig.lose()
    assert rig.addresses[1:] == ["10.0.0.2", "10.0.0.3", "10.0.0.1"]


def test_a_slow_resolver_does_not_use_up_the_connect_timeout() -> None:
    """REQ-URL-RESOLVE: resolving has 10 s of its own."""
    rig = Rig(endpoints=(NAME, A)).open()
    rig.resolve(ADDRESSES[:1], seconds=9.9)
    rig.at(0.9)
    assert rig.ready().opened.value is None
    rig = Rig(endpoints=(NAME,)).open()
    rig.resolve(ADDRESSES, seconds=10)
    assert "not resolved within 10000 ms" in str(rig.opened.error)
    assert rig.addresses == []


def test_reaching_a_follower_allows_thirty_extra_rounds_in_a_row() -> None:
    """REQ-CONNECT-EXTRA: they are 50 ms apart, and only the last one counts as a failure."""
    rig = Rig().ready()
    rig.lose()
    for _ in range(2):
        rig.until_connecting()
        began = rig.now
        rig.logs.clear()
        for _ in range(30):
            follow(rig, A)
            rig.until_connecting()
        assert (rig.now - began, rig.logs) == (30 * 50 * MS, [])
        follow(rig, A)
        assert "no server could be reached" in rig.logs[0][1]


def test_extra_rounds_skip_a_leader_that_timed_out() -> None:
    """REQ-CONNECT-SILENT REQ-CONNECT-ADVERTISE: the error still names that leader."""
    rig = Rig().open()
    follow(rig, LEADER)
    rig.at(3)
    for _ in range(30):
        rig.until_connecting()
        follow(rig, LEADER)
    assert rig.connects == [A, LEADER, *[A] * 30]
    assert "--advertise" in str(rig.opened.error)


def test_a_listed_leader_that_timed_out_is_tried_in_the_next_round() -> None:
    """REQ-CONNECT-LISTED: extra rounds would only ask its followers."""
    rig = Rig(endpoints=(A, B), connect_for_ms=60_000).open()
    follow(rig, B)
    rig.at(1)
    rig.until_connecting()
    assert rig.connects == [A, B, B]


def test_a_load_balancer_with_a_silent_address_earns_extra_rounds() -> None:
    """REQ-CONNECT-LISTED: the leader that its followers name is the load balancer itself."""
    rig = Rig(endpoints=(NAME,)).open()
    rig.resolve(ADDRESSES[:2])
    rig.at(1)
    follow(rig, NAME)
    rig.until_connecting()
    rig.resolve(ADDRESSES[:2])
    assert (rig.addresses, rig.opened.done) == (["10.0.0.1", "10.0.0.2", "10.0.0.2"], False)


def test_extra_rounds_skip_the_silent_address_of_a_leader_with_a_name() -> None:
    """REQ-CONNECT-SILENT: the name is resolved again, but its address is not dialled."""
    rig = Rig().open()
    follow(rig, NAME)
    rig.resolve(["10.0.0.9"])
    rig.at(3)
    rig.until_connecting()
    rig.resolve(["10.0.0.9"])
    assert (rig.addresses, rig.connects[-1]) == (["10.0.0.9"], A)
