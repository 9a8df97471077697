"""Decides when and how a node takes a snapshot.

If the lock table is small, the node copies it in-process, one chunk per event loop iteration.
Otherwise, a separate process builds the snapshot by replaying the log on top of the previous
snapshot. If that process fails, lacks the memory for a second table, or is late and a copy is still
quick, the node copies the table after all.
"""

from typing import NamedTuple

from ticketing_server.cluster import snapshot_file
from ticketing_server.cluster.log_usage import SNAPSHOT_DUE, SNAPSHOT_LATE, LogUsage
from ticketing_server.cluster.replica import Replica
from ticketing_server.cluster.snapshot_sizes import COST_BYTES, WAITING_SET_BYTES
from ticketing_server.cluster.values import Compacted, SnapshotPolicy
from ticketing_server.raft.core import Raft
from ticketing_server.raft.messages import Entry, Snapshot
from ticketing_server.storage.store import DEFAULT_SIZES
from ticketing_server.table.deadlines import NEVER

_QUICK_COPY_FACTOR = 5
"""A copy of up to this many times `SnapshotPolicy.copy_cost` is too short to cause an election."""
_RETRY_NS = 10**9
_LARGE_FILE_BYTES = 1 << 20
"""A snapshot of at least this size is replaced once the table has shrunk to less than half."""
_START_LOG_BYTES = 2 * DEFAULT_SIZES.first
"""The space that a start needs beside a snapshot: a segment for requests, and one to end leases."""


class _InProgress(NamedTuple):
    """The state at which a snapshot was begun."""

    entry: int
    checksum: bytes
    position: int


class _Unstored(NamedTuple):
    """A finished snapshot that isn't on disk yet."""

    compacted: Compacted
    position: int


