"""Tests that the core's timeouts discount the time in which the client couldn't run."""

import sys
from typing import Any

import pytest
from rig import A, B, Rig
from ticketing import LostReason
from ticketing._core.deadlines import NS_PER_S
from ticketing._wire import constants_gen as c


def stall(rig: Rig, seconds: float) -> None:
    """Let time pass without a turn for the client, and then fire its timer."""
    rig.jump(seconds)
    rig.core.stalled(round(seconds * NS_PER_S))
    rig.core.on_time(rig.now)
    rig.run()


def test_every_step_of_a_connection_outlasts_a_stall() -> None:
    """REQ-HOST-STALL"""
    rig = Rig().open()
    stall(rig, 60)
    rig.greet()
    stall(rig, 60)
    rig.welcome()
    assert (rig.opened.value, rig.disconnects) == (None, [])


def test_a_server_that_stays_silent_after_the_stall_is_given_up() -> None:
    """REQ-HOST-STALL REQ-CONNECT-TIMEOUT"""
    rig = Rig(endpoints=(A, B)).open()
    for _ in range(9):
        stall(rig, 2.5)
        rig.at(0.1)
    rig.at(0.099)
    assert rig.connects == [A]
    rig.at(0.001)
    assert rig.connects == [A, B]


def test_calls_outlast_a_stall_by_a_second() -> None:
    """REQ-HOST-STALL: the requests may not even have been written when the stall began."""
    rig = Rig().ready(keepalive_s=3600)
    answered, unanswered = rig.acquire("a", wait=0, lease=60), rig.ping()
    waiting = rig.acquire("b", wait=2, lease=60)
    stall(rig, 30)
    rig.output()
    rig.at(0.999)
    rig.reply("granted", request_id=answered.request.id, token=7, waited_ms=0)
    assert answered.waiter.value.token == 7
    assert not unanswered.waiter.done
    assert not waiting.waiter.done
    rig.at(0.001)
    assert (unanswered.waiter.kind, waiting.waiter.kind) == ("connection", "timeout")


def test_a_stall_long_before_the_deadline_adds_only_a_second() -> None:
    rig = Rig().ready(keepalive_s=3600)
    call = rig.ping()
    stall(rig, 5)
    rig.at(6)
    assert call.waiter.kind == "connection"


def test_close_delivers_its_releases_after_a_stall() -> None:
    """REQ-HOST-STALL"""
    rig = Rig().ready(keepalive_s=3600)
    rig.hold()
    closed = rig.close()
    stall(rig, 60)
    assert (rig.names(), closed.done) == (["release"], False)


@pytest.mark.parametrize(
    ("in_round", "failed_rounds", "seconds"),
    [(True, 0, 5), (True, 1, 5), (True, 2, 2), (False, 1, 2)],
)
def test_stalls_prolong_close_until_a_round_of_its_own_fails(
    in_round: bool, failed_rounds: int, seconds: int
) -> None:
    """REQ-SHUT-BOUND"""
    rig = Rig().ready(keepalive_s=3600)
    rig.hold()
    if in_round:
        rig.lose()
        rig.until_connecting()
    closed = rig.close()
    if not in_round:
        rig.lose()
    for _ in range(failed_rounds):
        rig.until_connecting()
        rig.lose()
    for _ in range(seconds):
        assert not closed.done
        stall(rig, 1)
    assert closed.done


def test_a_stall_costs_the_same_however_many_calls_it_prolongs() -> None:
    """REQ-HOST-COST"""

    def lines_of_a_stall(calls: int) -> int:
        rig = Rig().ready(keepalive_s=3600)
        for _ in range(calls):
            rig.ping()
        stall(rig, 30)
        lines = 0

        def count(*_: object) -> Any:
            nonlocal lines
            lines += 1
            return count

        tracer = sys.gettrace()
        sys.settrace(count)
        try:
            stall(rig, 0.5)
        finally:
            sys.settrace(tracer)
        return lines

    assert lines_of_a_stall(1000) == lines_of_a_stall(100)


def test_a_lease_expires_during_a_stall() -> None:
    """REQ-HOST-EXPIRED"""
    rig = Rig().ready(keepalive_s=3600)
    ticket = rig.hold(lease=10, auto=True)
    stall(rig, 10)
    assert ticket.lost_reason is LostReason.EXPIRED


def test_a_server_that_was_not_pinged_is_not_silent() -> None:
    """REQ-HOST-STALL"""
    rig = Rig().ready(keepalive_s=2)
    stall(rig, 7)
    assert (rig.names(), rig.disconnects) == (["ping"], [])
    rig.at(1.999)
    assert rig.disconnects == []
    rig.at(0.001)
    assert len(rig.disconnects) == 1


def test_the_answer_to_a_ping_outlasts_a_stall() -> None:
    """REQ-HOST-STALL: an event loop may run the timer before it reads the answer."""
    rig = Rig().ready(keepalive_s=2)
    rig.at(2)
    assert rig.names() == ["ping"]
    stall(rig, 7)
    rig.at(0.999)
    assert rig.disconnects == []
    rig.at(0.001)
    assert len(rig.disconnects) == 1


def test_a_scout_outlasts_a_stall() -> None:
    """REQ-HOST-STALL"""
    rig = Rig(endpoints=(A, B)).open()
    rig.greet(mode=c.MODE_CLUSTER, slot=0)
    rig.welcome(role=c.ROLE_LEADER, keepalive_s=2, leader=str(A).encode())
    rig.at(3)
    stall(rig, 2)
    assert (rig.connects, rig.disconnects) == ([A, B], [])


def test_the_first_try_after_a_thaw_succeeds_although_the_connection_is_dead() -> None:
    """REQ-HOST-STALL REQ-ALIVE-DEAD: a gateway has forgotten the connection of a frozen process."""
    rig = Rig().ready(keepalive_s=5)
    stall(rig, 60)
    call = rig.acquire(wait=0)
    assert rig.names() == ["ping", "acquire"]
    rig.at(4.999)
    assert rig.disconnects == []
    rig.at(0.001)
    assert len(rig.disconnects) == 1
    rig.ready()
    assert rig.names() == ["acquire"]
    rig.reply("granted", request_id=call.request.id, token=7, waited_ms=0)
    assert call.waiter.value.token == 7
