"""Tests that a hostile client can't stall a cluster's nodes or starve other clients.

As in test_attacks.py, work is measured in function calls. A node can't respond to its peers during
a long turn (event loop iteration), and an unresponsive leader loses its leadership.
"""

import sys
from collections.abc import Callable, Iterator
from struct import pack
from typing import Any

import pytest
from ticketing_server.cluster.effects import Interpreter
from ticketing_server.protocol import constants_gen as c
from ticketing_sim.program import Program

from tests.cluster.marks import patches_the_server
from tests.cluster.node_network import FOREVER, SECOND, Host, Network, founded

pytestmark = patches_the_server

TURN_CALLS_MAX = 20_000
"""The maximum number of function calls a node may make in one event loop iteration.

This corresponds to about 3 ms of CPU time.
"""
ANSWER_CALLS_MAX = 150_000
"""The longest that the well-behaved client may have to wait for a reply.

The wait is measured as the total number of function calls that the nodes make in the meantime.
"""
MANY = 3_000


class Calls:
    """Counts the function calls that nodes make to end their turns."""

    def __init__(self) -> None:
        self.most = 0
        """The highest number of function calls in a single turn."""
        self.all = 0
        """The total number of function calls in all turns."""

    def run_turn(self, *arguments: Any) -> Any:
        """End a node's turn and count the function calls that it makes."""
        calls = 0

        def see(_frame: object, event: str, _argument: object) -> None:
            nonlocal calls
            calls += event in ("call", "c_call")

        sys.setprofile(see)
        try:
            return _run_turn(*arguments)
        finally:
            sys.setprofile(None)
            self.most = max(self.most, calls)
            self.all += calls


class Attack:
    """A three-node cluster with one hostile client and one well-behaved client."""

    def __init__(self, node_kind: Program) -> None:
        self.network: Network = founded(node_kind)
        self.leader: Host = self.network.leader()
        self.hostile, _ = self.leader.welcome(client=666)
        self.quiet, _ = self.leader.welcome(client=1)
        self.network.settle()
        self.calls = Calls()
        self.slowest = 0
        """The well-behaved client's longest wait for a reply.

        The wait is measured as the total number of function calls that the nodes make in the
        meantime.
        """
        self.next_id = 0
        self._asked = 0

    def send(self, data: bytes) -> None:
        """Feed the attacker's data to the leader.

        Whenever the leader applies back-pressure, run the cluster so that it can catch up.
        """
        node = self.leader.node
        at = 0
        while at < len(data):
            room = node.serving.part_bytes(self.hostile.number)
            if room:
                self.leader.feed(self.hostile, data[at : at + room])
                at += room
            else:
                self.ask()
                while not node.serving.part_bytes(self.hostile.number):
                    self.step()

    def ask(self) -> None:
        """Send an acquire request from the well-behaved client, unless one is pending."""
        if not self._asked:
            self._asked = self.calls.all
            self.leader.feed(self.quiet, self.acquire(b"quiet %d" % self.next_id))

    def step(self) -> bool:
        """Run one network step, and check whether the well-behaved client got its reply."""
        moved = self.network.step()
        assert self.leader.node.serving.reads_clients, "nobody is read because of one client"
        if self.quiet.take():
            self.slowest = max(self.slowest, self.calls.all - self._asked)
            self._asked = 0
        return moved

    def settle(self) -> None:
        self.ask()
        while self.step():
            pass

    def acquire(self, *keys: bytes, wait_ms: int = FOREVER, lease_ms: int = 600_000) -> bytes:
        self.next_id += 1
        head = pack(">QII", self.next_id, wait_ms, lease_ms)
        if len(keys) == 1:
            return pack(">BH", c.OP_ACQUIRE, len(head + keys[0])) + head + keys[0]
        tail = bytes((len(keys),)) + b"".join(bytes((len(key),)) + key for key in keys)
        return pack(">BH", c.OP_ACQUIRE_SET, len(head + tail)) + head + tail

    def release(self, key: bytes) -> bytes:
        token = self.leader.node.table.tokens([key])[key]
        return pack(">BH8sQ", c.OP_RELEASE, 16 + len(key), bytes(8), token) + key

    def cancel(self, request_id: int, key: bytes) -> bytes:
        return pack(">BHQQ", c.OP_CANCEL, 16 + len(key), 1 << 32, request_id) + key