class Snapshots:
    """Takes snapshots for a node, one at a time."""

    def __init__(
        self,
        raft: Raft,
        replica: Replica,
        policy: SnapshotPolicy,
        file_bytes: int,
        slot: int,
        slots: int,
    ) -> None:
        """`file_bytes` is the size of the latest snapshot file, or 0 if there is none.

        This node's `slot` and the number of `slots` stagger the nodes' snapshots.
        """
        self.is_requested = False
        self.diverged = ""
        """A fatal error message, set if the state rebuilt from the log differs from the live lock
        table.

        If it is not empty, the process must exit.
        """
        self.log_usage = LogUsage(policy, file_bytes, raft.log.last_index)
        self.retry_ns = NEVER
        """When to store the latest snapshot again, if storing it has failed."""
        self.needs_smaller_table = False
        """Whether the node has stopped keeping disk space for a snapshot that doesn't fit.

        The log takes that space, but only to end leases. This lasts until a snapshot is stored.
        """
        self.free_at_start: int | None = None
        """The disk's free space at the start, until it has been compared with the whole table."""
        self.is_testing_space = False
        """Whether that space was short, so that the node finds out whether a snapshot fits."""
        self._raft = raft
        self._replica = replica
        self._policy = policy
        self._slot = slot
        self._slots = slots
        self._entries = 0
        self._bytes = 0
        self._counted_from = 0
        """The log's position when the last snapshot was begun."""
        self._file_bytes = file_bytes
        self._begun_bytes_max = file_bytes
        """`_file_bytes_max` when the last snapshot was begun, or its size if it was loaded."""
        self._in_progress: _InProgress | None = None
        """The snapshot in progress, if any."""
        self._copy: _IncrementalCopy | None = None
        """The in-process copy of the lock table for the current snapshot, if any."""
        self._is_worker_busy = False
        """Whether the snapshot subprocess is running."""
        self._compacted: Compacted | None = None
        self._unstored: _Unstored | None = None
        """The latest snapshot and its position in the log, until it is on disk."""
        self._is_disk_full = False
        self._is_log_bad = False
        """Whether the stored log may be unreadable, so that no snapshot can build on it."""
        self._is_file_bad = False
        """Whether the latest snapshot's file is unusable, and nothing has replaced it yet."""
        if raft.snapshot is None:
            self._stagger_counters()

    def _stagger_counters(self) -> None:
        """Reset the counters that trigger the next snapshot.

        Each node starts from different values, based on its slot, so that the nodes don't all take
        snapshots at once.
        """
        self._entries = self._policy.entries * self._slot // self._slots
        self._bytes = self._policy.bytes * self._slot // self._slots
        self._counted_from = self.log_usage.position

    def disk_full(self, is_full: bool) -> None:
        """Record whether the disk is full. If it is, a snapshot frees some space."""
        self._is_disk_full = is_full

    def log_is_bad(self) -> None:
        """Make the next snapshot from memory, and keep no entries behind it."""
        self._is_log_bad = True

    @property
    def reserved_bytes(self) -> int | None:
        """The disk space to keep for the next snapshot, or None if the log may take it."""
        frees_some = self._unstored is not None or self._replica.index > self._raft.log.base_index
        if self.needs_smaller_table or not frees_some:
            return None
        return max(self._file_bytes, self._file_bytes_max())

    def _file_bytes_max(self) -> int:
        """Return a generous estimate of the size of a snapshot that is begun now."""
        table = self._replica.table
        for_sets = (WAITING_SET_BYTES - COST_BYTES) * table.waiting_sets
        return COST_BYTES * table.copy_cost() + for_sets

    @property
    def delays_requests(self) -> bool:
        """Whether requests must wait, because they might take the space that ends leases.

        A node doesn't remember whether it had stopped its log, and a start takes a new segment.
        """
        free_bytes = self.free_at_start
        if free_bytes is None:
            return self.is_testing_space
        return free_bytes < _START_LOG_BYTES + max(self._file_bytes, self._file_bytes_max())

    def check_space_at_start(self) -> None:
        """Begin a snapshot if the space is short. Call this once the table is up to date."""
        if self.free_at_start is None:
            return
        snapshot = self._raft.snapshot
        if self.delays_requests and self._replica.index > (snapshot.index if snapshot else 0):
            self.is_testing_space = True
            self._begin(is_copied=True)
        self.free_at_start = None

    @property
    def has_failed(self) -> bool:
        """Whether the latest snapshot couldn't be stored, and waits for another attempt."""
        return self.retry_ns != NEVER

    def file_is_bad(self, index: int) -> bool:
        """Replace the file of the snapshot at `index` from memory. Return False if that is done or
        under way."""
        snapshot = self._raft.snapshot
        if self._is_file_bad or snapshot is None or snapshot.index != index:
            return False
        self._is_file_bad = True
        self._begin(is_copied=True)
        return True

    def count(self, entry: Entry) -> None:
        """Count an applied entry towards the snapshot threshold."""
        self._entries += 1
        self._bytes += entry.size
        self.log_usage.count(entry)

    def installed(self, replica: Replica, file_bytes: int) -> None:
        """Record that a snapshot from the leader has replaced the lock table.

        Any local snapshot still in progress is now stale and will be discarded.
        """
        self._replica = replica
        self._file_bytes = self._begun_bytes_max = file_bytes
        self._in_progress = self._copy = self._unstored = None
        self.is_testing_space = False
        self._is_file_bad = self._is_log_bad = self.needs_smaller_table = False
        self.retry_ns = NEVER
        self.log_usage.cover(self.log_usage.position, file_bytes)
        self._stagger_counters()

    @property
    def is_in_progress(self) -> bool:
        """Whether a snapshot has been started, and is not finished yet."""
        return self._in_progress is not None

    @property
    def is_copying(self) -> bool:
        """Whether an incremental copy of the lock table is still in progress."""
        return self._copy is not None and not self._copy.file

    def advance(self, now_ns: int) -> int | None:
        """Start a snapshot if one is due, or continue the one in progress.

        If the snapshot subprocess needs to be started, return the last log index it should include.
        Otherwise, return None.
        """
        if self._copy is None:
            self._begin_if_due(now_ns)
        begun, copy = self._in_progress, self._copy
        if begun is None:
            if now_ns >= self.retry_ns and self._unstored is not None:
                self._compacted = self._unstored.compacted
                self.retry_ns = NEVER
            return None
        if copy is not None and not copy.file:
            copy.copy_piece()
        if (self._is_worker_busy and copy is None) or self._raft.stable_index < begun.entry:
            return None
        if copy is None:
            self._is_worker_busy = True
            return begun.entry
        if copy.file:
            self._compact(begun, copy.file)
        return None

    def _begin_if_due(self, now_ns: int) -> None:
        policy = self._policy
        raft = self._raft
        replica = self._replica
        used_eighths = self.log_usage.used_eighths
        is_replaying = self._is_worker_busy or self._in_progress is not None
        is_unstored = self._unstored is not None
        # If the table has shrunk, a new snapshot may fit where the last one doesn't.
        has_shrunk = (
            self.needs_smaller_table
            and now_ns >= self.retry_ns
            and self._file_bytes_max() < self._begun_bytes_max
        )
        frees_disk = self._is_disk_full and not is_unstored and replica.index > raft.log.base_index
        if self._bytes >= policy.bytes_max and (is_replaying or is_unstored):
            self._begin(is_copied=True)
        elif has_shrunk or frees_disk:
            # The node serves nobody, so a long copy does no harm.
            self._begin(is_copied=True)
        elif is_replaying:
            # The subprocess can't keep up with the log. Its result will be discarded.
            if (
                used_eighths >= SNAPSHOT_LATE
                and not is_unstored
                and self._can_copy(_QUICK_COPY_FACTOR)
            ):
                self._begin(is_copied=True)
        elif self.is_requested or (
            not is_unstored
            and (used_eighths >= SNAPSHOT_DUE or self._has_grown() or self._has_halved())
        ):
            if replica.index <= (raft.snapshot.index if raft.snapshot is not None else 0):
                return
            is_copied = (
                self._is_log_bad
                or replica.table.weight >= policy.doubled_weight_max
                or self._can_copy(_QUICK_COPY_FACTOR if used_eighths >= SNAPSHOT_LATE else 1)
            )
            # Storing a snapshot deletes the log that a replay would read.
            if is_copied or not is_unstored or self.has_failed:
                self._begin(is_copied=is_copied)

    def _has_grown(self) -> bool:
        policy = self._policy
        is_due = self._entries >= policy.entries or self._bytes >= policy.bytes
        is_worth_it = (
            self.log_usage.position - self._counted_from >= policy.files * self._file_bytes
        )
        return (is_due and is_worth_it) or self._bytes >= policy.bytes_max

    def _has_halved(self) -> bool:
        """Return whether a new snapshot would be much smaller. A follower may need that."""
        last_bytes = min(self._file_bytes, self._begun_bytes_max)
        return last_bytes >= _LARGE_FILE_BYTES and 2 * self._file_bytes_max() < last_bytes

    def _can_copy(self, factor: int) -> bool:
        return self._replica.table.copy_cost() <= factor * self._policy.copy_cost

    def _begin(self, *, is_copied: bool) -> None:
        """Start a snapshot in place of any other."""
        self._in_progress = _InProgress(
            self._replica.index, self._replica.checksum, self.log_usage.position
        )
        self._copy = _IncrementalCopy(self._raft, self._replica) if is_copied else None
        self._begun_bytes_max = self._file_bytes_max()
        self._entries = 0
        self._bytes = 0
        self._counted_from = self.log_usage.position
        self.is_requested = False

    def _take_replayed(self, index: int) -> _InProgress | None:
        """Return the subprocess's snapshot, unless a newer one was installed or begun."""
        begun = self._in_progress
        self._is_worker_busy = False
        if begun is None or begun.entry != index or self._copy is not None:
            return None
        self._in_progress = None
        return begun

    def made(self, index: int, checksum: bytes, file: bytes) -> None:
        """Handle the snapshot subprocess's result, compacting the log if the checksum matches."""
        if (begun := self._take_replayed(index)) is None:
            return
        if begun.checksum != checksum:
            self.diverged = (
                f"replaying the log to entry {index} gave {checksum.hex()}, but this node has"
                f" {begun.checksum.hex()}"
            )
            return
        self._compact(begun, file)

    def _compact(self, begun: _InProgress, file: bytes) -> None:
        snapshot = self._raft.compact(begun.entry, self._trailing(begun.entry))
        self._compacted = Compacted(snapshot, file)
        self._unstored = _Unstored(self._compacted, begun.position)
        self.retry_ns = NEVER
        self._in_progress = self._copy = None
        self._file_bytes = len(file)
        self._is_file_bad = False
        self._is_log_bad = False

    def written(self, snapshot: Snapshot, is_stored: bool, now_ns: int) -> None:
        """Record that a snapshot is on disk, or that there was no free space for it."""
        if self._unstored is None or self._unstored.compacted.snapshot != snapshot:
            return
        if is_stored:
            self.log_usage.cover(self._unstored.position, self._file_bytes)
            self._unstored = None
            self.needs_smaller_table = False
        self.is_testing_space = False
        self.retry_ns = NEVER if is_stored else now_ns + _RETRY_NS

    def _trailing(self, index: int) -> int:
        """Return the number of entries to keep when the log is compacted up to `index`.

        These entries let slightly lagging followers catch up without a snapshot.
        """
        if self._is_disk_full or self.needs_smaller_table or self._is_log_bad:
            return 0
        log, policy = self._raft.log, self._policy
        first = max(log.base_index, index - policy.trailing) + 1
        kept = size = 0
        for entry in reversed(log.slice(first, index)):
            size += entry.size
            if size > policy.trailing_bytes:
                break
            kept += 1
        return kept

    def failed(self, index: int) -> bool:
        """Record that the snapshot subprocess failed, and return whether its result was wanted.

        The next snapshot that is due is then made from memory.
        """
        was_wanted = self._take_replayed(index) is not None
        self._is_log_bad |= was_wanted
        return was_wanted

    def take_compacted(self) -> Compacted | None:
        """Return the snapshot completed since the last call, if any."""
        compacted, self._compacted = self._compacted, None
        return compacted


class _IncrementalCopy:
    """Copies a replica's current state to a snapshot, one chunk at a time."""

    def __init__(self, raft: Raft, replica: Replica) -> None:
        configuration = raft.history.at(replica.index)
        self._meta = Snapshot(replica.index, replica.term, replica.stamp, configuration)
        self._rest = replica.pieces()
        self._pieces = [next(self._rest)]
        self.file = b""
        """The finished file. Empty until the copy is complete."""

    def copy_piece(self) -> None:
        """Copy the next chunk. If none is left, assemble the snapshot file."""
        piece = next(self._rest, None)
        if piece is not None:
            self._pieces.append(piece)
        else:
            self.file = snapshot_file.encode(self._meta, b"".join(self._pieces))
