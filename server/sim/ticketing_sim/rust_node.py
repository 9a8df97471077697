"""Runs the Rust node on a simulated host, the way ticketingd's driver runs it on a real one."""

from collections.abc import Callable, Iterable, Iterator
from functools import partial
from typing import TYPE_CHECKING, Any, cast

import ticketing_rust_node
from ticketing_server.cluster.values import NodeSettings
from ticketing_server.dispatcher.interface import ENTROPY_BYTES, Output
from ticketing_server.driver.disk.snapshotting import make_from
from ticketing_server.raft.saves import Save
from ticketing_server.storage.directory import Directory
from ticketing_server.storage.store import Opened, Sizes

from ticketing_sim.difference import Difference
from ticketing_sim.host import ServerEnd
from ticketing_sim.program import TIMING, WINDOWS, Program
from ticketing_sim.schedule import MS
from ticketing_sim.streams import Stream
from ticketing_sim.twin_store import compare_openings

if TYPE_CHECKING:
    from ticketing_sim.cluster_host import ClusterHost

_CACHED_BYTES = (0, 0, 300, 3_000)
"""The log keeps so few payloads that followers often need some from the leader's disk."""
_PIECE_BYTES = (500, 1 << 18)
_READ_NS = 2 * MS
_SOCKET_LIMITS = 4
"""A socket takes this many times `Limits.unsent_bytes` before a write blocks."""


class RustNode(ticketing_rust_node.Node):
    """Implements `node_view.Node`, which describes the methods."""

    host: ClusterHost
    _store: ticketing_rust_node.Store

    @classmethod
    def start(cls, host: ClusterHost, settings: NodeSettings, opened: Opened) -> RustNode:
        """See `Program.start_node`."""
        host.world.count("start with the Rust node")
        store = cast(ticketing_rust_node.Store, opened.store)
        node = cls(
            settings._replace(succession=store.stored_succession()),
            store,
            host.entropy(),
            host.clock.now_ns(),
            (TIMING, WINDOWS, host.policy),
            host.random.choice(_CACHED_BYTES),
        )
        node.host, node._store = host, store
        return node

    def run_turn(self, now_ns: int, check: Callable[[], None]) -> tuple[list[Output], int | None]:
        self._play(self.end_turn(now_ns, self.host.clock.wall_ms()))
        wake_ns, calls = self.apply(now_ns)
        check()
        self._play(calls)
        return [Output(*output) for output in self.take_outputs()], wake_ns

    def send_synced(self, number: int) -> None:
        self._play(self.messages_after(number))

    def _play(self, calls: list[tuple[str, tuple[Any, ...]]]) -> None:
        host = self.host
        for name, arguments in calls:
            if name == "read_entries":
                host.later(host.random.randrange(_READ_NS), "entries read", self._read, *arguments)
            else:
                getattr(host, name)(*arguments)

    def _read(self, first: int, last: int) -> None:
        self.host.world.count("entries read after a start")
        self.host.begin_turn()
        self.read_entries(first, last, self.host.random.choice(_PIECE_BYTES))

    def rebuild_snapshot(self, index: int) -> tuple[bytes, bytes]:
        """Also compare with Python, because the node would only try again after a failure."""
        made = _unless_failed(partial(self._store.make_snapshot, index))
        expected = _unless_failed(partial(make_from, self.host.directory, index))
        if made != expected:
            raise Difference.between(f"the snapshot of entry {index}", expected, made)
        if made is None:
            raise ValueError(f"no snapshot of entry {index} can be made")
        self.host.world.count("snapshot rebuilt in Rust")
        return made

    def new_end(self, stream: Stream, is_version_3: bool) -> NativeEnd:
        return NativeEnd(self, stream, is_version_3)

    def take_counts(self) -> Iterable[str]:
        events = [f"event {line.split()[2].rstrip(':')}" for line in self.take_lines()]
        return events + ["entry read for a peer"] * self.take_refilled()


def _unless_failed(make: Callable[[], tuple[bytes, bytes]]) -> tuple[bytes, bytes] | None:
    try:
        return make()
    except ValueError, FileNotFoundError:
        return None


class NativeEnd(ServerEnd):
    """A socket of the Rust dispatcher, which keeps unsent output and closes connections itself."""

    def __init__(self, node: RustNode, stream: Stream, is_version_3: bool) -> None:
        super().__init__(node.host, stream, is_version_3)
        self._node = node
        self._unread = b""
        self._unsent = b""
        self._is_paused = False
        self._is_closed_by_client = False
        self._has_ended = False
        """Whether the dispatcher has been told that all input is read."""
        self._is_mute = False
        """Whether output is discarded, because the connection was reset or shut down."""

    @property
    def _is_open(self) -> bool:
        return self.number in self.process.sockets

    def open(self) -> None:
        host, peer = self.process, self.stream.client.process.name
        self.number = self._node.open(peer, host.random.randbytes(ENTROPY_BYTES), host.begin_turn())
        host.sockets[self.number] = self

    def _read(self, data: bytes) -> None:
        self._unread += data
        self.read_on()

    def _eof(self) -> None:
        self._is_closed_by_client = True
        self.read_on()

    def _lost(self) -> None:
        self._is_mute = True
        self._announce()
        self._eof()

    def read_on(self) -> None:
        has_input = self._unread or (self._is_closed_by_client and not self._has_ended)
        if not has_input or self._is_paused or not self._is_open:
            return
        node, host = self._node, self.process
        if not (size := node.part_bytes(self.number)):
            return
        if self._unread:
            data, self._unread = self._unread[:size], self._unread[size:]
            self.stream.up.taken(len(data))
            node.feed(self.number, data, host.begin_turn())
        else:
            self._has_ended = True
            node.eof(self.number, host.begin_turn())

    def write(self, data: bytes, close: str) -> None:
        node, host, down = self._node, self.process, self.stream.down
        data = self._unsent + data
        size = len(data)
        if not self._is_mute:
            size = min(size, max(0, _SOCKET_LIMITS * host.limits.unsent_bytes - down.unread))
            if size:
                down.on_taken = self._taken
                down.send(data[:size])
        self._unsent = data[size:]
        node.wrote(self.number, size, bool(self._unsent), host.clock.now_ns())
        was_paused, self._is_paused = self._is_paused, node.is_paused(self.number)
        if self._is_paused and not was_paused:
            host.world.count("back-pressure")
        has_said_all = close == "linger" and not self._unsent
        if close == "now" or (has_said_all and self._has_ended):
            del host.sockets[self.number]
            node.remove(self.number)
            if close == "now":
                self.stream.reset(self, "closed by the server")
        if has_said_all and not self._is_mute:
            self._is_mute = True
            down.end()

    def _taken(self) -> None:
        if self._unsent:
            self._do(self._announce)

    def _announce(self) -> None:
        if self._is_open:
            self.process.begin_turn()
            self._node.mark_dirty(self.number)


def _open_store(directory: Directory, entropy: Iterator[int], sizes: Sizes) -> Opened:
    compare_openings(directory, sizes)
    return ticketing_rust_node.Store.open(directory, entropy, sizes)


def _paused_after_cut(opened: Opened, grace_ms: int) -> tuple[Save, bytes] | None:
    return cast(ticketing_rust_node.Store, opened.store).paused_after_cut(grace_ms)


NATIVE = Program(
    ticketing_rust_node.refuse_if_stopped,
    _open_store,
    _paused_after_cut,
    ticketing_rust_node.write_replaced,
    ticketing_rust_node.write_stop_file,
    RustNode.start,
)
