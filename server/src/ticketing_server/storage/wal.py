"""Reads a write-ahead log, finds its end, and checks that it is complete."""

from dataclasses import dataclass, field
from typing import NamedTuple

from ticketing_server.protocol import formats_gen as formats
from ticketing_server.raft.messages import Entry, HardState
from ticketing_server.storage.directory import START_EMPTY, Directory, UnusableDirectory
from ticketing_server.storage.records import (
    INSTALL,
    SECTOR,
    Header,
    Mark,
    Record,
    align,
    decode_header,
    decode_record,
    is_closed,
)

PREFIX = formats.SEGMENT_PREFIX
REJOIN = (
    "The node may have lost something that it promised, so it can't continue with this directory. "
    + START_EMPTY
)


class Position(NamedTuple):
    """The end position of a write-ahead log."""

    segment: int
    end: int
    """The last record's end offset within the segment."""
    group: int
    chain: int


@dataclass
class Replay:
    """The state rebuilt from the log records read so far."""

    hard_state: HardState = field(default_factory=HardState)
    mark: Mark | None = None
    entries: list[Entry] = field(default_factory=list)
    highest_index: dict[int, int] = field(default_factory=dict)
    """The highest log entry index in each segment."""
    last_index: int = 0
    """The index of the last entry, which may be in a segment that was deleted."""
    changed_in: int = 0
    """The last segment with an entry or an installed snapshot, or 0."""

    def apply(self, record: Record, segment: int) -> None:
        """Apply a record, raising `ValueError` if it is an out-of-sequence log entry."""
        if isinstance(record, Entry):
            self._entry(record, segment)
        elif isinstance(record, HardState):
            self.hard_state = record
        else:
            kind, self.mark = record
            if kind == INSTALL:
                self.entries.clear()
                self.last_index = 0
                self.changed_in = segment
                self.highest_index = dict.fromkeys(self.highest_index, 0)

    def _entry(self, entry: Entry, segment: int) -> None:
        entries = self.entries
        if entries:
            # The first entries may be missing, because old segments are deleted.
            kept = max(0, entry.index - entries[0].index)
            if kept > len(entries):
                raise ValueError(
                    f"entry {entry.index} follows {entries[0].index} to {entries[-1].index}"
                )
            del entries[kept:]
        entries.append(entry)
        self.last_index = entry.index
        self.changed_in = segment
        self.highest_index[segment] = max(self.highest_index.get(segment, 0), entry.index)


class Torn(NamedTuple):
    """Trailing bytes in the log that don't form a complete record."""

    segment: int
    offset: int
    data: bytes


@dataclass
class Recovered:
    """The result of reading a write-ahead log."""

    replay: Replay
    position: Position
    segment_bytes: int
    """The size of the last segment; 0 if nothing was ever written."""
    last_group: int
    """The start offset of the last record group."""
    last_bytes: bytes
    """The bytes of the last record group, up to the end of its last complete record."""
    torn: list[Torn]
    segments: list[int]
    """The sequence numbers of the non-empty segments, in ascending order."""
    surplus: list[int]
    """The sequence numbers of segments that are not part of the log.

    These segments are either unused or left over from an interrupted deletion.
    """


class Damaged(Exception):
    """Raised if part of the current segment can't be read."""

    def __init__(self, offset: int, what: str) -> None:
        """`offset` is the position of the damage, and `what` describes it."""
        super().__init__(what)
        self.offset = offset
        self.what = what


def segment_name(segment: int) -> str:
    """Return a segment's file name."""
    return f"{PREFIX}{segment:012d}"


def segments_of(directory: Directory) -> list[int]:
    """Return all segment numbers in ascending order."""
    names = {name for name in directory.list() if name.startswith(PREFIX)}
    numbers = {name.removeprefix(PREFIX) for name in names}
    found = {int(number) for number in numbers if number.isdecimal()}
    return sorted(number for number in found if segment_name(number) in names)


def beginning(log_id: int) -> Position:
    """Return the end position of an empty log."""
    return Position(0, 0, 0, log_id & 0xFFFFFFFF)


def read_log(directory: Directory, log_id: int, *, is_live: bool = False) -> Recovered:
    """Read the entire log.

    Raise `UnusableDirectory` if a header or a record before the last record group is corrupt.

    If `is_live` is true, a store may be writing to the log concurrently. Data that looks corrupt is
    then assumed to be a write in progress, and is treated as the end of the log.
    """
    numbers = segments_of(directory)
    headerless: list[Torn] = []
    last: Header | None = None
    data = b""
    for number in reversed(numbers):
        data = directory.read(segment_name(number))
        last = last_header(data, log_id, number)
        if last is not None:
            break
        headerless.append(Torn(number, 0, data.rstrip(b"\0")))
    torn = [tail for tail in headerless if tail.data]
    if last is None:
        if numbers not in ([], [1]):
            raise refusal(directory, numbers[0], 0, "the whole log is unreadable")
        return Recovered(Replay(), beginning(log_id), 0, 0, b"", torn, [], numbers)
    if len(headerless) > 1:
        raise refusal(directory, headerless[-1].segment, 0, "the whole file is unreadable")
    if not is_live and is_closed(data, log_id, last.segment):
        raise _missing(directory, last.segment + 1)
    first = last.segment
    while first - 1 in numbers:
        first -= 1
    segments = list(range(first, last.segment + 1))
    # A live read may have missed the segment's first header, which a second read finds.
    reader = _Replayer(directory, log_id, first, {} if is_live else {last.segment: data})
    try:
        for number in segments[:-1]:
            reader.read_whole(number)
        damage = reader.read_last(data, last)
    except Damaged as error:
        if not is_live:
            raise refusal(directory, reader.segment, error.offset, error.what) from None
        damage = None
    if damage is not None:
        torn.append(Torn(last.segment, damage, data[damage:].rstrip(b"\0")))
    surplus = [number for number in numbers if number not in segments]
    last_bytes = data[last.offset : reader.position.end]
    return Recovered(
        reader.replay, reader.position, len(data), last.offset, last_bytes, torn, segments, surplus
    )


