"""An in-memory cluster of Python or Rust nodes, whose disks, network and clients tests drive."""

from collections.abc import Iterable, Iterator
from importlib.util import find_spec
from random import Random
from typing import Any

from ticketing_server.cluster import snapshot_file
from ticketing_server.cluster.effects import Interpreter
from ticketing_server.cluster.node import ClusterNode
from ticketing_server.cluster.values import NodeSettings, SnapshotPolicy
from ticketing_server.dispatcher.interface import Peer
from ticketing_server.peers.messages import Found, PeerHello, versions_fit
from ticketing_server.protocol.limits import TABLE_VERSION, Limits
from ticketing_server.raft.messages import Entry, HardState, InstallSnapshot, Message, Snapshot
from ticketing_server.raft.saves import Save
from ticketing_server.raft.state import Restored
from ticketing_server.raft.succession import NO_SUCCESSION, Succession
from ticketing_server.table.compiled import CompiledTable
from ticketing_server.table.python.table import PythonTable
from ticketing_sim.program import Program
from ticketing_sim.python_node import PYTHON
from ticketing_spec.codec import client_nonce, encode, mac

from tests.dispatcher.dispatcher_driver import SECRET, SPEC, Frame, Named, Peered

MS = 1_000_000
SECOND = 1_000_000_000
FOREVER = 0xFFFFFFFF
WALL_MS = 1_700_000_000_000


class Disk:
    """The state that a node has synced to disk."""

    def __init__(self) -> None:
        self.hard_state = HardState()
        self.snapshot: Snapshot | None = None
        self.file: bytes | None = None
        self.entries: dict[int, Entry] = {}
        self.saves = 0
        self.cluster_id = b""
        self.succession = NO_SUCCESSION

    def write(self, save: Save, file: bytes | None) -> None:
        self.saves += 1
        if save.hard_state is not None:
            self.hard_state = save.hard_state
        if save.snapshot is not None:
            assert file is not None
            self.snapshot, self.file = save.snapshot, file
            self.entries = {}
        if save.entries:
            first = save.entries[0].index
            self.entries = {i: e for i, e in self.entries.items() if i < first}
            self.entries.update((entry.index, entry) for entry in save.entries)

    def restored(self) -> Restored:
        base = self.snapshot.index if self.snapshot else 0
        entries = tuple(self.entries[i] for i in sorted(self.entries) if i > base)
        return Restored(self.hard_state, self.snapshot, entries)


HAS_ENGINE = find_spec("ticketing_engine") is not None
"""Whether the compiled lock table is installed.

If so, each cluster mixes Python and compiled tables, and a node switches implementation whenever it
restarts.
"""
TABLES = (PythonTable, CompiledTable) if HAS_ENGINE else (PythonTable,)


def random_numbers(seed: int) -> Iterator[int]:
    drawn = Random(seed)
    while True:
        yield drawn.getrandbits(64)


def hello_frame(
    peered: Peered, client: int, connection: int = 1, secret: bytes = SECRET, **changes: Any
) -> bytes:
    """Return a client's answer to the greeting that a connection has received."""
    fields: dict[str, Any] = {
        "version": 4,
        "client_id": client,
        "connection": connection,
        "client_nonce": client_nonce(SPEC, bytes(16), connection),
        "label": b"test:1;python/0.1.0",
    }
    fields |= changes
    fields["mac"] = mac(SPEC, secret, peered.greeting, fields)
    return encode(SPEC, "client", "hello", fields)


