"""Gives the Rust node the interface of `ClusterNode` and `Interpreter` that `node_network` uses."""

from collections import Counter
from collections.abc import Iterator
from itertools import count
from random import Random
from types import SimpleNamespace
from typing import TYPE_CHECKING, Any

import ticketing_rust_node
from ticketing_server.cluster.replica import Replica
from ticketing_server.cluster.values import NodeSettings
from ticketing_server.dispatcher.interface import Output, Peer
from ticketing_server.raft.messages import Snapshot
from ticketing_server.raft.saves import Save
from ticketing_server.raft.timing import Timing, Windows
from ticketing_server.table.python.table import PythonTable
from ticketing_sim.disk import SimDirectory
from ticketing_sim.program import SIZES

if TYPE_CHECKING:
    from tests.cluster.node_network import Disk, Host

UNLIMITED_BYTES = 1 << 30


def store_of(disk: Disk, node_id: int) -> ticketing_rust_node.Store:
    """Return a newly opened store with the contents of `disk`."""
    directory = SimDirectory(Random(0))
    store = ticketing_rust_node.Store.open(directory, count(node_id), SIZES).store
    hard_state, snapshot, entries = disk.restored()
    if not (hard_state.term or snapshot or entries):
        return store
    store.write([Save(1, hard_state, snapshot, entries)], disk.file if snapshot else None)
    return ticketing_rust_node.Store.open(directory, count(node_id), SIZES).store


class RustNode(ticketing_rust_node.Node):
    """Stands in for `ClusterNode`."""

    serving: RustServing

    @classmethod
    def start(cls, host: Host, settings: NodeSettings, entropy: Iterator[int]) -> RustNode:
        # The node keeps every payload in memory, so it reads the store only after its start.
        store = store_of(host.disk, settings.node_id)
        rules = (Timing(), Windows(), host.network.policy)
        node = cls(settings, store, entropy, host.now, rules, UNLIMITED_BYTES)
        node.serving = RustServing(node, host)
        return node

    @property
    def table(self) -> PythonTable:
        """A copy of the lock table, loaded from the node's image."""
        return Replica.load(self.replica.dump()).table

    @property
    def comparisons(self) -> SimpleNamespace:
        return SimpleNamespace(different=Counter(self.differences))


class RustServing:
    """Stands in for `ClusterNode.serving`. Its sockets take any output at once."""

    def __init__(self, node: RustNode, host: Host) -> None:
        self._node, self._host = node, host
        self.connections: dict[int, int] = {}
        """Maps the test's number of each open connection to the node's."""
        self._reset: set[int] = set()
        """The test's numbers of the connections that can't receive output any more."""
        self.configure, self.drain = node.configure, node.drain
        self.force_release, self.check_held_keys = node.force_release, node.check_held_keys
        self.redirects = node.redirects

    @property
    def reads_clients(self) -> bool:
        return self._node.reads_clients

    @property
    def full_cause(self) -> str:
        return self._node.full_cause

    def counters(self) -> SimpleNamespace:
        counters = self._node.counters()
        return SimpleNamespace(errors=counters.errors, connections_closed=counters.closed)

    def open(self, number: int, peer: Peer, entropy: bytes, now_ns: int) -> None:
        assert not peer.is_version_3, "the Rust node has no version 3"
        self.connections[number] = self._node.open(peer.address, entropy, now_ns)

    def feed(self, number: int, data: bytes, now_ns: int) -> None:
        if number in self.connections:
            self._node.feed(self.connections[number], data, now_ns)

    def eof(self, number: int) -> None:
        if number in self.connections:
            self._node.eof(self.connections[number], self._host.now)

    def close(self, number: int) -> None:
        self._reset.add(number)
        self.eof(number)

    def part_bytes(self, number: int) -> int:
        return self._node.part_bytes(self.connections[number])

    def take_events(self) -> list[SimpleNamespace]:
        lines = self._node.take_lines()
        return [SimpleNamespace(name=line.split()[2].rstrip(":")) for line in lines]

    def take_outputs(self, now_ns: int) -> list[Output]:
        outputs = []
        for theirs, data, close in self._node.take_outputs():
            number = next(ours for ours, it in self.connections.items() if it == theirs)
            self._node.wrote(theirs, len(data), False, now_ns)
            if (data or close != "no") and number not in self._reset:
                outputs.append(Output(number, data, close))
            if close != "no":
                self._node.remove(self.connections.pop(number))
        return outputs


class RustInterpreter:
    """Stands in for `Interpreter`. The Rust node has its own, whose calls this class replays."""

    def __init__(self, host: Host, wall_ms: int) -> None:
        self._host, self._wall_ms = host, wall_ms

    def run_turn(self, node: RustNode, now_ns: int) -> tuple[list[Output], int | None]:
        has_read = self._play(node.end_turn(now_ns, self._wall_ms))
        wake_ns, calls = node.apply(now_ns)
        has_read |= self._play(calls)
        outputs = node.serving.take_outputs(now_ns)
        if has_read:
            # In ticketingd, too, a turn follows the result of a read.
            more, wake_ns = self.run_turn(node, now_ns)
            outputs += more
        return outputs, wake_ns

    def synced(self, number: int) -> None:
        self._play(self._host.node.messages_after(number))

    def snapshot_written(
        self, node: RustNode, snapshot: Snapshot, is_stored: bool, now_ns: int
    ) -> None:
        (node.snapshot_stored if is_stored else node.snapshot_not_stored)(snapshot, now_ns)

    def _play(self, calls: list[tuple[str, tuple[Any, ...]]]) -> bool:
        """Perform the node's I/O, and return whether it has read entries."""
        has_read = False
        for name, arguments in calls:
            if name == "read_entries":
                self._host.node.read_entries(*arguments, UNLIMITED_BYTES)
                has_read = True
            else:
                getattr(self._host, name)(*arguments)
        return has_read
