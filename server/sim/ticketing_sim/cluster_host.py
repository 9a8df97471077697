"""Simulates a cluster node.

It runs the server's node and storage code without sockets or threads.
"""

from collections.abc import Iterator
from copy import deepcopy
from dataclasses import replace
from functools import partial
from random import Random
from typing import TYPE_CHECKING

from ticketing_server.cluster import snapshot_file
from ticketing_server.cluster.values import NodeSettings
from ticketing_server.dispatcher.interface import Output
from ticketing_server.peers import frames
from ticketing_server.peers.messages import Found, PeerHello
from ticketing_server.protocol import constants_gen as c
from ticketing_server.protocol.limits import Limits
from ticketing_server.raft.messages import Append, InstallSnapshot, Message, Snapshot
from ticketing_server.raft.saves import Save
from ticketing_server.raft.state import LEADER, Restored
from ticketing_server.raft.succession import Succession
from ticketing_server.storage.directory import UnusableDirectory
from ticketing_server.storage.stop_files import REASONS, RETIRED
from ticketing_server.storage.store import BadSnapshot, Opened

from ticketing_sim.disk import Crashed, SimDirectory
from ticketing_sim.disk_writer import DiskWriter, Write
from ticketing_sim.host import PORT, Host, ServerEnd
from ticketing_sim.node_view import Node
from ticketing_sim.program import POLICY, SIZES, SMALL_LOG_BYTES, Program
from ticketing_sim.raft_checks import Durable
from ticketing_sim.schedule import MS, Broken, Clock
from ticketing_sim.streams import Stream

if TYPE_CHECKING:
    from ticketing_sim.cluster import Cluster

_HALVES = 0.05
"""The probability that a frame from a peer is split across two socket reads."""
_SMALL_LOGS = 0.25
"""The probability that a node's log has so low a limit that a late snapshot slows it down."""
_LEAST_PAUSE_MS = 1_000
"""Takes the place of the drivers' 30 s after a cut log, which would leave a run few grants."""
_GOOD_REASONS = ("was removed", "belongs to cluster", REASONS[RETIRED])
"""The reasons for which a node may stop itself. Any other one means that it has lost its state."""