class Host:
    """One node with its disk, its clients and its outgoing messages."""

    def __init__(self, network: Network, slot: int, node_id: int) -> None:
        self.network = network
        self.slot = slot
        self.node_id = node_id
        self.disk = Disk()
        self.syncs = True
        self.unsynced: list[tuple[Save, bytes | None]] = []
        self.clients: dict[int, Peered] = {}
        self.events: list[str] = []
        self.stop = ""
        self.is_retired = False
        self.deadline: int | None = None
        self._next_connection = 0
        self.starts = 0
        self.begin()

    def begin(self) -> None:
        """Start the node from its on-disk state."""
        network = self.network
        self.starts += 1
        settings = NodeSettings(
            slot=self.slot,
            slots=network.size,
            node_id=self.node_id,
            cluster_id=b"",
            is_durable_alone=network.size == 1,
            addresses=network.addresses,
            failover_grace_ms=5000,
            table_version=1 if self.slot in network.old else TABLE_VERSION,
        )
        entropy = random_numbers(self.node_id * 1000 + self.starts)
        if network.node_kind is PYTHON:
            self.node = ClusterNode(
                settings,
                self.disk.restored(),
                self.disk.file,
                entropy,
                lambda: WALL_MS,
                network.now,
                policy=network.policy,
                table_type=TABLES[(self.slot + self.starts) % len(TABLES)],
            )
            self.interpreter = Interpreter(self)
        else:
            from tests.cluster.rust_adapter import RustInterpreter, RustNode

            self.node = RustNode.start(self, settings, entropy)
            self.interpreter = RustInterpreter(self, WALL_MS)
        self.node.serving.configure(network.limits, (Named("test", SECRET),), network.now)
        self.unsynced.clear()
        self.clients = {}

    def hello(self) -> PeerHello:
        return self.node.hello()

    @property
    def is_copying(self) -> bool:
        """Whether the node is copying its table into a snapshot, which takes several turns."""
        if self.network.node_kind is PYTHON:
            return self.node._snapshots.is_copying
        is_replaying = any(host is self for host, _ in self.network.making)
        return self.node.is_making_snapshot and not is_replaying

    def followers(self) -> list[Host]:
        return [host for host in self.network.hosts if host is not self]

    # Clients

    @property
    def now(self) -> int:
        return self.network.now

    def peer(self, *, is_version_3: bool = False) -> Peer:
        """Return the peer address of the newest connection."""
        return Peer("tcp", f"127.0.0.1:{self._next_connection}", is_version_3)

    def adopt(self, client: Any) -> int:
        """Route a new connection's output to `client`, and return the connection number."""
        self._next_connection += 1
        self.clients[self._next_connection] = client
        return self._next_connection

    def open(self) -> Peered:
        """Open a connection and read its greeting."""
        peered = Peered(0)
        peered.number = self.adopt(peered)
        drawn = peered.number.to_bytes(16, "big") * 2
        self.node.serving.open(peered.number, self.peer(), drawn, self.now)
        self.turn()
        return peered

    def greet(
        self, client: int = 1, connection: int = 1, secret: bytes = SECRET, **changes: Any
    ) -> Peered:
        """Open a connection and send a hello."""
        peered = self.open()
        self.feed(peered, hello_frame(peered, client, connection, secret, **changes))
        return peered

    def welcome(
        self, client: int = 1, connection: int = 1, **hello: Any
    ) -> tuple[Peered, dict[str, Any]]:
        """Complete a handshake, and return the connection and the welcome frame's fields."""
        peered = self.greet(client, connection, **hello)
        (name, welcome), *rest = peered.take()
        assert name == "welcome"
        assert not rest
        return peered, welcome

    def feed(self, peered: Peered, data: bytes) -> None:
        """Feed in bytes received on a connection, and process them immediately."""
        self.node.serving.feed(peered.number, data, self.network.now)
        self.turn()

    def request(self, peered: Peered, name: str, **fields: Any) -> None:
        self.feed(peered, encode(SPEC, "client", name, fields))

    # Turns (event loop iterations)

    def turn(self) -> None:
        """Let the node process its pending input, and perform the I/O that it requests."""
        stored = self.disk.snapshot
        outputs, self.deadline = self.interpreter.run_turn(self.node, self.now)
        for output in outputs:
            if output.connection in self.clients:
                self.clients[output.connection].got(output)
        self.events += [event.name for event in self.node.serving.take_events()]
        if self.syncs and self.unsynced:
            self.network.syncing.append(self)
        if self.disk.snapshot is not stored:
            self.turn()

    def send(self, message: Message | Found) -> None:
        self.network.messages.append(message)

    send_snapshot = send

    def save(self, save: Save, install: bytes | None) -> None:
        self.unsynced.append((save, install))

    def store_snapshot(self, snapshot: Snapshot, file: bytes, base_index: int) -> None:
        self.disk.snapshot, self.disk.file = snapshot, file
        self.disk.entries = {i: e for i, e in self.disk.entries.items() if i > base_index}
        self.interpreter.snapshot_written(self.node, snapshot, is_stored=True, now_ns=self.now)

    def make_snapshot(self, index: int) -> None:
        self.network.making.append((self, index))

    def store_cluster_id(self, cluster_id: bytes) -> None:
        self.disk.cluster_id = cluster_id

    def store_succession(self, succession: Succession) -> None:
        self.disk.succession = succession

    def disconnect(self, node_id: int, reason: str) -> None:
        self.network.broken.append((self.network.by_id[node_id], self))

    def write_stop_file(self, name: str) -> None:
        self.is_retired = name == "retired"

    def end(self, reason: str) -> None:
        self.stop = self.stop or reason

    def sync(self, count: int | None = None) -> None:
        """Sync the first `count` pending writes to disk, by default all of them."""
        if not self.unsynced:
            return
        done = self.unsynced[:count]
        del self.unsynced[:count]
        for save, file in done:
            self.disk.write(save, file)
        number = done[-1][0].number
        self.node.synced(number, self.network.now)
        self.interpreter.synced(number)
        if self.network.node_kind is PYTHON:
            assert self.unsynced or not self.interpreter._waiting
        self.turn()

    def snapshot_made(self, index: int) -> None:
        """Build a snapshot, as the server's helper process would."""
        log = [self.disk.entries[i] for i in sorted(self.disk.entries)]
        try:
            file, checksum = snapshot_file.make(self.disk.file, log, index)
        except ValueError:
            # A newer snapshot arrived from the leader in the meantime.
            assert self.disk.snapshot is not None
            assert self.disk.snapshot.index > index
            self.node.snapshot_failed(index, self.now)
            self.turn()
            return
        self.node.snapshot_made(index, checksum, file, self.network.now)
        self.turn()


