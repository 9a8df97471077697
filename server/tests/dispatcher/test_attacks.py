"""Tests that a hostile client can't stall the server while staying within the limits.

Work is measured in function calls per event loop iteration, so the results don't depend on the
machine or its load.
"""

import sys
from collections.abc import Callable, Iterator
from struct import pack
from typing import Any

import pytest
from ticketing_server.protocol import constants_gen as c
from ticketing_server.protocol.limits import Limits

from tests.dispatcher.dispatcher_driver import FOREVER, MS, Driver

pytestmark = pytest.mark.usefixtures("each_table")

CALLS_MAX = 40_000
"""The maximum number of function calls allowed per event loop iteration.

This many calls take about 7 ms on one core.
"""
MANY = 6_000
"""The number of requests in each attack.

Processing them all at once would exceed `CALLS_MAX` several times over.
"""


class Attack:
    """Feeds an attacker's data to the dispatcher.

    Records the highest number of function calls made in any one event loop iteration.
    """

    def __init__(self, limits: Limits | None = None) -> None:
        self.driver = Driver(limits)
        self.peered = self.driver.connect()
        self.most = 0
        self.next_id = 0

    def count(self, called: Callable[..., Any], *arguments: Any) -> None:
        calls = 0

        def see(_frame: object, event: str, _argument: object) -> None:
            nonlocal calls
            calls += event in ("call", "c_call")

        sys.setprofile(see)
        try:
            called(*arguments)
        finally:
            sys.setprofile(None)
        self.most = max(self.most, calls)

    def turn(self, data: bytes = b"") -> None:
        """Run the dispatcher once and count its function calls.

        Calls made by the test's own codec aren't counted.
        """
        dispatcher, now = self.driver.dispatcher, self.driver.now
        outputs: list[Any] = []

        def work() -> None:
            if data:
                dispatcher.feed(self.peered.number, data, now)
            outputs.append(dispatcher.end_turn(now))

        self.count(work)
        self.driver.deadline = outputs[0][1]

    def send(self, data: bytes) -> None:
        at = 0
        while at < len(data):
            room = self.driver.dispatcher.part_bytes(self.peered.number)
            self.turn(data[at : at + room])
            at += room
        self.settle()

    def settle(self) -> int:
        """Run the dispatcher until it has no backlog, and return the number of iterations."""
        turns = 0
        while self.driver.deadline is not None and self.driver.deadline <= self.driver.now:
            self.turn()
            turns += 1
        return turns

    def acquire(
        self, *keys: bytes, request_id: int = 0, wait_ms: int = FOREVER, lease_ms: int = 600_000
    ) -> bytes:
        self.next_id += 1
        head = pack(">QII", request_id or self.next_id, wait_ms, lease_ms)
        if len(keys) == 1:
            return pack(">BH", c.OP_ACQUIRE, len(head + keys[0])) + head + keys[0]
        tail = bytes((len(keys),)) + b"".join(bytes((len(key),)) + key for key in keys)
        return pack(">BH", c.OP_ACQUIRE_SET, len(head + tail)) + head + tail

    def release(self, key: bytes) -> bytes:
        token = self.driver.dispatcher.table.tokens([key])[key]
        return pack(">BH8sQ", c.OP_RELEASE, 16 + len(key), bytes(8), token) + key


def names(count: int, prefix: bytes = b"") -> Iterator[bytes]:
    return (b"%s%06d" % (prefix, number) for number in range(count))


def flood(attack: Attack) -> None:
    """The attacker pipelines requests for one key as fast as possible."""
    attack.send(b"".join(attack.acquire(b"k") for _ in range(MANY)))


def one_request_id(attack: Attack) -> None:
    """The attacker reuses one request id to wait for many different keys."""
    attack.send(attack.acquire(b"k"))
    attack.send(b"".join(attack.acquire(b"k", key, request_id=7) for key in names(MANY, b"l")))


def leave_with_many_sets(attack: Attack) -> None:
    """The attacker disconnects while many of its multi-key requests are queued."""
    attack.send(attack.acquire(b"k"))
    attack.send(b"".join(attack.acquire(b"k", key) for key in names(MANY, b"l")))
    attack.driver.dispatcher.close(attack.peered.number)
    attack.turn()
    assert attack.settle() > 1
    assert attack.driver.dispatcher.table.counts().detached == MANY


