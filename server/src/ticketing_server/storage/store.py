"""A node's storage, which persists Raft state and recovers it at startup.

Use a store from only one thread at a time. The exceptions are `read_snapshot`, `stage_snapshot` and
`wal_bytes`, which may run concurrently with another call. If `write` or `mark_snapshot` raises an
error, the store accepts no further writes, and the state on disk is unknown until the node
restarts.
"""

import errno
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import suppress
from functools import partial
from typing import NamedTuple
from zlib import crc32

from ticketing_server.protocol import formats_gen as formats
from ticketing_server.raft.configuration import CLUSTER_ID_BYTES
from ticketing_server.raft.messages import FOUND, HardState, Snapshot
from ticketing_server.raft.saves import Save
from ticketing_server.raft.state import Restored
from ticketing_server.storage.directory import TEMPORARY, Directory, put
from ticketing_server.storage.identity import Identity, write_identity
from ticketing_server.storage.names import is_leftover, is_snapshot, is_torn
from ticketing_server.storage.records import (
    ENTRY_OVERHEAD,
    HARD_STATE_BYTES,
    HEADER_BYTES,
    MARK,
    MARK_BYTES,
    SECTOR,
    Encoder,
    Header,
    Mark,
    align,
    encode_closing,
    encode_group,
)
from ticketing_server.storage.recovery import identify, is_cut, marked_snapshot, restored_state
from ticketing_server.storage.wal import (
    PREFIX,
    Position,
    Recovered,
    Torn,
    read_log,
    segment_name,
)

SPARE = formats.SPARE_FILE
TORN_PREFIX = formats.TORN_PREFIX
KEPT_TORN = 3
"""The maximum number of files to keep from interrupted (torn) writes.

When recovery skips an incomplete write, it copies the skipped bytes to one of these files.
"""

MIB = 1024 * 1024


class Sizes(NamedTuple):
    """Log segment sizes in bytes.

    Segments start at `first` bytes, and double in size until they reach `largest`. On a full disk,
    the segment after a torn write may be smaller.
    """

    first: int = 4 * MIB
    largest: int = 16 * MIB


DEFAULT_SIZES = Sizes()


class BadSnapshot(Exception):
    """Raised if the current snapshot's file no longer has the bytes that were written."""


class Opened(NamedTuple):
    """The result of `Store.open`."""

    store: Store
    restored: Restored
    snapshot_file: bytes | None
    """The snapshot file's contents, or None if `restored` has no snapshot."""
    identity: Identity


