"""Simulates a cluster node.

It runs the server's node and storage code without sockets or threads.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from copy import deepcopy
from dataclasses import replace
from functools import partial
from random import Random
from typing import TYPE_CHECKING, NamedTuple

from ticketing_server.cluster.effects import Interpreter
from ticketing_server.cluster.node import ClusterNode
from ticketing_server.cluster.successor import stored_succession
from ticketing_server.cluster.values import NodeSettings, SnapshotPolicy
from ticketing_server.dispatcher.interface import Output
from ticketing_server.driver.disk.snapshotting import make_from
from ticketing_server.peers import frames
from ticketing_server.peers.messages import Found, PeerHello
from ticketing_server.protocol import constants_gen as c
from ticketing_server.protocol.limits import Limits
from ticketing_server.protocol.session import Session
from ticketing_server.protocol.session_v3 import SessionV3
from ticketing_server.raft.messages import Append, InstallSnapshot, Message, Snapshot
from ticketing_server.raft.saves import Save
from ticketing_server.raft.state import LEADER, Restored
from ticketing_server.raft.succession import Succession
from ticketing_server.raft.timing import Timing, Windows
from ticketing_server.storage.directory import UnusableDirectory
from ticketing_server.storage.replaced import write_replaced
from ticketing_server.storage.stop_files import RETIRED, refuse_if_stopped, write_stop_file
from ticketing_server.storage.store import BadSnapshot, Sizes, Store

from ticketing_sim.disk import Crashed, SimDirectory
from ticketing_sim.host import PORT, Host
from ticketing_sim.raft_checks import Durable
from ticketing_sim.schedule import MS, Broken, Clock

if TYPE_CHECKING:
    from ticketing_sim.cluster import Cluster

SIZES = Sizes(16 * 1024, 64 * 1024)
TIMING = Timing(replace_ns=1_500 * MS, snapshot_again_ns=3_000 * MS)
WINDOWS = Windows(append_bytes=2_000, messages=8, bytes=8_000)
POLICY = SnapshotPolicy(entries=150, bytes=1 << 20, trailing=20)
_WRITES_MAX = 8
_SLOW_STEP_NS = 100 * MS
_HALVES = 0.05
"""The probability that a frame from a peer is split across two socket reads."""


class _Write(NamedTuple):
    """A disk write: a batch of `Save` requests, a snapshot of the node, or a small file."""

    saves: list[Save]
    install: bytes | None
    snapshot: tuple[Snapshot, bytes, int] | None
    """A (snapshot, file contents, log index) tuple.

    Once the snapshot has been written, the log can be deleted up to that index.
    """
    write_file: Callable[[], None] | None = None


class ClusterHost(Host):
    """A simulated node that can be restarted or given a new disk.

    Implements `effects.Machine`.
    """

    node: ClusterNode

    def __init__(
        self, cluster: Cluster, slot: int, clock: Clock, random: Random, limits: Limits,
        failover_grace_ms: int,
    ) -> None:  # fmt: skip
        super().__init__(cluster.world, f"n{slot}", clock, random)
        self.cluster = cluster
        self.history = cluster.history
        self.slot = slot
        self.restart_grace_ms = 0
        self.limits = limits
        self.failover_grace_ms = failover_grace_ms
        is_copied = cluster.world.stream(f"snapshots n{slot}").random() < 0.5
        self._policy = POLICY if is_copied else replace(POLICY, copy_cost=-1)
        """Decides whether small snapshots are created by the node itself or by a separate
        process."""
        self.directory = SimDirectory(random)
        self.store: Store
        self.node_id = 0
        self.sync_ns = 2 * MS
        self.slow_ns = 0
        """The least time that a write takes. A change also affects the write in progress."""
        self._write_begun_ns = 0
        self.is_reverted = False
        """Whether the disk has been set back to an older copy."""
        self.is_hung = False
        """Whether sync calls currently hang."""
        self.is_alive = False
        self.was_wiped = False
        """Whether the node has lost its disk and has not yet become a voter again."""
        self.is_damaged = False
        """Whether any bits on the disk have been flipped since the node last started."""
        self.refused = ""
        """The reason the node's last attempt to start failed, or "" if it succeeded."""
        self._queue: list[_Write] = []
        self._writing: list[_Write] = []
        self._has_failed = False
        """Whether a write has failed. If so, the process exits without writing anything else."""
        self._interpreter: Interpreter
        self._applied = 0
        self._said: dict[int, tuple[int, int]] = {}
        self._last_saved = 0

    # Starting and stopping

    def _entropy(self) -> Iterator[int]:
        while True:
            yield self.random.getrandbits(64)

    def start(self) -> bool:
        """Open the disk and start the node, returning False on failure."""
        world = self.world
        try:
            refuse_if_stopped(self.directory)
            opened = Store.open(self.directory, self._entropy(), SIZES)
        except Crashed:
            world.count("crash while opening")
            self.directory.crash()
            return False
        except UnusableDirectory as refused:
            self.refused = str(refused)
            return False
        except OSError:
            world.count("start failed")
            return False
        store, restored, file, identity = opened
        self.refused = ""
        self.is_damaged = False
        if store.notes:
            world.count("torn tail")
        self.store = store
        self._check_disk(identity.node_id, restored)
        self._begin(restored, file, identity.cluster_id, stored_succession(opened))
        return True

    def _check_disk(self, node_id: int, restored: Restored) -> None:
        unsynced = [save for write in self._writing + self._queue for save in write.saves]
        if self.node_id and node_id != self.node_id:
            raise Broken(f"{self.name} was {self.node_id:x}, and is {node_id:x}")
        self.node_id = node_id
        durable = self.history.raft_checks.durable.setdefault(node_id, Durable())
        durable.check(self.name, restored, unsynced)
        self._queue, self._writing = [], []

    def _begin(
        self, restored: Restored, file: bytes | None, cluster_id: bytes, succession: Succession
    ) -> None:
        cluster = self.cluster
        settings = NodeSettings(
            slot=self.slot, slots=cluster.size, node_id=self.node_id, cluster_id=cluster_id,
            is_durable_alone=cluster.size == 1,
            addresses=tuple(b"n%d:%d" % (slot, PORT) for slot in range(cluster.size)),
            failover_grace_ms=self.failover_grace_ms, table_version=cluster.releases[self.slot],
            restart_grace_ms=self.restart_grace_ms, succession=succession,
        )  # fmt: skip
        if settings.table_version > 1:
            cluster.upgraded.add(self.node_id)
        self.is_alive = True
        self.node = ClusterNode(
            settings, restored, file, self._entropy(), self.clock.wall_ms,
            {3: SessionV3, 4: Session}, self.clock.now_ns(), TIMING, WINDOWS, self._policy,
            table_type=self.world.draw_table(),
        )  # fmt: skip
        self.dispatcher = self.node.serving
        self._interpreter = Interpreter(self)
        self._has_failed = False
        self._said.clear()
        self._applied = self.node.replica.index
        self._last_saved = self.node.raft.log.last_index
        self.reads_clients = True
        self.configure()
        self._see_first_snapshot()
        self.history.ledger.compare(self.name, self.node.replica)
        self.begin_turn()

    def _see_first_snapshot(self) -> None:
        if self.node.raft.log.base_index and not self.history.ledger.last:
            self.history.ledger.begin(self.node.replica.dump())

    def configure(self) -> None:
        """Pass the current limits to the node."""
        self.node.serving.configure(self.limits, self.world.secrets, self.clock.now_ns())

    def crash(self, *, is_power: bool) -> None:
        """Kill the process.

        If `is_power` is true, the machine also loses power, so unsynced data may be lost.
        """
        if self._writing and not self._has_failed and self.random.random() < 0.7:
            self.directory.crash_within(self.random.choice((2, 3, 3, 8)))
            self._try_write(self._writing)
        self.directory.crash_at = None
        self.dies("the node crashed")
        if is_power:
            self.directory.crash()
            self.clock.reboot()
        self.cluster.gone(self)

    def _try_write(self, writes: list[_Write]) -> None:
        try:
            for write in writes:
                self._do_write(write)
        except (Crashed, OSError):
            self.world.count("crash in a disk step")

    def wipe(self) -> None:
        """Replace the disk with an empty one."""
        self.directory = SimDirectory(self.random)
        self.refused = ""
        self.is_damaged = self.is_reverted = False
        self.was_wiped = True
        self.node_id = 0
        self.begin_history()

    def begin_history(self) -> None:
        """Belong to the cluster's current history, and forget the writes of the last process."""
        self.history = self.cluster.history
        self._queue, self._writing = [], []

    def copy_disk(self) -> tuple[SimDirectory, Durable]:
        """Return a copy of the disk, as a snapshot of a virtual machine would take it."""
        durable = self.history.raft_checks.durable[self.node_id]
        return deepcopy((self.directory, durable), {id(self.random): self.random})

    def revert(self, copy: tuple[SimDirectory, Durable]) -> None:
        """Set a stopped node's disk back to the result of `copy_disk`."""
        self.directory, self.history.raft_checks.durable[self.node_id] = copy
        self._queue, self._writing = [], []
        self.is_reverted = True

    def hello(self) -> PeerHello:
        """Return the hello message that the node sends to its peers."""
        lowest, highest = self.node.table_versions
        if highest > 1 or self.world.is_plain:
            highest += self.cluster.ahead[self.slot]
        return self.node.hello()._replace(versions=(lowest, highest))

    # Turns (event loop iterations)

    def end_turn(self, now_ns: int) -> tuple[list[Output], int | None]:
        """Like `Interpreter.run_turn`, but check the node before its last effects can stop it."""
        self.has_work_on_its_way = False
        self._interpreter.carry_out(self.node.end_turn(now_ns))
        outputs, wake_ns, effects = self.node.apply(now_ns)
        self._check_turn()
        self._interpreter.carry_out(effects)
        return outputs, wake_ns

    def _check_turn(self) -> None:
        node, cluster = self.node, self.cluster
        self._see_first_snapshot()
        self._check_applied()
        cluster.check_version(self)
        self.history.raft_checks.revealed(self.node_id, node.cluster_id)
        raft = node.raft
        if raft.role == LEADER and self.history.raft_checks.leads(raft):
            self.world.count("election")
        if self.was_wiped and raft.is_voter:
            self.was_wiped = False
            self.world.count("node voted again after a wipe")
        self.has_work_on_its_way |= raft.role != LEADER
        self.reads_clients = node.serving.reads_clients

    def write_stop_file(self, name: str) -> None:
        """See `effects.Machine`."""
        if name == RETIRED and not self.is_reverted:
            raise Broken(f"{self.name} takes itself for reverted, but has lost nothing")
        self.world.count(f"node {name}")
        write_stop_file(self.directory, name)

    def end(self, reason: str) -> None:
        """See `effects.Machine`."""
        self.world.count("node stopped itself")
        self.crash(is_power=False)
        self.cluster.stopped(self, reason)

    def _check_applied(self) -> None:
        node, cluster = self.node, self.cluster
        raft, replica = node.raft, node.replica
        for index in range(self._applied + 1, replica.index + 1):
            if index <= raft.log.base_index:
                continue
            (entry,) = raft.log.slice(index, index)
            is_first = self.history.ledger.take(self.name, entry)
            self.history.raft_checks.applied(raft, entry, is_first=is_first)
            self.world.applied += 1
        if replica.index < self._applied:
            raise Broken(f"{self.name} goes back from {self._applied} to {replica.index}")
        if replica.index != self._applied:
            self._applied = replica.index
            self.history.ledger.compare(self.name, replica)
            cluster.compare_whole_now_and_then(self)

    # Snapshots

    def make_snapshot(self, index: int) -> None:
        """See `effects.Machine`."""
        self.later(self.random.randrange(5, 400) * MS, "snapshot made", self._snapshot_made, index)

    def _snapshot_made(self, index: int) -> None:
        """Create the snapshot.

        This is called after a delay that simulates the time a real server's snapshot process would
        take.
        """
        now_ns = self.clock.now_ns()
        self.begin_turn()
        try:
            file, checksum = make_from(self.directory, index)
        except (ValueError, FileNotFoundError):
            # Another snapshot was installed in the meantime, or the previous file is bad.
            if (previous := self.node.raft.snapshot) is not None:
                self._file_of(previous)
            self.node.snapshot_failed(index, now_ns)
            return
        self.node.snapshot_made(index, checksum, file, now_ns)

    def store_snapshot(self, snapshot: Snapshot, file: bytes, base_index: int) -> None:
        """See `effects.Machine`."""
        self.world.count("snapshot made")
        self._put(_Write([], None, (snapshot, file, base_index)))

    # The disk

    def save(self, save: Save, install: bytes | None) -> None:
        """See `effects.Machine`."""
        raft = self.node.raft
        self.history.raft_checks.saved(raft, save)
        if save.entries and save.entries[0].index <= self._last_saved and save.snapshot is None:
            self.world.count("truncation")
        self._last_saved = raft.log.last_index
        if save.snapshot is not None:
            self.world.count("snapshot installed")
        self._put(_Write([save], install, None))

    def store_cluster_id(self, cluster_id: bytes) -> None:
        """See `effects.Machine`."""
        self._put(_Write([], None, None, partial(self.store.note_cluster, cluster_id)))

    def store_succession(self, succession: Succession) -> None:
        """See `effects.Machine`."""
        self._put(_Write([], None, None, partial(write_replaced, self.directory, succession)))

    def _put(self, write: _Write) -> None:
        self._queue.append(write)
        self.go_on_writing()

    def go_on_writing(self) -> None:
        """Start the next queued disk writes, unless a write is already in progress."""
        if self._writing or not self._queue or self.is_hung or not self.is_alive:
            return
        group = [self._queue.pop(0)]
        while self._queue and len(group) < _WRITES_MAX and group[0].saves:
            if not self._queue[0].saves or self._queue[0].install is not None:
                break
            group.append(self._queue.pop(0))
        self._writing = group
        self._write_begun_ns = self.schedule.now_ns
        spread = 1 + 3 * self.random.random()
        self.later(int(self.sync_ns * spread), "synced", self._written)

    def _written(self) -> None:
        """Complete the pending write by storing and syncing its data on the simulated disk."""
        if self.is_hung:
            self.later(self.sync_ns, "synced", self._written)
            return
        if (left_ns := self._write_begun_ns + self.slow_ns - self.schedule.now_ns) > 0:
            self.later(min(left_ns, _SLOW_STEP_NS), "synced", self._written)
            return
        group = self._writing
        try:
            if not group[0].saves:
                self._do_write(group[0])
            else:
                saves = [save for write in group for save in write.saves]
                self._do_write(_Write(saves, group[0].install, None))
        except Crashed:
            self.world.count("crash in a disk step")
            self._lose_power()
            return
        except OSError:
            self._lose_disk()
            return
        self._writing = []
        durable = self.history.raft_checks.durable[self.node_id]
        for write in group:
            for save in write.saves:
                durable.take(save)
            if write.snapshot is not None:
                self._interpreter.snapshot_stored(write.snapshot[0])
                durable.snapshot_index = max(durable.snapshot_index, write.snapshot[0].index)
        numbers = [save.number for write in group for save in write.saves]
        if numbers:
            self._interpreter.synced(numbers[-1])
            self.begin_turn()
            self.node.synced(numbers[-1], self.clock.now_ns())
        self._tell_full()
        self.go_on_writing()

    def _do_write(self, write: _Write) -> None:
        if write.snapshot is not None:
            snapshot, file, base_index = write.snapshot
            held = self.store.snapshot
            if held is None or snapshot.index >= held.index:
                self.store.put_snapshot(snapshot, file)
                self.store.drop_below(base_index)
        elif write.write_file is not None:
            write.write_file()
        else:
            with self.cluster.aiming_at_new_terms(self, write.saves):
                self.store.write(write.saves, write.install)

    def _lose_disk(self) -> None:
        """Terminate the process because its disk has failed."""
        self.world.count("disk error")
        self._has_failed = True
        self.crash(is_power=False)
        self.cluster.restart_later(self)

    def _lose_power(self) -> None:
        self.dies("the node's machine lost power")
        self.directory.crash()
        self.clock.reboot()
        self.cluster.gone(self)
        self.cluster.restart_later(self)

    def _tell_full(self) -> None:
        self.node.disk_full(self.store.is_full, self.clock.now_ns())

    def prepare_disk(self) -> None:
        """If the disk was full, check whether space has been freed."""
        if self.is_alive and not self._writing and self.store.is_full:
            try:
                self.store.prepare()
            except Crashed:
                self._lose_power()
                return
            except OSError:
                self._lose_disk()
                return
            self.begin_turn()
            self._tell_full()

    # Peers

    def send(self, message: Message | Found) -> None:
        """See `effects.Machine`."""
        self.has_work_on_its_way |= isinstance(message, Append) and bool(message.entries)
        self.history.raft_checks.sent(message)
        self.cluster.send(self, message)

    def send_snapshot(self, message: InstallSnapshot) -> None:
        """See `effects.Machine`."""
        file = self._file_of(message.snapshot)
        if file is None:
            self.cluster.snapshot_lost(self, message.to)
        else:
            self.cluster.send_snapshot(self, message, file)

    def _file_of(self, snapshot: Snapshot) -> bytes | None:
        try:
            return self._interpreter.file_of(snapshot) or self.store.read_snapshot(snapshot.index)
        except BadSnapshot as error:
            self.begin_turn()
            self.node.snapshot_damaged(snapshot.index, str(error))
            return None

    def disconnect(self, node_id: int, reason: str) -> None:
        """See `effects.Machine`."""
        self.cluster.disconnect(self, node_id)

    def receive(self, sender: int, data: bytes) -> None:
        """Receive a frame from a peer. The frame is sometimes split across two socket reads."""
        self.begin_turn()
        now_ns = self.clock.now_ns()
        reader = frames.FrameReader(frames.FRAME_BYTES_MAX)
        cut = self.random.randrange(len(data)) if self.random.random() < _HALVES else 0
        (frame,) = [*reader.feed(data[:cut]), *reader.feed(data[cut:])]
        message = frames.decode(frame.kind, frame.body, sender, self.node_id)
        assert not isinstance(message, frames.Incoming)
        if isinstance(message, Found):
            self.node.found(message, now_ns)
        else:
            self.node.step(message, now_ns)

    def receive_snapshot(self, message: InstallSnapshot, file: bytes) -> None:
        """Handle a snapshot whose file has been fully received."""
        self.begin_turn()
        leader = self.cluster.leader()
        if leader is None or leader.node_id != message.sender:
            self.world.count("snapshot during an election")
        if self.node.raft.is_full:
            self.world.count("snapshot without room")
        self.node.step_snapshot(message, file, self.clock.now_ns())

    def watch_transfer(self) -> None:
        """Count the leadership transfer as failed if the term hasn't changed after a second."""
        term = self.node.raft.term

        def look() -> None:
            if self.node.raft.term == term:
                self.world.count("transfer off")

        self.later(1_000 * MS, "transfer over", look)

    # Clients

    def _write(self, outputs: list[Output]) -> None:
        for number, data, _ in outputs:
            self._check_said(number, data)
        super()._write(outputs)

    def _check_said(self, number: int, data: bytes) -> None:
        """Check that the replies sent to a client of version 4 or 5 are consistent with the log."""
        end = self.sockets.get(number)
        if end is None or end.protocol != 4 or not data:
            return
        if data[: len(c.GREETING_MAGIC)] == c.GREETING_MAGIC:
            data = data[c.GREETING_BYTES :]
        if data[:1] == b"W" and data[3] in (c.ROLE_STANDALONE, c.ROLE_LEADER):
            self._said[number] = (self.node.raft.term, 0)
        said = self._said.get(number)
        if said is not None:
            term, at = said
            at = self.history.ledger.answered(self.name, term, number, data, at)
            self._said[number] = (term, at)