class ClusterHost(Host):
    """A simulated node that can be restarted or given a new disk.

    Implements `effects.NodeIo`.
    """

    node: Node
    _program: Program

    def __init__(
        self,
        cluster: Cluster,
        slot: int,
        clock: Clock,
        random: Random,
        limits: Limits,
        failover_grace_ms: int,
    ) -> None:
        super().__init__(cluster.world, f"n{slot}", clock, random)
        self.cluster = cluster
        self.history = cluster.history
        self.slot = slot
        self.restart_grace_ms = 0
        self.limits = limits
        self.failover_grace_ms = failover_grace_ms
        is_copied = cluster.world.stream(f"snapshots n{slot}").random() < 0.5
        self.policy = POLICY if is_copied else replace(POLICY, copy_cost=-1)
        """Decides whether small snapshots are created by the node itself or by a separate
        process."""
        if cluster.world.stream(f"log limit n{slot}").random() < _SMALL_LOGS:
            self.policy = replace(self.policy, log_bytes=SMALL_LOG_BYTES)
        self.directory = SimDirectory(random)
        self.writer = DiskWriter(self)
        self.node_id = 0
        self.is_reverted = False
        """Whether the disk has been set back to an older copy."""
        self.is_alive = False
        self.was_wiped = False
        """Whether the node has lost its disk and has not yet become a voter again."""
        self.is_damaged = False
        """Whether any bits on the disk have been flipped since the node last started."""
        self.refused = ""
        """The reason the node's last attempt to start failed, or "" if it succeeded."""
        self._applied = 0
        self._said: dict[int, tuple[int, int]] = {}
        self._last_saved = 0

    # Starting and stopping

    def entropy(self) -> Iterator[int]:
        """Return random 64-bit numbers. The iterator doesn't keep this host alive."""
        return iter(partial(self.random.getrandbits, 64), None)

    def start(self) -> bool:
        """Open the disk and start the node, returning False on failure."""
        world = self.world
        self._program = program = world.draw_program()
        try:
            program.refuse_if_stopped(self.directory)
            opened = program.open_store(self.directory, self.entropy(), SIZES)
            if opened.store.notes:
                world.count("torn tail")
            if opened.store.was_cut and self.cluster.size == 1:
                self._pause_after_cut(opened)
                opened = program.open_store(self.directory, self.entropy(), SIZES)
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
        self.refused = ""
        self.is_damaged = False
        self.writer.store = opened.store
        self._check_disk(opened.identity.node_id, opened.restored)
        self._begin(opened)
        return True

    def _pause_after_cut(self, opened: Opened) -> None:
        """Store the pause. If the disk is full, the start fails, where a driver would wait."""
        self.world.count("pause after a cut log")
        ledger = self.history.ledger
        # The node won't apply these entries, because the snapshot with the pause replaces them.
        if opened.snapshot_file is not None and not ledger.last:
            ledger.begin(snapshot_file.decode(opened.snapshot_file)[1])
        for entry in opened.restored.entries:
            if entry.index > ledger.last:
                ledger.take(self.name, entry)
        grace_ms = max(_LEAST_PAUSE_MS, self.restart_grace_ms)
        if paused := self._program.paused_after_cut(opened, grace_ms):
            ledger.pause(grace_ms)
            save, file = paused
            opened.store.write([save], file)

    def _check_disk(self, node_id: int, restored: Restored) -> None:
        if self.node_id and node_id != self.node_id:
            raise Broken(f"{self.name} was {self.node_id:x}, and is {node_id:x}")
        self.node_id = node_id
        durable = self.history.raft_checks.durable.setdefault(node_id, Durable())
        durable.check(self.name, restored, self.writer.take_unsynced())

    def _begin(self, opened: Opened) -> None:
        cluster, cluster_id = self.cluster, opened.identity.cluster_id
        settings = NodeSettings(
            slot=self.slot,
            slots=cluster.size,
            node_id=self.node_id,
            cluster_id=cluster_id,
            is_durable_alone=cluster.size == 1,
            addresses=tuple(b"n%d:%d" % (slot, PORT) for slot in range(cluster.size)),
            failover_grace_ms=self.failover_grace_ms,
            table_version=cluster.releases[self.slot],
            restart_grace_ms=self.restart_grace_ms,
        )
        if settings.table_version > 1:
            cluster.upgraded.add(self.node_id)
        self.is_alive = True
        self.node = self._program.start_node(self, settings, opened)
        self._said.clear()
        self._applied = self.node.replica.index
        self._last_saved = self.node.raft.log.last_index
        self.reads_clients = True
        self.configure()
        self._see_first_snapshot()
        self.history.ledger.compare(self.name, self.node.replica)
        self.begin_turn()

    def _see_first_snapshot(self) -> None:
        if not self.node.raft.log.base_index or self.history.ledger.last:
            return
        # One turn may apply the first entries and compact them. The ledger must still check those.
        if all(entry.index > 1 for entry in self.node.applied_after(self._applied)):
            self.history.ledger.begin(self.node.replica.dump())

    def configure(self) -> None:
        """Pass the current limits to the node."""
        self.node.configure(self.limits, self.world.secrets, self.clock.now_ns())

    def crash(self, *, is_power: bool) -> None:
        """Kill the process.

        If `is_power` is true, the machine also loses power, so unsynced data may be lost.
        """
        self.writer.interrupt()
        self.directory.crash_at = None
        self.dies("the node crashed")
        if is_power:
            self.directory.crash()
            self.clock.reboot()
        self.cluster.gone(self)

    def lose_power(self) -> None:
        """Let the machine lose power in the middle of a write, and start it again later."""
        self.dies("the node's machine lost power")
        self.directory.crash()
        self.clock.reboot()
        self.cluster.gone(self)
        self.cluster.restart_later(self)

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
        self.writer.take_unsynced()

    def copy_disk(self) -> tuple[SimDirectory, Durable]:
        """Return a copy of the disk, as a snapshot of a virtual machine would take it."""
        durable = self.history.raft_checks.durable[self.node_id]
        return deepcopy((self.directory, durable), {id(self.random): self.random})

    def revert(self, copy: tuple[SimDirectory, Durable]) -> None:
        """Set a stopped node's disk back to the result of `copy_disk`."""
        self.directory, self.history.raft_checks.durable[self.node_id] = copy
        self.writer.take_unsynced()
        self.is_reverted = True

    def hello(self) -> PeerHello:
        """Return the hello message that the node sends to its peers."""
        lowest, highest = self.node.table_versions
        if highest > 1 or self.world.is_plain:
            highest += self.cluster.ahead[self.slot]
        return self.node.hello()._replace(versions=(lowest, highest))

    # Turns (event loop iterations)

    def end_turn(self, now_ns: int) -> tuple[list[Output], int | None]:
        """See `Host.end_turn`."""
        self.has_work_on_its_way = False
        result = self.node.run_turn(now_ns, self._check_turn)
        for name in self.node.take_counts():
            self.world.count(name)
        return result

    def _check_turn(self) -> None:
        node, cluster = self.node, self.cluster
        self._see_first_snapshot()
        self._check_applied()
        self._check_no_alarm()
        cluster.check_version(self)
        self.history.raft_checks.revealed(self.node_id, node.cluster_id)
        raft = node.raft
        if raft.role == LEADER and self.history.raft_checks.leads(raft):
            self.world.count("election")
        if self.was_wiped and raft.is_voter:
            self.was_wiped = False
            self.world.count("node voted again after a wipe")
        self.has_work_on_its_way |= raft.role != LEADER
        self.reads_clients = node.reads_clients

    def write_stop_file(self, name: str) -> None:
        """See `effects.NodeIo`."""
        if name == RETIRED and not self.is_reverted:
            raise Broken(f"{self.name} takes itself for reverted, but has lost nothing")
        self.world.count(f"node {name}")
        self._program.write_stop_file(self.directory, name)

    def end(self, reason: str) -> None:
        """See `effects.NodeIo`."""
        if not any(good in reason for good in _GOOD_REASONS):
            raise Broken(f"{self.name} stops: {reason}")
        self.world.count("node stopped itself")
        self.crash(is_power=False)
        self.cluster.stopped(self, reason)

    def _check_applied(self) -> None:
        node, cluster = self.node, self.cluster
        raft, replica = node.raft, node.replica
        for entry in node.applied_after(self._applied):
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
        """See `effects.NodeIo`."""
        self.later(self.random.randrange(5, 400) * MS, "snapshot made", self._snapshot_made, index)

    def _snapshot_made(self, index: int) -> None:
        """Create the snapshot.

        This is called after a delay that simulates the time a real server's snapshot process would
        take.
        """
        now_ns = self.clock.now_ns()
        self.begin_turn()
        try:
            file, checksum = self.node.rebuild_snapshot(index)
        except ValueError, FileNotFoundError:
            # Another snapshot was installed in the meantime, or the previous file is bad.
            if (previous := self.node.raft.snapshot) is not None:
                self._file_of(previous)
            self.node.snapshot_failed(index, now_ns)
            return
        self.node.snapshot_made(index, checksum, file, now_ns)

    def store_snapshot(self, snapshot: Snapshot, file: bytes, base_index: int) -> None:
        """See `effects.NodeIo`."""
        self.world.count("snapshot made")
        self.writer.put(Write([], snapshot=(snapshot, file, base_index)))

    # The disk

    def save(self, save: Save, install: bytes | None) -> None:
        """See `effects.NodeIo`."""
        raft = self.node.raft
        self.history.raft_checks.saved(raft, save)
        if save.entries and save.entries[0].index <= self._last_saved and save.snapshot is None:
            self.world.count("truncation")
        self._last_saved = raft.log.last_index
        if save.snapshot is not None:
            self.world.count("snapshot installed")
        self.writer.put(Write([save], install))

    def store_cluster_id(self, cluster_id: bytes) -> None:
        """See `effects.NodeIo`."""
        self.writer.put(Write([], write_file=partial(self.writer.store.note_cluster, cluster_id)))

    def store_succession(self, succession: Succession) -> None:
        """See `effects.NodeIo`."""
        write_file = partial(self._program.write_replaced, self.directory, succession)
        self.writer.put(Write([], write_file=write_file))

    def written(self, write: Write) -> None:
        """Tell the node and the checkers that a write is on disk."""
        durable = self.history.raft_checks.durable[self.node_id]
        for save in write.saves:
            durable.take(save)
        if write.snapshot is not None:
            self.node.snapshot_stored(write.snapshot[0], self.begin_turn())
            durable.snapshot_index = max(durable.snapshot_index, write.snapshot[0].index)
        if write.saves:
            self.node.send_synced(write.saves[-1].number)
            self.begin_turn()
            self.node.synced(write.saves[-1].number, self.clock.now_ns())
        self.tell_full()

    def tell_full(self) -> None:
        """Tell the node whether its log can grow."""
        self.node.disk_full(self.writer.store.is_full, self.clock.now_ns())

    # Peers

    def send(self, message: Message | Found) -> None:
        """See `effects.NodeIo`."""
        self.has_work_on_its_way |= isinstance(message, Append) and bool(message.entries)
        self.history.raft_checks.sent(message)
        self.cluster.send(self, message)

    def send_snapshot(self, message: InstallSnapshot) -> None:
        """See `effects.NodeIo`."""
        file = self._file_of(message.snapshot)
        if file is None:
            self.cluster.snapshot_lost(self, message.to)
        else:
            self.cluster.send_snapshot(self, message, file)

    def _file_of(self, snapshot: Snapshot) -> bytes | None:
        try:
            return self.node.file_of(snapshot) or self.writer.store.read_snapshot(snapshot.index)
        except BadSnapshot as error:
            self.begin_turn()
            self.node.snapshot_damaged(snapshot.index, str(error))
            return None

    def disconnect(self, node_id: int, reason: str) -> None:
        """See `effects.NodeIo`."""
        self.cluster.disconnect(self, node_id)

    def compare_with(self, peer: ClusterHost) -> None:
        """Give the node a peer's checksum."""
        if self.is_suspended or self.node.cluster_id != peer.node.cluster_id:
            return
        before, _ = self.node.compared
        self.node.peer_applied(peer.slot, peer.node.replica.index, peer.node.replica.checksum)
        self._check_no_alarm()
        same, _ = self.node.compared
        if same > before:
            self.world.count("replicas compared")

    def _check_no_alarm(self) -> None:
        """The ledger checks every replica, so a difference that a node counts is a false alarm."""
        _, different = self.node.compared
        if different:
            raise Broken(f"{self.name} says that replicas differ, but they are equal")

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

    def new_end(self, stream: Stream, is_version_3: bool) -> ServerEnd:
        """See `Host.new_end`."""
        return self.node.new_end(stream, is_version_3)

    def _write(self, outputs: list[Output]) -> None:
        for number, data, _ in outputs:
            self._check_said(number, data)
        super()._write(outputs)

    def _check_said(self, number: int, data: bytes) -> None:
        """Check that the replies sent to a client of version 4 or 5 are consistent with the log."""
        end = self.sockets.get(number)
        if end is None or end.is_version_3 or not data:
            return
        if data[: len(c.GREETING_MAGIC)] == c.GREETING_MAGIC:
            data = data[c.GREETING_BYTES :]
        if data[:1] == b"W" and data[3] in (c.ROLE_STANDALONE, c.ROLE_LEADER):
            self._said[number] = (self.node.raft.term, 0)
        said = self._said.get(number)
        if said is not None:
            term, at = said
            at, last_op = self.history.ledger.answered(self.name, term, number, data, at)
            self._said[number] = (term, at)
            raft = self.node.raft
            is_serving = (raft.role, raft.term) == (LEADER, term) and not raft.is_full
            if last_op == c.REPLY_LEADER and is_serving:
                self.history.ledger.drained(term, number, at)