def names(count: int, prefix: bytes = b"") -> Iterator[bytes]:
    return (b"%s%06d" % (prefix, number) for number in range(count))


def flood(attack: Attack) -> None:
    """The attacker pipelines requests for one key as fast as possible."""
    attack.send(b"".join(attack.acquire(b"k") for _ in range(MANY)))


def sets_that_wait(attack: Attack) -> None:
    """The attacker queues many requests for a set of 16 keys that is already held."""
    keys = tuple(names(16))
    attack.send(attack.acquire(*keys))
    attack.send(b"".join(attack.acquire(*keys) for _ in range(MANY)))


def leave_with_many_sets(attack: Attack) -> None:
    """The attacker disconnects while many of its multi-key requests are queued."""
    attack.send(attack.acquire(b"k"))
    attack.send(b"".join(attack.acquire(b"k", key) for key in names(MANY, b"l")))
    attack.settle()
    attack.leader.node.serving.close(attack.hostile.number)
    attack.leader.turn()


def leases_end_together(attack: Attack) -> None:
    """The attacker makes all its leases expire at the same time."""
    attack.send(b"".join(attack.acquire(key, lease_ms=500) for key in names(MANY)))
    attack.settle()
    attack.network.now += SECOND // 2
    attack.leader.turn()


def releases_that_grant_sets(attack: Attack) -> None:
    """The attacker releases tickets that each hold 16 keys.

    Each freed key unblocks another request for 16 keys.
    """
    held = [tuple(names(16, b"%04d" % number)) for number in range(60)]
    attack.send(b"".join(attack.acquire(*keys) for keys in held))
    for keys in held:
        others = (sorted((key, *names(15, b"x" + key))) for key in keys)
        attack.send(b"".join(attack.acquire(*other) for other in others))
    attack.settle()
    attack.send(b"".join(attack.release(keys[0]) for keys in held))


def cancels_of_many_waiters(attack: Attack) -> None:
    """The attacker sends expensive cancel requests.

    Each request removes 16 waiters, and each of those waiters is queued for 16 keys.
    """
    attack.send(attack.acquire(b"k"))
    first = attack.next_id
    for number in range(60):
        for other in range(16):
            attack.next_id = first + number
            attack.send(attack.acquire(b"k", *names(15, b"l%03d" % (other + 16 * number))))
    attack.settle()
    attack.send(b"".join(attack.cancel(first + 1 + number, b"k") for number in range(60)))


def take_over(attack: Attack) -> None:
    """The attacker repeatedly reconnects and resends all its queued acquire requests."""
    for number in range(2, 6):
        attack.next_id = 0
        attack.send(b"".join(attack.acquire(b"k") for _ in range(MANY)))
        attack.hostile, _ = attack.leader.welcome(client=666, connection=number)


ATTACKS = (
    flood,
    sets_that_wait,
    leave_with_many_sets,
    leases_end_together,
    releases_that_grant_sets,
    cancels_of_many_waiters,
    take_over,
)
_run_turn = Interpreter.run_turn


@pytest.mark.parametrize("strike", ATTACKS, ids=lambda strike: strike.__name__)
def test_no_turn_gets_long_and_others_are_answered(
    node_kind: Program, strike: Callable[[Attack], None], monkeypatch: pytest.MonkeyPatch
) -> None:
    attack = Attack(node_kind)
    calls = attack.calls
    monkeypatch.setattr(Interpreter, "run_turn", lambda *arguments: calls.run_turn(*arguments))
    strike(attack)
    attack.settle()
    assert calls.most <= TURN_CALLS_MAX
    assert 0 < attack.slowest <= ANSWER_CALLS_MAX