class Store:
    """A data directory that is open for writing.

    Invariants:

    - At most one group is unsynced, and nothing follows a group whose write or sync has failed.
    - A group shares no sector with another group, or with its segment's closing marker.
    - The newest segment is never deleted, and each begins with the hard state and the mark.
    - A snapshot's file is synced before its mark, and deleted only after another mark is synced.
    - A segment is deleted only if the marked snapshot covers or has replaced all its entries.
    """

    def __init__(self, directory: Directory, identity: Identity, sizes: Sizes) -> None:
        """Use `open` to create a store."""
        self.directory = directory
        self.identity = identity
        self.notes: list[str] = []
        """Operator-facing messages about problems found while opening the store."""
        self.was_cut = False
        """Whether the log ended at a cut when the store was opened. See `recovery.is_cut`."""
        self.shortage: OSError | None = None
        """The error that prevented the creation of another log segment, if any.

        While it is set, the rest of the current segment is reserved for Raft votes.
        """
        self.in_background: Callable[[Callable[[], None]], Callable[[], None]] = _at_once
        """A hook that runs the task of creating a log segment, possibly on another thread.

        The hook returns a function that waits for the task to finish.
        """
        self.spare_bytes_max: Callable[[], int] = lambda: sizes.largest
        """A hook that returns the size of the largest segment that may be prepared."""
        self.wait_to_retry: Callable[[OSError], bool] = lambda _: False
        """A hook for errors with a file that nothing refers to yet, but that a write needs.

        If the hook returns true, the file is made anew.
        """
        self._sizes = sizes
        self._hard_state = HardState()
        self._mark: Mark | None = None
        self._position = Position(0, 0, 0, 0)
        """The end position of the last record group."""
        self._last_index = 0
        self._segment = 0
        self._offset = 0
        """The next record group's offset within the segment."""
        self._capacity = 0
        """The segment's usable size in bytes, which excludes the closing marker."""
        self._highest_index: dict[int, int] = {}
        """For each segment, the highest index written to it since the last installed snapshot."""
        self._spare_bytes = 0
        self._is_preparing = False
        self._wait_for_spare: Callable[[], None] = _no_wait
        self._is_poisoned = False
        """Whether a group was begun and not finished."""

    @classmethod
    def open(
        cls,
        directory: Directory,
        entropy: Iterator[int],
        sizes: Sizes = DEFAULT_SIZES,
        check: Callable[[Restored, bytes | None], None] = lambda restored, file: None,
    ) -> Opened:
        """Open a data directory, raising `UnusableDirectory` if it can't be used.

        `entropy` is an infinite iterator of random 64-bit numbers, used to generate an identity if
        the directory is new. `check` gets the state and the snapshot file before the first write,
        and may raise an error.
        """
        identity = identify(directory, entropy)
        log = read_log(directory, identity.log_id)
        mark = log.replay.mark
        snapshot_file = None if mark is None else marked_snapshot(directory, mark)
        restored = restored_state(directory, log, identity)
        check(restored, snapshot_file)
        store = cls(directory, identity, sizes)
        store.was_cut = is_cut(directory, log)
        store._repair(log)
        store._note_log(_cluster_id(restored.snapshot, [restored]))
        return Opened(store, restored, snapshot_file, store.identity)

    @property
    def is_full(self) -> bool:
        """Whether the log can't grow. `shortage` holds the cause."""
        return self.shortage is not None

    @property
    def snapshot(self) -> Snapshot | None:
        """The current snapshot, or None."""
        return None if self._mark is None else self._mark.snapshot

    @property
    def wal_bytes(self) -> int:
        """The total size of the log segments on disk. Safe to call from any thread."""
        size = 0
        for name in self.directory.list():
            if name.startswith(PREFIX):
                # Another thread may delete the segment at any moment.
                with suppress(FileNotFoundError):
                    size += self.directory.size(name)
        return size

    def write(self, saves: Sequence[Save], install: bytes | None = None) -> None:
        """Write `saves` in order as one group of records, and sync them to disk.

        Only the first item may contain a snapshot from the leader. If it does, `install` holds the
        contents of the snapshot file.
        """
        mark = None
        if install is not None:
            snapshot = saves[0].snapshot
            if snapshot is None:
                raise ValueError("a snapshot file must come with the save that installs it")
            mark = self.with_retries(partial(self.stage_snapshot, snapshot, install))
        if any(save.snapshot is not None for save in saves[mark is not None :]):
            raise ValueError("a save with a snapshot must begin a group and include its file")
        need = sum(ENTRY_OVERHEAD + len(entry.payload) for s in saves for entry in s.entries)
        need += HARD_STATE_BYTES * len(saves) + MARK_BYTES * (mark is not None)
        encoder = self._begin_group(need)
        for place, save in enumerate(saves):
            encoder.save(save, mark if place == 0 else None)
        self._finish_group(encoder)
        self._record_write(saves, mark)
        self.prepare()

    def stage_snapshot(self, snapshot: Snapshot, file: bytes) -> Mark:
        """Write and sync a snapshot file, which takes effect once `mark_snapshot` is called.

        If the write fails, for example because the disk is full, no partial file is left behind.
        """
        mark = Mark(snapshot, len(file), crc32(file))
        try:
            put(self.directory, mark.name, file)
        except OSError:
            self._discard(mark.name + TEMPORARY)
            raise
        return mark

    def mark_snapshot(self, mark: Mark) -> None:
        """Make a staged snapshot the current one, and delete the previous snapshot.

        If a newer snapshot was installed in the meantime, the staged one is deleted instead. One
        with the same index takes the place of a damaged file.
        """
        current = self._mark
        if current == mark:
            return
        if current is not None and current.snapshot.index > mark.snapshot.index:
            self.directory.unlink(mark.name)
            return
        encoder = self._begin_group(MARK_BYTES)
        encoder.mark(MARK, mark)
        self._finish_group(encoder)
        self._replace_mark(mark)
        self.prepare()

    def put_snapshot(self, snapshot: Snapshot, file: bytes) -> None:
        """Store a snapshot taken by this node."""
        self.mark_snapshot(self.stage_snapshot(snapshot, file))

    def read_snapshot(self, index: int) -> bytes | None:
        """Return the contents of the snapshot file that covers the log up to entry `index`.

        Return None if that snapshot has been superseded. Raise `BadSnapshot` if the file is missing
        or damaged.
        """
        mark = self._mark
        if mark is None or mark.snapshot.index != index:
            return None
        try:
            file = self.directory.read(mark.name)
            if mark.matches(file):
                return file
            problem = "is damaged"
        except FileNotFoundError:
            problem = "is missing"
        except OSError as error:
            if error.errno != errno.EIO:
                raise
            problem = f"can't be read ({error.strerror})"
        if self._mark is not mark:
            return None
        raise BadSnapshot(f"{self.directory.label}/{mark.name} {problem}")

    def drop_through(self, index: int) -> None:
        """Delete segments that are no longer needed.

        A segment is no longer needed if the snapshot covers all its entries and none of them comes
        after `index`.
        """
        limit = min(index, self._mark.snapshot.index if self._mark else 0)
        for segment in sorted(self._highest_index):
            if segment == self._position.segment or self._highest_index[segment] > limit:
                break
            self.directory.unlink(segment_name(segment))
            del self._highest_index[segment]

    def note_cluster(self, cluster_id: bytes) -> None:
        """Record that this node has contacted a cluster.

        This prevents the node from ever bootstrapping a new cluster.
        """
        self._update_identity(self.identity._replace(cluster_id=cluster_id))

    def with_retries[T](self, make_file: Callable[[], T]) -> T:
        """Make a file that nothing refers to yet, as often as `wait_to_retry` allows."""
        while True:
            try:
                return make_file()
            except OSError as error:
                if not self.wait_to_retry(error):
                    raise

    def prepare(self) -> None:
        """Create the next segment once the current one is half full.

        This call is safe to retry on failure.
        """
        if self._offset * 2 >= self._capacity and not self._spare_bytes and not self._is_preparing:
            self._is_preparing = True
            self._wait_for_spare = self.in_background(self._prepare)

    # Opening

    def _repair(self, log: Recovered) -> None:
        """Prepare the recovered log for writing.

        Clean up after the previous process, sync the recovered data, and write a new record group.
        """
        replay = log.replay
        self._hard_state = replay.hard_state
        self._mark = replay.mark
        self._position = log.position
        self._last_index = replay.last_index
        self._capacity = max(0, log.segment_bytes - SECTOR)
        self._segment = log.position.segment
        self._offset = align(log.position.end)
        self._highest_index = {
            segment: replay.highest_index.get(segment, 0) for segment in log.segments
        }
        # On a full disk, the copies and the next segment need the spare's space.
        self._delete_files(lambda name: is_leftover(name) and not is_snapshot(name))
        for torn in log.torn:
            self._copy_torn_write(torn)
        for segment in log.surplus:
            self.directory.unlink(segment_name(segment))
        if log.segments:
            # After a failed sync, the operating system may return data that is not on disk, and
            # even report it as synced. Rewriting the data is the only way to make sure that it is
            # durable.
            name = segment_name(self._segment)
            self.directory.write_at(name, log.last_group, log.last_bytes)
            self.directory.sync(name)
        # Until that sync, a power failure could have brought the previous mark back.
        marked = self._mark.name if self._mark else ""
        self._delete_files(lambda name: is_snapshot(name) and name != marked)
        if len(log.segments) > 1:
            self._close_segment(log.segments[-2])
        self.directory.sync_directory()
        if log.torn:
            # Continue in a new segment instead of overwriting the discarded tail of the log.
            # Otherwise, some of the discarded bytes could reappear after a crash.
            self._offset = self._capacity
            self._make_spare_that_fits()
        encoder = self._begin_group(HARD_STATE_BYTES)
        encoder.hard_state(self._hard_state)
        self._finish_group(encoder)

    def _make_spare_that_fits(self) -> None:
        """Create the segment that follows a torn write, with a smaller size if the disk is full.

        The deleted spare may have freed only `Sizes.first` bytes, and the copies took some of them.
        """
        first = self._sizes.first
        for size in (first, align(first // 2)):
            try:
                self._make_spare(size)
            except OSError as error:
                if not is_full(error):
                    raise
            else:
                return
        self._make_spare(align(first // 4))

    def _copy_torn_write(self, torn: Torn) -> None:
        name = f"{TORN_PREFIX}{torn.segment:012d}-{torn.offset}"
        put(self.directory, name, torn.data)
        self.notes.append(
            f"the end of the log is unreadable: {len(torn.data)} bytes at byte {torn.offset} of "
            f"{segment_name(torn.segment)} were skipped, and copied to "
            f"{self.directory.label}/{name}. Either a write was interrupted, which is harmless, or "
            "the disk has damaged the last write, which may have held a grant"
        )
        kept = sorted(filter(is_torn, self.directory.list()))
        for old in kept[:-KEPT_TORN]:
            self.directory.unlink(old)

    def _delete_files(self, matches: Callable[[str], bool]) -> None:
        for name in filter(matches, self.directory.list()):
            self.directory.unlink(name)

    # Record groups

    def _begin_group(self, need: int) -> Encoder:
        """Start a new group of records, with room for `need` bytes."""
        if self._is_poisoned:
            raise RuntimeError("a write failed, nothing more can be written")
        self._is_poisoned = True
        if self._offset + align(HEADER_BYTES + need) > self._capacity:
            need += HARD_STATE_BYTES + MARK_BYTES
            self._roll_segment(align(HEADER_BYTES + need) + SECTOR)
        encoder = Encoder(self._position.chain)
        if self._offset == 0:
            # Write the current state again in the new segment, because earlier segments will be
            # deleted.
            encoder.hard_state(self._hard_state)
            if self._mark is not None:
                encoder.mark(MARK, self._mark)
        return encoder

    def _finish_group(self, encoder: Encoder) -> None:
        previous = self._position
        header = Header(
            self.identity.log_id,
            self._segment,
            previous.group + 1,
            self._last_index,
            self._offset,
            previous.end,
            previous.chain,
            encoder.length,
            self._capacity + SECTOR,
        )
        name = segment_name(self._segment)
        self.directory.write_at(name, self._offset, encode_group(header, encoder.parts))
        self.directory.sync(name)
        self._position = Position(self._segment, header.end, header.group, encoder.chain)
        if self._segment > previous.segment > 0:
            self._close_segment(previous.segment)
        self._offset = align(header.end)
        self._highest_index.setdefault(self._segment, 0)
        self._is_poisoned = False

    def _close_segment(self, segment: int) -> None:
        """Write a segment's closing marker, which indicates that another segment follows.

        Recovery uses the marker to detect a missing segment. The marker overwrites existing bytes,
        so it can be written even if the disk is full.
        """
        name = segment_name(segment)
        closing = encode_closing(self.identity.log_id, segment)
        self.directory.write_at(name, self.directory.size(name) - SECTOR, closing)
        self.directory.sync(name)

    def _record_write(self, saves: Sequence[Save], mark: Mark | None) -> None:
        """Update the in-memory state after a write, and delete obsolete files."""
        highest = self._highest_index
        for save in saves:
            if save.hard_state is not None:
                self._hard_state = save.hard_state
            if save.snapshot is not None:
                self._highest_index = highest = dict.fromkeys(highest, 0)
                self._last_index = 0
            if save.entries:
                self._last_index = save.entries[-1].index
                highest[self._segment] = max(highest[self._segment], save.entries[-1].index)
        if mark is not None:
            self._replace_mark(mark)
            self.drop_through(mark.snapshot.index)
        self._note_log(_cluster_id(mark and mark.snapshot, saves))

    def _replace_mark(self, mark: Mark) -> None:
        old = self._mark
        self._mark = mark
        if old is not None and old.name != mark.name:
            with suppress(FileNotFoundError):
                self.directory.unlink(old.name)

    # Segments

    def _roll_segment(self, need: int) -> None:
        self._wait_for_spare()
        if self._spare_bytes < need:
            # The log waits for this file, so `spare_bytes_max` doesn't limit its size.
            self.with_retries(partial(self._make_spare, max(need, self._sizes.first)))
        self._segment += 1
        # The new name may need a new block in the directory.
        self.with_retries(partial(self.directory.rename, SPARE, segment_name(self._segment)))
        self.directory.sync_directory()
        self._capacity = self._spare_bytes - SECTOR
        self._spare_bytes = 0
        self._offset = 0

    def _next_segment_bytes(self) -> int:
        return min(max(self._sizes.first, 2 * (self._capacity + SECTOR)), self._sizes.largest)

    def _make_spare(self, size: int) -> None:
        self._spare_bytes = 0
        try:
            self.directory.create(SPARE, size)
            self.directory.sync(SPARE)
        except OSError:
            self._discard(SPARE)
            raise
        self._spare_bytes = size
        self.shortage = None

    def _prepare(self) -> None:
        """Create the next segment, falling back to the minimum size if disk space is short."""
        try:
            shortage = OSError(errno.ENOSPC, "No space left on device")
            bytes_max = self.spare_bytes_max()
            for size in sorted({self._next_segment_bytes(), self._sizes.first}, reverse=True):
                try:
                    if size <= bytes_max:
                        self._make_spare(size)
                        break
                except OSError as error:
                    shortage = error.with_traceback(None)
            else:
                self.shortage = shortage
        finally:
            self._is_preparing = False

    def _discard(self, name: str) -> None:
        """Delete a partially written file, if it exists, to reclaim disk space."""
        with suppress(OSError):
            self.directory.unlink(name)

    # Identity

    def _note_log(self, cluster_id: bytes) -> None:
        """Record in the identity file that a log exists.

        If the log later goes missing, recovery can then detect the loss.
        """
        if cluster_id:
            self._update_identity(self.identity._replace(cluster_id=cluster_id, has_log=True))

    def _update_identity(self, identity: Identity) -> None:
        if identity != self.identity:
            self.with_retries(partial(write_identity, self.directory, identity))
            self.identity = identity


def is_full(error: OSError) -> bool:
    """Return whether an error means that the disk is full."""
    return error.errno in (errno.ENOSPC, errno.EDQUOT)


def _at_once(task: Callable[[], None]) -> Callable[[], None]:
    task()
    return _no_wait


def _no_wait() -> None:
    """Do nothing. The task has already finished, so there is no need to wait."""


def _cluster_id(snapshot: Snapshot | None, saves: Iterable[Save | Restored]) -> bytes:
    """Return the cluster id recorded in the log, or b"" if it isn't known yet."""
    for save in saves:
        if save.entries and save.entries[0].kind == FOUND:
            return save.entries[0].payload[:CLUSTER_ID_BYTES]
    return b"" if snapshot is None else snapshot.configuration.cluster_id