class Network:
    """A simulated cluster of hosts, indexed by slot and driven by `settle` and `run`."""

    def __init__(
        self,
        node_kind: Program,
        size: int,
        limits: Limits | None = None,
        policy: SnapshotPolicy | None = None,
        old: Iterable[int] = (),
    ) -> None:
        self.node_kind = node_kind
        self.size = size
        self.old = set(old)
        """The slot numbers of nodes that support only table version 1 from their next start."""
        self.now = 1000 * SECOND
        self.limits = limits or Limits()
        self.policy = policy or SnapshotPolicy()
        self.addresses = tuple(b"host-%d:5225" % slot for slot in range(size))
        self.messages: list[Message | Found] = []
        self.syncing: list[Host] = []
        self.making: list[tuple[Host, int]] = []
        self.broken: list[tuple[Host, Host]] = []
        """Pairs of hosts that are disconnected because the receiver aborted a snapshot transfer."""
        self.down: set[int] = set()
        """The slot numbers of stopped nodes."""
        self.cut: set[int] = set()
        """The slot numbers of nodes that are running but cut off from the network."""
        self.hosts = [Host(self, slot, 100 + slot) for slot in range(size)]
        self.by_id = {host.node_id: host for host in self.hosts}

    def connect(self) -> None:
        """Connect every pair of nodes that can reach each other."""
        for one in self.hosts:
            for other in self.hosts:
                if one is not other and self._hear(one, other):
                    one.node.peer_up(other.hello(), self.now)
        for host in self.hosts:
            if host.slot not in self.down:
                host.turn()

    def _hear(self, one: Host, other: Host) -> bool:
        fit = versions_fit(one.node.table_versions, other.node.table_versions)
        return fit and not {one.slot, other.slot} & (self.down | self.cut)

    def isolate(self, host: Host, *, is_noticed: bool = True) -> None:
        """Isolate a node. If `is_noticed` is true, both sides see their connections drop."""
        self.cut.add(host.slot)
        for other in self.hosts:
            if is_noticed and other is not host:
                other.node.peer_down(host.node_id, self.now)
                host.node.peer_down(other.node_id, self.now)
                other.turn()
        host.turn()

    def heal(self) -> None:
        """Reconnect all running nodes."""
        pairs = {(one.node_id, other.node_id) for one, other in self.broken}
        ids = {host.node_id for host in self.hosts}
        pairs |= {(host.node_id, i) for host in self.hosts if host.slot in self.cut for i in ids}
        for one, other in pairs:
            if one != other:
                self.by_id[one].node.peer_down(other, self.now)
                self.by_id[other].node.peer_down(one, self.now)
        self.broken.clear()
        self.cut.clear()
        self.connect()
        self.settle()

    def crash(self, host: Host) -> None:
        """Crash a node, discarding its unsynced data."""
        self.down.add(host.slot)
        for other in self.hosts:
            if other is not host and other.slot not in self.down:
                other.node.peer_down(host.node_id, self.now)
                other.turn()
        self.syncing = [syncing for syncing in self.syncing if syncing is not host]
        self.messages = [m for m in self.messages if m.to != host.node_id]

    def start(self, host: Host) -> None:
        """Restart a stopped node and connect it to the others."""
        self.down.discard(host.slot)
        host.begin()
        self.heal()

    def replace(self, slot: int, node_id: int) -> Host:
        """Replace the stopped node in this slot with a new node that has no data."""
        self.down.discard(slot)
        del self.by_id[self.hosts[slot].node_id]
        host = self.hosts[slot] = Host(self, slot, node_id)
        self.by_id[node_id] = host
        self.heal()
        return host

    def _deliver(self, message: Message | Found) -> None:
        sender, receiver = self.by_id.get(message.sender), self.by_id.get(message.to)
        if sender is None or receiver is None or not self._hear(sender, receiver):
            return
        if isinstance(message, Found):
            receiver.node.found(message, self.now)
        elif isinstance(message, InstallSnapshot):
            assert sender.disk.file is not None
            receiver.node.step_snapshot(message, sender.disk.file, self.now)
        else:
            receiver.node.step(message, self.now)
        receiver.turn()

    def settle(self) -> None:
        """Deliver all messages and finish all disk syncs without advancing the clock."""
        for _ in range(10_000):
            if not self.step():
                return
        raise AssertionError("it never settles")

    def step(self) -> bool:
        """Perform one pending delivery or sync. Return False if nothing is pending."""
        if self.syncing:
            self.syncing.pop(0).sync()
        elif self.messages:
            self._deliver(self.messages.pop(0))
        elif self.making:
            host, index = self.making.pop(0)
            host.snapshot_made(index)
        else:
            due = [
                host
                for host in self.hosts
                if host.deadline is not None
                and host.deadline <= self.now
                and host.slot not in self.down
            ]
            for host in due:
                before = host.node.replica.index
                host.turn()
                assert (
                    host.deadline is None
                    or host.deadline > self.now
                    or (host.unsynced or self.messages or self.syncing)
                    or host.node.replica.index > before
                    or host.is_copying
                ), "a node asks to be called again at once for nothing"
            return bool(due)
        return True

    def run(self, duration_ns: int) -> None:
        """Advance the clock, stopping at each deadline."""
        until = self.now + duration_ns
        self.settle()
        while True:
            wakes = [
                host.deadline
                for host in self.hosts
                if host.deadline is not None and host.slot not in self.down
            ]
            due = min(wakes, default=until)
            if due >= until:
                break
            self.now = max(self.now, due)
            self.settle()
        self.now = until
        self.settle()

    def assert_replicas_agree(self) -> None:
        """Check that all running, reachable nodes converge on the same table."""
        running = [host.node for host in self.hosts if host.slot not in self.down | self.cut]
        for _ in range(100):
            if len({node.replica.index for node in running}) == 1:
                break
            self.run(10 * MS)
        assert len({node.replica.index for node in running}) == 1
        assert len({node.replica.checksum for node in running}) == 1
        assert len({node.replica.dump() for node in running}) == 1

    def leader(self) -> Host:
        """Return the only leader among the reachable nodes."""
        leading = [
            host
            for host in self.hosts
            if host.slot not in self.down | self.cut and host.node.raft.role == "leader"
        ]
        assert len(leading) == 1, [host.node.raft.role for host in self.hosts]
        return leading[0]


def founded(
    node_kind: Program,
    size: int = 3,
    limits: Limits | None = None,
    policy: SnapshotPolicy | None = None,
    old: Iterable[int] = (),
) -> Network:
    """Return a cluster that has elected a leader and then run for several seconds."""
    network = Network(node_kind, size, limits, policy, old)
    network.connect()
    network.run(2 * SECOND)
    network.connect()
    network.run(6 * SECOND)
    return network


def durable_server(
    node_kind: Program, policy: SnapshotPolicy | None = None
) -> tuple[Network, Host]:
    """Return a cluster of one that has just begun its first term, and its host."""
    network = Network(node_kind, size=1, policy=policy)
    network.connect()
    network.settle()
    return network, network.hosts[0]


def granted(frames: list[Frame]) -> int:
    """Assert that `frames` consists of a single grant, and return its token."""
    ((name, fields),) = frames
    assert name == "granted", frames
    token: int = fields["token"]
    return token
