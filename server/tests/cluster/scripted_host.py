"""Runs the Python node or the Rust node on a store in memory, while a test plays its peers."""

from collections.abc import Callable, Iterable, Iterator
from itertools import count, permutations
from random import Random
from types import SimpleNamespace
from typing import Any

from ticketing_server.cluster.values import NodeSettings, SnapshotPolicy
from ticketing_server.dispatcher.interface import ENTROPY_BYTES, Peer
from ticketing_server.peers.messages import Found
from ticketing_server.protocol.limits import Limits
from ticketing_server.raft.messages import Entry, HardState, InstallSnapshot, Message, Snapshot
from ticketing_server.raft.saves import Save
from ticketing_server.raft.succession import Succession
from ticketing_sim.disk import SimDirectory
from ticketing_sim.program import SIZES, Program
from ticketing_sim.python_node import PythonNode

from tests.cluster.node_network import MS, SECOND, TABLES, WALL_MS, hello_frame, random_numbers
from tests.cluster.peer_messages import NODE
from tests.dispatcher.dispatcher_driver import SECRET, Named, Peered

STEP_NS = 10 * MS


class ScriptedHost:
    """Performs one node's I/O, and records it. By default, the cluster has three slots."""

    def __init__(
        self,
        program: Program,
        *,
        slot: int = 0,
        log: Iterable[Entry] = (),
        policy: SnapshotPolicy | None = None,
        **settings: Any,
    ) -> None:
        """Start a node with `log` on its disk. `settings` are fields of `NodeSettings`."""
        self.program = program
        self.policy = policy or SnapshotPolicy()
        self.settings = NodeSettings(
            slot=slot,
            slots=3,
            node_id=NODE + slot,
            cluster_id=b"",
            is_durable_alone=False,
            addresses=(b"a:1", b"b:1", b"c:1"),
            failover_grace_ms=0,
        )._replace(**settings)
        self.now = 1000 * SECOND
        self.sent: list[Message | Found] = []
        self.disconnected: list[int] = []
        self.replays: list[int] = []
        """The indexes of the snapshots that the node has asked its host to make."""
        self.stop_file = ""
        self.stop_reason = ""

        # The simulator's nodes expect these of their host.
        self.random = Random(slot)
        self.directory = SimDirectory(self.random)
        self.clock = SimpleNamespace(now_ns=lambda: self.now, wall_ms=lambda: WALL_MS)
        self.world = SimpleNamespace(count=lambda _: None, draw_table=lambda: TABLES[-1])

        if entries := tuple(log):
            hard_state = HardState(term=entries[-1].term)
            store = program.open_store(self.directory, count(NODE + slot), SIZES).store
            store.write([Save(number=1, hard_state=hard_state, snapshot=None, entries=entries)])
        self.restart()

    def restart(self) -> None:
        """Start the node from its disk, and let it settle."""
        self.start()
        self.settle()

    def start(self) -> None:
        """Start the node from its disk, but run no turn."""
        opened = self.program.open_store(self.directory, count(self.settings.node_id), SIZES)
        self.store = opened.store
        self._clients: dict[int, Peered] = {}
        self._disk_jobs: list[Callable[[], None]] = []
        settings = self.settings._replace(
            cluster_id=opened.identity.cluster_id or self.settings.cluster_id
        )
        self.node = self.program.start_node(self, settings, opened)
        self.node.configure(Limits(), [Named("test", SECRET)], self.now)

    def receive(self, message: Message | Found, file: bytes = b"") -> None:
        """Deliver a peer's message, with the file if it is a snapshot, and let the node settle."""
        if isinstance(message, Found):
            self.node.found(message, self.now)
        elif isinstance(message, InstallSnapshot):
            self.node.step_snapshot(message, file, self.now)
        else:
            self.node.step(message, self.now)
        self.settle()

    def turn(self) -> bool:
        """Run one turn without using the disk. Return whether the node wants another at once."""
        outputs, wake_ns = self.node.run_turn(self.now, check=lambda: None)
        for output in outputs:
            self._clients[output.connection].got(output)
        return wake_ns is not None and wake_ns <= self.now

    def settle(self) -> None:
        """Run turns and disk jobs until the node is idle or has stopped. No time passes."""
        for _ in range(1_000):
            is_busy = self.turn()
            if self.stop_reason or not (is_busy or self._disk_jobs):
                return
            while self._disk_jobs:
                self._disk_jobs.pop(0)()
        raise AssertionError("the node never becomes idle")

    def take_sent(self) -> list[Message | Found]:
        sent, self.sent = self.sent, []
        return sent

    def take_events(self) -> list[str]:
        return [name.removeprefix("event ") for name in self.node.take_counts()]

    @property
    def differences(self) -> int:
        """How often the node has found that a peer's replica differs from its own."""
        return self.node.compared[1]

    # Clients

    def connect(self, client: int) -> Peered:
        """Return a connection that has completed its handshake."""
        if isinstance(self.node, PythonNode):
            number = len(self._clients) + 1
            self.node.serving.open(number, Peer("tcp", "client:1"), bytes(ENTROPY_BYTES), self.now)
        else:
            number = self.node.open("client:1", bytes(ENTROPY_BYTES), self.now)
        peered = self._clients[number] = Peered(number)
        self.turn()
        self.feed(peered, hello_frame(peered, client))
        assert [name for name, _ in peered.take()] == ["welcome"]
        return peered

    def feed(self, peered: Peered, data: bytes) -> None:
        """Pass a client's bytes to the node, and run one turn."""
        dispatcher = self.node.serving if isinstance(self.node, PythonNode) else self.node
        dispatcher.feed(peered.number, data, self.now)
        self.turn()

    # Called by the simulator's nodes

    def entropy(self) -> Iterator[int]:
        return random_numbers(seed=self.settings.node_id)

    def begin_turn(self) -> int:
        return self.now

    def later(self, delay_ns: int, name: str, job: Callable[..., None], *arguments: Any) -> None:
        self._disk_jobs.append(lambda: job(*arguments))

    # NodeIo

    def send(self, message: Message | Found) -> None:
        self.sent.append(message)

    send_snapshot = send

    def save(self, save: Save, install: bytes | None) -> None:
        def write() -> None:
            self.store.write([save], install)
            self.node.send_synced(save.number)
            self.node.synced(save.number, self.now)

        self._disk_jobs.append(write)

    def store_snapshot(self, snapshot: Snapshot, file: bytes, base_index: int) -> None:
        def write() -> None:
            self.store.put_snapshot(snapshot, file)
            self.store.drop_through(base_index)
            self.node.snapshot_stored(snapshot, self.now)

        self._disk_jobs.append(write)

    def make_snapshot(self, index: int) -> None:
        self.replays.append(index)

    def store_cluster_id(self, cluster_id: bytes) -> None:
        self.store.note_cluster(cluster_id)

    def store_succession(self, succession: Succession) -> None:
        self.program.write_replaced(self.directory, succession)

    def disconnect(self, node_id: int, reason: str) -> None:
        self.disconnected.append(node_id)

    def write_stop_file(self, name: str) -> None:
        self.stop_file = name

    def end(self, reason: str) -> None:
        self.stop_reason = reason


def run_together(hosts: list[ScriptedHost], duration_ns: int) -> None:
    """Connect these hosts, and let time pass. Their messages to any other node are lost."""
    began_ns = max(host.now for host in hosts)
    for host, peer in permutations(hosts, 2):
        host.node.peer_up(peer.node.hello(), began_ns)
    for now_ns in range(began_ns, began_ns + duration_ns, STEP_NS):
        messages = [message for host in hosts for message in host.take_sent()]
        for host in hosts:
            host.now = now_ns
            for message in messages:
                if message.to == host.settings.node_id and not host.stop_reason:
                    host.receive(message)
            if not host.stop_reason:
                host.settle()


def elect_leader(hosts: list[ScriptedHost]) -> ScriptedHost:
    """Run these hosts for long enough to elect a leader, and return it."""
    run_together(hosts, 2 * SECOND)
    (leader,) = (host for host in hosts if host.node.raft.role == "leader")
    return leader


def durable_host(program: Program, **settings: Any) -> ScriptedHost:
    """Return a single server, which has elected itself."""
    return ScriptedHost(program, is_durable_alone=True, slots=1, addresses=(b"a:1",), **settings)
