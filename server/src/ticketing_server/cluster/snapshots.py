"""Decides when and how a node takes a snapshot.

If the lock table is small, the node copies it in-process, one chunk per event loop iteration.
Otherwise, a separate process builds the snapshot by replaying the log on top of the previous
snapshot.
"""

from __future__ import annotations

from ticketing_server.cluster import snapshot_file
from ticketing_server.cluster.replica import Replica
from ticketing_server.cluster.values import Compacted, SnapshotPolicy
from ticketing_server.raft.core import Raft
from ticketing_server.raft.messages import Entry, Snapshot

_SECTOR = 4096
"""The minimum disk space used by a log entry that isn't written as part of a batch."""


class Snapshots:
    """Takes snapshots for a node, one at a time."""

    def __init__(
        self, raft: Raft, replica: Replica, policy: SnapshotPolicy, file_bytes: int,
        turn: tuple[int, int],
    ) -> None:  # fmt: skip
        """`file_bytes` is the size of the latest snapshot file, or 0 if there is none.

        `turn` is a pair: this node's slot and the total number of slots. It is used to stagger
        snapshots across the nodes.
        """
        self.is_requested = False
        self.diverged = ""
        """A fatal error message, set if the state rebuilt from the log differs from the live lock
        table.

        If it is not empty, the process must exit.
        """
        self._raft = raft
        self._replica = replica
        self._policy = policy
        self._turn = turn
        self._entries = 0
        self._bytes = 0
        self._log_bytes = 0
        """An estimate of the disk space used by the log entries since the last snapshot."""
        self._file_bytes = file_bytes
        self._mark: tuple[int, bytes] | None = None
        """The last log index and replica checksum for the snapshot in progress, if any."""
        self._copy: _Copy | None = None
        """The in-process copy of the lock table for the current snapshot, if any."""
        self._is_making = False
        """Whether the snapshot subprocess is running."""
        self._compacted: Compacted | None = None
        self._is_short_of_room = False
        self._is_file_bad = False
        """Whether the latest snapshot's file is unusable, and nothing has replaced it yet."""
        if raft.snapshot is None:
            self._begin_count()

    def _begin_count(self) -> None:
        """Reset the counters that trigger the next snapshot.

        Each node starts from different values, based on its slot, so that the nodes don't all take
        snapshots at once.
        """
        slot, slots = self._turn
        self._entries = self._policy.entries * slot // slots
        self._bytes = self._policy.bytes * slot // slots
        self._log_bytes = 0

    def disk_full(self, is_full: bool) -> None:
        """Record whether the disk is full. If it is, request a snapshot to free some space."""
        self._is_short_of_room = is_full
        self.is_requested |= is_full

    def file_is_bad(self, index: int) -> bool:
        """Replace the file of the snapshot at `index` from memory. Return False if that is done or
        under way."""
        snapshot = self._raft.snapshot
        if self._is_file_bad or snapshot is None or snapshot.index != index:
            return False
        self._is_file_bad = True
        self._begin_copy()
        return True

    def count(self, entry: Entry) -> None:
        """Count an applied entry towards the snapshot threshold."""
        self._entries += 1
        size = entry.size
        self._bytes += size
        self._log_bytes += max(size, _SECTOR)

    def installed(self, replica: Replica, file_bytes: int) -> None:
        """Record that a snapshot from the leader has replaced the lock table.

        Any local snapshot still in progress is now stale and will be discarded.
        """
        self._replica = replica
        self._file_bytes = file_bytes
        self._mark = self._copy = None
        self._is_file_bad = False
        self._begin_count()

    @property
    def is_under_way(self) -> bool:
        """Whether a snapshot has been started, and is not finished yet."""
        return self._mark is not None

    @property
    def is_copying(self) -> bool:
        """Whether an incremental copy of the lock table is still in progress."""
        return self._copy is not None and not self._copy.file

    def advance(self) -> int | None:
        """Start a snapshot if one is due, or continue the one in progress.

        If the snapshot subprocess needs to be started, return the last log index it should include.
        Otherwise, return None.
        """
        if self._is_making and self._copy is None and self._bytes >= self._policy.bytes_max:
            # The subprocess can't keep up with the log. Its result will be discarded.
            self._begin_copy()
        if self._mark is None and not self._begin():
            return None
        assert self._mark is not None
        index = self._mark[0]
        copy = self._copy
        if copy is not None and not copy.file:
            copy.copy_piece()
        if (self._is_making and copy is None) or self._raft.stable_index < index:
            return None
        if copy is None:
            self._is_making = True
            return index
        if copy.file:
            self._mark = self._copy = None
            self._compact(index, copy.file)
        return None

    def _begin(self) -> bool:
        """Start a snapshot if one is due, and return whether one was started."""
        policy = self._policy
        is_due = self._entries >= policy.entries or self._bytes >= policy.bytes
        is_worth_it = is_due and self._log_bytes >= policy.files * self._file_bytes
        if not (is_worth_it or self.is_requested or self._bytes >= policy.bytes_max):
            return False
        replica, raft = self._replica, self._raft
        newest = raft.snapshot.index if raft.snapshot is not None else 0
        if replica.index <= newest or self._is_making:
            return False
        self._set_mark()
        if replica.table.copy_cost() <= policy.copy_cost:
            self._copy = _Copy(raft, replica)
        return True

    def _begin_copy(self) -> None:
        """Start a snapshot from memory, however large the table is, in place of any other."""
        self._set_mark()
        self._copy = _Copy(self._raft, self._replica)

    def _set_mark(self) -> None:
        self._mark = (self._replica.index, self._replica.checksum)
        self._entries = self._bytes = self._log_bytes = 0
        self.is_requested = False

    def made(self, index: int, checksum: bytes, file: bytes) -> None:
        """Handle the snapshot subprocess's result, compacting the log if the checksum matches."""
        mark = self._mark
        self._is_making = False
        if mark is None or mark[0] != index or self._copy is not None:
            # A newer snapshot was installed or begun in the meantime.
            return
        self._mark = None
        if mark[1] != checksum:
            self.diverged = (
                f"replaying the log to entry {index} gave {checksum.hex()}, but this node has"
                f" {mark[1].hex()}"
            )
            return
        self._compact(index, file)

    def _compact(self, index: int, file: bytes) -> None:
        self._file_bytes, self._is_file_bad = len(file), False
        self._compacted = Compacted(self._raft.compact(index, self._trailing(index)), file)

    def _trailing(self, index: int) -> int:
        """Return the number of entries to keep when the log is compacted up to `index`.

        These entries let slightly lagging followers catch up without a snapshot.
        """
        if self._is_short_of_room:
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

    def failed(self, index: int) -> None:
        """Record that the snapshot subprocess failed.

        The node retries when the next snapshot is due.
        """
        self._is_making = False
        if self._mark is not None and self._mark[0] == index and self._copy is None:
            self._mark = None

    def take_compacted(self) -> Compacted | None:
        """Return the snapshot completed since the last call, if any."""
        compacted, self._compacted = self._compacted, None
        return compacted


class _Copy:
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
