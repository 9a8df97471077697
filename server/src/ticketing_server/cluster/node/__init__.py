"""A node of a cluster, or a standalone durable server.

All changes go through a log, and the node itself does no I/O. In each turn (one cycle of input and
output), the driver supplies the input and the current time, and then calls `end_turn` and `apply`;
see `effects.Interpreter.run_turn`. The Raft core manages the log, `replica` applies it to
the lock table, and `serving` handles clients.

This file takes the input. `turns` does the work of a turn, and `disk` reacts to a lack of space.
"""

from collections.abc import Callable, Iterator

from ticketing_server.cluster import snapshot_file, status
from ticketing_server.cluster.comparisons import Comparisons
from ticketing_server.cluster.leadership import Leadership
from ticketing_server.cluster.membership import Membership
from ticketing_server.cluster.node.disk import Disk
from ticketing_server.cluster.node.turns import Turns
from ticketing_server.cluster.readiness import Readiness
from ticketing_server.cluster.replica import Replica
from ticketing_server.cluster.serving import Serving
from ticketing_server.cluster.serving.refusals import DISK_FULL
from ticketing_server.cluster.snapshots import Snapshots
from ticketing_server.cluster.successor import Successor, must_stop
from ticketing_server.cluster.values import (
    Applied,
    ClusterStatus,
    NodeEffects,
    NodeSettings,
    SnapshotPolicy,
    Stop,
)
from ticketing_server.cluster.versions import Versions
from ticketing_server.peers.messages import CardExtras, Found, PeerHello
from ticketing_server.raft.core import FOUNDING_TERM, Raft
from ticketing_server.raft.messages import (
    COPIED_TERM,
    AppendReply,
    InstallSnapshot,
    Message,
    Reverted,
    Snapshot,
)
from ticketing_server.raft.state import LEADER, Restored
from ticketing_server.raft.timing import Timing, Windows
from ticketing_server.storage import stop_files
from ticketing_server.table.interface import Table
from ticketing_server.table.python.table import PythonTable

_FOUNDED = "all nodes were empty, so they have founded a new cluster, which knows no older tickets"
_TWO_CLUSTERS = (
    "a node of another cluster answers at a peer's address, and neither cluster gives way, so both"
    " may grant the same keys; stop all nodes of one of them"
)


