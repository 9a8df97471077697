"""Tests that a backlog costs each call the same, and causes few warnings."""

import sys

import pytest
from rig import Rig


def calls_per_waiter(count: int, **sharing: object) -> float:
    """Count the function calls while `count` callers wait long, and the client then closes."""
    rig = Rig().ready(keepalive_s=3600)
    for token in range(1, count + 1):
        rig.hold(token=token, lease=100, limit=count)
    calls = 0

    def counted(*_: object) -> None:
        nonlocal calls
        calls += 1

    waiters = [rig.acquire(**sharing) for _ in range(count)]
    rig.output()
    sys.setprofile(counted)
    try:
        rig.at(11)
        rig.close()
        rig.output()
        for number in range(count):
            rig.reply("released", request_id=waiters[-1].request.id + 1 + number)
    finally:
        sys.setprofile(None)
    return calls / count


@pytest.mark.parametrize("sharing", [{}, {"limit": 2}, {"shared": True}])
def test_the_work_for_a_waiter_does_not_grow_with_the_backlog(sharing: dict[str, object]) -> None:
    """REQ-HOST-COST"""
    assert calls_per_waiter(800, **sharing) < 1.5 * calls_per_waiter(100, **sharing)


def test_a_key_is_logged_again_once_its_long_waits_have_ended() -> None:
    """REQ-EVENT-LONGWAIT"""
    rig = Rig().ready(keepalive_s=3600)
    for warnings in (1, 2):
        calls = [rig.acquire(), rig.acquire()]
        rig.at(11)
        calls[0].abandon()
        calls[0] = rig.acquire()
        rig.at(11)
        assert len(rig.warnings()) == warnings
        for call in calls:
            call.abandon()