def refusal(directory: Directory, segment: int, offset: int, what: str) -> UnusableDirectory:
    """Return an error that says where the log is damaged and how to rejoin the cluster."""
    return UnusableDirectory(
        f"{directory.label}/{segment_name(segment)} is damaged at byte {offset} ({what}), and an "
        f"interrupted write can't be the reason. {REJOIN}"
    )


def _missing(directory: Directory, segment: int) -> UnusableDirectory:
    """Return an error for a segment that is missing or completely unreadable."""
    return UnusableDirectory(
        f"{directory.label}/{segment_name(segment)} is missing or unreadable, although the "
        f"previous segment says that it exists. {REJOIN}"
    )


def last_header(data: bytes, log_id: int, segment: int) -> Header | None:
    """Return the last valid header in a segment, or None."""
    for at in reversed(range(0, len(data), SECTOR)):
        if (header := decode_header(data, at, log_id, segment)) is not None:
            return header
    return None


class _Replayer:
    """Reads log segments in order, checking that no record group is out of sequence."""

    def __init__(
        self, directory: Directory, log_id: int, first: int, loaded: dict[int, bytes]
    ) -> None:
        """`first` is the oldest segment's number. `loaded` has the segments that are in memory."""
        self._directory = directory
        self._log_id = log_id
        self._loaded = loaded
        self.replay = Replay()
        self.segment = first
        self.position = beginning(log_id)
        self._knows_position = first == 1
        """Whether `position` is known.

        If older segments were deleted, the position is taken from the first remaining header. That
        header can't be checked against the previous record group, which no longer exists.
        """

    def read_whole(self, segment: int) -> None:
        """Read a log segment that is not the final one.

        The next segment's header gives the offset at which this segment's records end.
        """
        data = self._read(segment)
        del self._loaded[segment]
        self.segment = segment + 1
        next_header = self._header(self._read(segment + 1), 0)
        self.segment = segment
        offset = 0
        while True:
            header = self._enter_group(data, offset)
            stop = min(header.end, next_header.previous_end)
            self._replay_records(data, header, stop)
            if stop == next_header.previous_end:
                return
            offset = align(header.end)

    def read_last(self, data: bytes, last: Header) -> int | None:
        """Read the last segment.

        If it ends with an incomplete write, return the offset of that write. Otherwise, return
        None.
        """
        self.segment = last.segment
        offset = 0
        while offset < last.offset:
            header = self._enter_group(data, offset)
            self._replay_records(data, header, header.end)
            offset = align(header.end)
        header = self._enter_group(data, offset)
        try:
            self._replay_records(data, header, header.end)
        except Damaged:
            return self.position.end
        is_rest_blank = data.count(0, header.end) >= len(data) - header.end
        return None if is_rest_blank else header.end

    def _read(self, segment: int) -> bytes:
        """Return a segment's contents, and keep them until the segment is replayed."""
        if segment not in self._loaded:
            self._loaded[segment] = self._directory.read(segment_name(segment))
        return self._loaded[segment]

    def _header(self, data: bytes, offset: int) -> Header:
        header = decode_header(data, offset, self._log_id, self.segment)
        if header is None:
            raise Damaged(offset, "the header of a group is invalid")
        return header

    def _enter_group(self, data: bytes, offset: int) -> Header:
        """Return the next record group's header, or raise `Damaged` if it is out of sequence."""
        header = self._header(data, offset)
        size = header.segment_bytes
        if len(data) != size:
            what = f"the file has {len(data)} bytes instead of {size}"
            raise Damaged(min(len(data), size), what)
        previous = self.position
        continues = (
            header.group == previous.group + 1
            and header.previous_end == previous.end
            and header.chain == previous.chain
        )
        if self._knows_position and not continues:
            raise Damaged(offset, "a group doesn't continue the previous one")
        if not self._knows_position:
            self.replay.last_index = header.last_index
        self._knows_position = True
        self.position = Position(self.segment, header.begin, header.group, header.chain)
        return header

    def _replay_records(self, data: bytes, header: Header, stop: int) -> None:
        """Read a group's records up to offset `stop`."""
        view = memoryview(data)
        _, offset, group, chain = self.position
        while offset != stop:
            found = decode_record(view, offset, stop, chain)
            if found is None:
                raise Damaged(offset, "a record has changed")
            record, offset, chain = found
            try:
                self.replay.apply(record, self.segment)
            except ValueError as error:
                raise Damaged(offset, str(error)) from None
            self.position = Position(self.segment, offset, group, chain)