class ClusterNode:
    """One node. Its clock must keep running while the machine is suspended.

    `entropy` is an infinite iterator of random 64-bit numbers. `wall_ms` returns the Unix time in
    milliseconds, which is only used to choose tokens that are higher than those of a previous
    cluster.
    """

    def __init__(
        self,
        settings: NodeSettings,
        restored: Restored,
        snapshot: bytes | None,
        entropy: Iterator[int],
        wall_ms: Callable[[], int],
        now_ns: int,
        timing: Timing | None = None,
        windows: Windows | None = None,
        policy: SnapshotPolicy | None = None,
        *,
        table_type: type[Table] = PythonTable,
    ) -> None:
        """Start from the state on disk.

        Raise `ValueError` if the snapshot and the log don't match.
        """
        self.settings = settings
        self.replica = snapshot_file.restore(restored.snapshot, snapshot, table_type)
        if settings.is_durable_alone and restored.snapshot is None and not restored.entries:
            # A power loss in the first write may keep the vote, which would prevent the founding.
            restored = Restored()
        self.raft = Raft(settings.node_id, restored, entropy, now_ns, timing, windows)
        self.members = Membership(settings, self.raft, entropy, self._founded)
        self.successor = Successor(self.raft, settings.succession, self.table)
        self._versions = Versions(self.raft, self.members)
        self.readiness = Readiness(self.raft)
        self.comparisons = Comparisons()
        leadership = Leadership(self.raft, self.members, self._versions)
        self.serving = Serving(settings, leadership, self.replica)
        """The `Dispatcher` to which the driver passes the clients' input."""
        self._snapshots = Snapshots(
            self.raft,
            self.replica,
            policy or SnapshotPolicy(),
            len(snapshot or b""),
            settings.slot,
            settings.slots,
        )
        self.log_usage = self._snapshots.log_usage
        self._disk = Disk(self.raft, self._snapshots, self.serving)
        self._turns = Turns(self, self._versions, self._snapshots, self._disk, wall_ms)
        self.members.found_alone(now_ns)
        self.successor.update(self.replica)
        self.serving.update_leader(now_ns)

    # Called by the driver

    def step(self, message: Message, now_ns: int) -> None:
        """Handle a message from an authenticated peer in the same cluster."""
        self.raft.step(message, now_ns)
        if self.raft.is_reverted and isinstance(message, Reverted) and message.term == COPIED_TERM:
            self._turns.stop = Stop(stop_files.REASONS[stop_files.COPIED], stop_files.COPIED)
        if self._accepts_beyond_log(message) and (hello := self.members.hellos.get(message.sender)):
            self.comparisons.found_ahead(hello.slot)

    def _accepts_beyond_log(self, message: Message) -> bool:
        """Return whether a message proves that this leader lacks committed entries.

        A follower accepts only what its leader has sent, or else its own commit index. A leader's
        log never shrinks during its term.
        """
        raft = self.raft
        return (
            isinstance(message, AppendReply)
            and message.index > raft.log.last_index
            and message.accepted
            and message.term == raft.term
            and raft.role == LEADER
        )

    def receiving(self, node_id: int) -> None:
        """Record that part of a peer's entries or snapshot has arrived. This needs no turn."""
        self.raft.receiving(node_id)

    def measured(self, round_trip_ns: int) -> None:
        """Record the round trip to this node's nearest majority. This needs no turn."""
        self.raft.measured(round_trip_ns)

    def peer_applied(self, slot: int, index: int, checksum: bytes) -> None:
        """Compare a peer's replica with this node's, now or later. This needs no turn."""
        self.comparisons.reported(slot, index, checksum, self.replica)

    def needs_snapshot(self, message: InstallSnapshot) -> bool:
        """Return whether this node needs the offered snapshot, and its log has disk space."""
        is_log_full = self.raft.is_full and not self._disk.lacks_snapshot_space
        return not is_log_full and message.snapshot.index > self.raft.commit

    def would_store(self, message: InstallSnapshot) -> bool:
        """Return whether the offered snapshot would replace this node's log."""
        raft, snapshot = self.raft, message.snapshot
        return (
            message.term >= raft.term
            and snapshot.index > raft.commit
            and raft.log.term(snapshot.index) != snapshot.term
        )

    def snapshot_lacks_space(self, now_ns: int) -> None:
        """See `Disk.snapshot_lacks_space`."""
        self._disk.snapshot_lacks_space(now_ns)

    def step_snapshot(
        self,
        message: InstallSnapshot,
        file: bytes,
        now_ns: int,
        read: tuple[Snapshot, Replica] | None = None,
    ) -> None:
        """Handle a snapshot whose file has been fully received.

        If the driver has already decoded the file, it passes the decoded snapshot as `read`.

        If the file is invalid, this node reconnects to the leader, which then sends another
        snapshot. If the disk is full, this node reconnects once space is available.
        """
        self._disk.snapshot_arrived(message.sender, now_ns)
        if not self.needs_snapshot(message):
            if message.term != FOUNDING_TERM:
                self.raft.step(message, now_ns)
            return
        problem = "it is not the snapshot that the leader announced"
        try:
            meta, replica = read or snapshot_file.read(file, type(self.table))
        except ValueError as error:
            meta = None
            problem = str(error)
        if meta != message.snapshot:
            self.serving.add_event("snapshot_refused", text=problem)
            self._disk.rejected_senders.add(message.sender)
            return
        if message.term == FOUNDING_TERM:
            self.members.found_with(message.snapshot, file, now_ns)
            return
        applied = self.raft.applied
        self.raft.step(message, now_ns)
        if self.raft.applied != applied:
            self._install(replica, file)

    def found(self, message: Found, now_ns: int) -> None:
        """Handle a message that contains the cluster's first log entry."""
        self.members.found(message, now_ns)

    def peer_up(self, hello: PeerHello, now_ns: int) -> None:
        """Record that a peer has connected, or has updated the details in its hello message."""
        self.members.up(hello, now_ns)
        self._turns.peer_up()
        self.successor.learn(hello.extras.succession, self.members.known_cluster_id)

    def met_other_cluster(self, hello: PeerHello) -> None:
        """Handle a peer that has the cluster secret, but belongs to another cluster."""
        own = self.hello()
        if (stop := must_stop(own, hello)) is not None:
            self._turns.stop = self._turns.stop or stop
        elif must_stop(hello, own) is None:
            cluster = hello.cluster_id.hex()
            self.serving.add_event(
                "two_clusters", slot=hello.slot, cluster=cluster, text=_TWO_CLUSTERS
            )

    def peer_down(self, node_id: int, now_ns: int) -> None:
        """Record that a peer has disconnected. Messages in flight may be lost."""
        if hello := self.members.hellos.get(node_id):
            self.comparisons.forget(hello.slot)
        self.members.down(node_id)

    def synced(self, number: int, now_ns: int) -> None:
        """Record that all writes up to sequence number `number` are on disk."""
        self.raft.synced(number, now_ns)

    def snapshot_made(self, index: int, checksum: bytes, file: bytes, now_ns: int) -> None:
        """Handle a snapshot produced by the snapshot subprocess.

        `checksum` is the replica checksum that the subprocess computed by replaying the log.
        """
        self._snapshots.made(index, checksum, file)

    def snapshot_failed(self, index: int, now_ns: int) -> bool:
        """Record that the snapshot subprocess failed, and return whether its result was wanted."""
        return self._snapshots.failed(index)

    def snapshot_written(self, snapshot: Snapshot, is_stored: bool, now_ns: int) -> None:
        """See `Disk.snapshot_written`."""
        self._disk.snapshot_written(snapshot, is_stored, now_ns, is_leading=self._turns.is_leading)

    def snapshot_damaged(self, index: int, problem: str) -> None:
        """See `Disk.snapshot_damaged`."""
        self._disk.snapshot_damaged(index, problem)

    def request_snapshot(self) -> None:
        """Schedule a snapshot, even if little has changed since the last one."""
        self._snapshots.is_requested = True

    def started_with(self, free_bytes: int) -> None:
        """Record the disk's free space before the first turn, and before the log takes any."""
        self._snapshots.free_at_start = free_bytes

    def disk_full(self, is_full: bool, now_ns: int, cause: str = DISK_FULL) -> None:
        """See `Disk.disk_full`."""
        self._disk.disk_full(is_full, now_ns, cause)

    def log_gone(self, now_ns: int) -> None:
        """See `Disk.log_gone`."""
        self._disk.log_gone(now_ns, self._turns.proposals)

    def transfer(self, slot: int | None, now_ns: int) -> bool:
        """Start transferring leadership to the node in `slot`.

        If `slot` is None, choose the most up-to-date voter. Return whether the transfer started.
        """
        target = None
        if slot is not None:
            target = self.raft.configuration.holder(slot)
            if target is None:
                return False
        return self.raft.transfer(now_ns, target) is not None

    # State

    @property
    def table(self) -> Table:
        """The lock table."""
        return self.replica.table

    @property
    def needs_turn(self) -> bool:
        """See `Turns.needs_turn`."""
        return self._turns.needs_turn

    @property
    def is_making_snapshot(self) -> bool:
        """Whether a snapshot has been started, and is not finished yet."""
        return self._snapshots.is_in_progress

    @property
    def reserved_bytes(self) -> int | None:
        """The disk space to keep for the next snapshot, or None if the log may take it."""
        return self._snapshots.reserved_bytes

    @property
    def cluster_id(self) -> bytes:
        """The id of this node's cluster, or an empty string if it hasn't saved one yet."""
        return self.members.cluster_id

    @property
    def is_empty(self) -> bool:
        """Whether this node has no log and has never voted."""
        return self.members.is_empty

    @property
    def table_versions(self) -> tuple[int, int]:
        """The lowest and highest table version that this node tells its peers it can work with."""
        return self._versions.of_log(self.replica), self.settings.table_version

    @property
    def pending(self) -> int:
        """The number of queued requests, plus the number of proposed entries not yet applied."""
        return self.serving.queue.requests + len(self._turns.proposals)

    def hello(self) -> PeerHello:
        """Return what this node tells a peer about itself, which the spec calls its `card`."""
        settings = self.settings
        return PeerHello(
            settings.node_id,
            settings.slot,
            self.cluster_id,
            self.is_empty,
            settings.addresses[settings.slot],
            self.table_versions,
            CardExtras(settings.restart_grace_ms, self.successor.succession, self.raft.is_alone),
        )

    def cluster_status(self) -> ClusterStatus:
        """Return the node and cluster status."""
        return status.of(self)

    # Processing input and producing output

    def end_turn(self, now_ns: int) -> NodeEffects:
        """See `Turns.end_turn`."""
        return self._turns.end_turn(now_ns)

    def apply(self, now_ns: int) -> Applied:
        """See `Turns.apply`."""
        return self._turns.apply(now_ns)

    # Starting from a snapshot

    def _founded(self, file: bytes | None) -> None:
        if file is not None:
            self._install(snapshot_file.read(file, type(self.table))[1], file)
        if not self.settings.is_durable_alone:
            pause_ns = self.table.grants_held_until or 0
            self.serving.add_event("cluster_founded", pause_ns=pause_ns, text=_FOUNDED)

    def _install(self, replica: Replica, file: bytes) -> None:
        self.replica = replica
        self.serving.install(replica)
        self.successor.count_from(self.table)
        self._turns.install(replica, file)
        self._snapshots.installed(replica, len(file))
        self.serving.set_only_ends_leases(False)
