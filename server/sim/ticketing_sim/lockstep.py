"""Repeats every call to the Python Raft core on the Rust core, and compares the two.

The Rust core gets the random numbers that the Python core has drawn in the same call, and must use
all of them. Only Python's results are passed on, so a seed plays as it does without lockstep.
"""

from collections import deque
from collections.abc import Callable, Iterator
from operator import attrgetter
from typing import TYPE_CHECKING, Any
from unittest.mock import patch

import ticketing_rust_node
from ticketing_rust_node import PEER_STATE, RAFT_STATE
from ticketing_server.cluster import node
from ticketing_server.cluster.values import NodeSettings
from ticketing_server.raft.core import Raft
from ticketing_server.raft.state import Restored
from ticketing_server.raft.timing import Timing, Windows
from ticketing_server.storage.store import Opened

from ticketing_sim.difference import Difference
from ticketing_sim.python_node import PythonNode

if TYPE_CHECKING:
    from ticketing_sim.cluster_host import ClusterHost

_raft_state = attrgetter(*RAFT_STATE)
_peer_state = attrgetter(*PEER_STATE)


class _Draws:
    """The random numbers that Python has drawn, and Rust has yet to draw."""

    def __init__(self) -> None:
        self.numbers: deque[int] = deque()
        self.is_overdrawn = False

    def for_python(self, entropy: Iterator[int]) -> Iterator[int]:
        for number in entropy:
            self.numbers.append(number)
            yield number

    def for_rust(self) -> Iterator[int]:
        while True:
            self.is_overdrawn |= not self.numbers
            yield self.numbers.popleft() if self.numbers else 0


def _repeated(name: str, *, is_query: bool = False) -> Any:
    """Return a method that makes a call on both cores. A query changes no state to compare."""
    in_rust = getattr(ticketing_rust_node.Raft, name)

    def method(self: LockstepRaft, *arguments: object, **named: object) -> object:
        in_python: Callable[..., object] = getattr(Raft, name)
        if self._is_in_call:
            return in_python(self, *arguments, **named)
        self._twin.set_leaving(self.is_leaving)
        self._is_in_call = True
        try:
            result = in_python(self, *arguments, **named)
        except Exception as error:
            try:
                other = in_rust(self._twin, *arguments, **named)
            except ticketing_rust_node.Panic:
                raise error from None
            raise self._difference(name, arguments, "the result", error, other) from error
        finally:
            self._is_in_call = False
        try:
            other = in_rust(self._twin, *arguments, **named)
        except ticketing_rust_node.Panic as panic:
            other = panic
        if result != other:
            raise self._difference(name, arguments, "the result", result, other)
        if not is_query:
            self._compare(name, arguments)
        return result

    return method


class LockstepRaft(Raft):
    """A Raft core that raises `Difference` as soon as the Rust core would act differently."""

    def __init__(
        self,
        node_id: int,
        restored: Restored,
        entropy: Iterator[int],
        now_ns: int,
        timing: Timing | None = None,
        windows: Windows | None = None,
    ) -> None:
        self._draws = _Draws()
        self._is_in_call = False
        """Whether a call comes from the core itself, in which case Rust makes it too."""
        super().__init__(
            node_id, restored, self._draws.for_python(entropy), now_ns, timing, windows
        )
        self._twin = ticketing_rust_node.Raft(
            node_id, restored, self._draws.for_rust(), now_ns, self.timing, self.windows
        )
        self._compare("start", ())

    step = _repeated("step")
    tick = _repeated("tick")
    synced = _repeated("synced")
    unreachable = _repeated("unreachable")
    receiving = _repeated("receiving")
    measured = _repeated("measured")
    reconnected = _repeated("reconnected")
    disk_full = _repeated("disk_full")
    found = _repeated("found")
    found_with = _repeated("found_with")
    take = _repeated("take")
    compact = _repeated("compact")
    propose = _repeated("propose")
    transfer = _repeated("transfer")
    give_way = _repeated("give_way")
    join = _repeated("join")
    leave = _repeated("leave")
    cluster_time = _repeated("cluster_time", is_query=True)
    named_leader = _repeated("named_leader", is_query=True)

    def _compare(self, name: str, arguments: tuple[object, ...]) -> None:
        peers = [(node_id, _peer_state(peer)) for node_id, peer in self.peers.items()]
        ours, theirs = (_raft_state(self), peers, self.wake_ns()), self._twin.state()
        if ours != theirs:
            raise self._difference(name, arguments, "the state", _named(*ours), _named(*theirs))
        if self._draws.numbers or self._draws.is_overdrawn:
            count = "fewer" if self._draws.numbers else "more"
            raise Difference(f"{self._call(name, arguments)}: Rust draws {count} random numbers")

    def _call(self, name: str, arguments: tuple[object, ...]) -> str:
        return f"node {self.node_id:x}, {name}{repr(arguments)[:200]}"

    def _difference(
        self, name: str, arguments: tuple[object, ...], what: str, python: object, rust: object
    ) -> Difference:
        return Difference.between(f"{self._call(name, arguments)}: {what}", python, rust)


def _named(
    own: tuple[object, ...], peers: list[tuple[int, tuple[object, ...]]], wake_ns: int | None
) -> dict[str, object]:
    return {
        **dict(zip(RAFT_STATE, own, strict=True)),
        "peers": [(peer, dict(zip(PEER_STATE, state, strict=True))) for peer, state in peers],
        "wake_ns": wake_ns,
    }


def start_node(host: ClusterHost, settings: NodeSettings, opened: Opened) -> PythonNode:
    """Start a Python node whose core runs in lockstep. See `Program.start_node`."""
    host.world.count("start in lockstep")
    with patch.object(node, "Raft", LockstepRaft):
        return PythonNode(host, settings, opened)