def leases_end_together(attack: Attack) -> None:
    """The attacker makes all its leases expire at the same time."""
    attack.send(b"".join(attack.acquire(key, lease_ms=5_000) for key in names(MANY)))
    attack.driver.now += 5_000 * MS
    attack.turn()
    assert attack.settle() > 1
    assert attack.driver.dispatcher.table.counts().tickets == 0


def waits_end_together(attack: Attack) -> None:
    """The attacker makes all its queued requests time out at the same time."""
    attack.send(attack.acquire(b"k"))
    attack.send(b"".join(attack.acquire(b"k", wait_ms=5_000) for _ in range(MANY)))
    attack.driver.now += 5_000 * MS
    attack.turn()
    assert attack.settle() > 1
    assert attack.driver.dispatcher.table.counts().attached == 0


def cancels_of_many_sets(attack: Attack) -> None:
    """The attacker sends expensive cancel requests.

    Each request removes 16 waiters, and each of those waiters is queued for 16 keys.
    """
    attack.send(attack.acquire(b"k"))
    for number in range(1_000, 1_100):
        sets = (sorted((b"k", *names(15, b"%02d" % place))) for place in range(16))
        attack.send(b"".join(attack.acquire(*keys, request_id=number) for keys in sets))
    cancels = (pack(">BHQQ", c.OP_CANCEL, 17, 1, number) + b"k" for number in range(1_000, 1_100))
    attack.send(b"".join(cancels))
    assert attack.driver.dispatcher.table.counts().attached == 0


def releases_that_grant_sets(attack: Attack) -> None:
    """The attacker releases tickets that each hold 16 keys.

    Each freed key unblocks another request for 16 keys, which makes this the most expensive attack.
    """
    held = [tuple(names(16, b"%04d" % number)) for number in range(100)]
    attack.send(b"".join(attack.acquire(*keys) for keys in held))
    for keys in held:
        others = (sorted((key, *names(15, b"x" + key))) for key in keys)
        attack.send(b"".join(attack.acquire(*other) for other in others))
    attack.send(b"".join(attack.release(keys[0]) for keys in held))
    assert attack.driver.dispatcher.table.counts().tickets == 1_600


def restart_grace_ends(attack: Attack) -> None:
    """The attacker requests many keys during the grace period after a server restart."""
    attack.send(b"".join(attack.acquire(key) for key in names(MANY)))
    attack.driver.now += 5_000 * MS
    attack.turn()
    assert attack.settle() > 1
    assert attack.driver.dispatcher.table.counts().tickets == MANY


def waits_while_metrics_are_read(attack: Attack) -> None:
    """The attacker keeps many waiters queued while the metrics are read."""
    attack.send(attack.acquire(b"k"))
    attack.send(b"".join(attack.acquire(b"k") for _ in range(MANY)))
    attack.most = 0
    attack.count(attack.driver.dispatcher.counters)
    assert attack.driver.dispatcher.counters().longest_queue == MANY
    assert attack.most < 1_000


ATTACKS = (
    flood,
    one_request_id,
    leave_with_many_sets,
    leases_end_together,
    waits_end_together,
    cancels_of_many_sets,
    releases_that_grant_sets,
    restart_grace_ends,
    waits_while_metrics_are_read,
)


@pytest.mark.parametrize("strike", ATTACKS, ids=lambda strike: strike.__name__)
def test_no_turn_gets_long(strike: Callable[[Attack], None]) -> None:
    grace_ms = 5_000 if strike is restart_grace_ends else 0
    attack = Attack(Limits(restart_grace_ms=grace_ms))
    strike(attack)
    assert attack.most <= CALLS_MAX


def lines_executed(action: Callable[[], None]) -> int:
    """Run `action`, and return the number of lines of Python that it executed."""
    lines = 0

    def trace(_frame: object, event: str, _argument: object) -> Any:
        nonlocal lines
        lines += event == "line"
        return trace

    previous = sys.gettrace()
    sys.settrace(trace)
    try:
        action()
    finally:
        sys.settrace(previous)
    return lines


def test_reusing_a_request_id_does_not_make_acquires_slower() -> None:
    """An acquire costs about the same whether its request id was used 100 or 1,000 times before.

    This test counts lines instead of function calls, because a linear search through the waiters
    doesn't have to call any function.
    """

    def cost_after(uses: int) -> int:
        attack = Attack()
        attack.send(attack.acquire(b"k"))
        *earlier, last = (attack.acquire(b"k", key, request_id=7) for key in names(uses + 1, b"l"))
        attack.send(b"".join(earlier))
        return lines_executed(lambda: attack.send(last))

    assert cost_after(1_000) < 2 * cost_after(100)
