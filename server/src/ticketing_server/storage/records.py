"""Encodes and decodes the groups and records of the write-ahead log. See spec/FORMATS.md."""

from collections.abc import Sequence
from struct import Struct
from typing import NamedTuple
from zlib import crc32

from ticketing_server.protocol import formats_gen as formats
from ticketing_server.raft.configuration import CLUSTER_ID_BYTES, Configuration
from ticketing_server.raft.messages import Entry, HardState, Snapshot
from ticketing_server.raft.saves import Save

SECTOR = formats.SECTOR_BYTES
MAGIC = formats.GROUP_MAGIC
_CLOSING_MAGIC = formats.CLOSING_MAGIC
SNAPSHOT_PREFIX = formats.SNAPSHOT_PREFIX

ENTRY = formats.RECORD_ENTRY
HARD_STATE = formats.RECORD_HARD_STATE
MARK = formats.RECORD_MARK
INSTALL = formats.RECORD_INSTALL

_HEADER = formats.GROUP_HEADER_HEAD
_HEADER_CRC = _CHAIN = formats.CRC
HEADER_BYTES = _HEADER.size + _HEADER_CRC.size
_CLOSING = formats.CLOSING_HEAD
_MEMBER = formats.MEMBER_HEAD
_FRAME = formats.RECORD_HEAD
# A record's type and length are packed in the same call as the start of its body.
_ENTRY, _HARD_STATE, _MARK = (
    Struct(_FRAME.format + body.format.removeprefix(">"))
    for body in (formats.ENTRY_RECORD_HEAD, formats.HARD_STATE_HEAD, formats.MARK_HEAD)
)

_ENTRY_REST = _ENTRY.size - _FRAME.size
ENTRY_OVERHEAD = _ENTRY.size + _CHAIN.size
HARD_STATE_BYTES = _HARD_STATE.size + _CHAIN.size
MARK_BYTES = _MARK.size + CLUSTER_ID_BYTES + 255 * _MEMBER.size + _CHAIN.size
"""The maximum size of a `MARK` or `INSTALL` record."""


class Header(NamedTuple):
    """The header of a group of records that are written and synced together."""

    log_id: int
    segment: int
    group: int
    """The record group's sequence number. Numbering doesn't restart in a new segment."""
    last_index: int
    """The index of the last log entry before this record group."""
    offset: int
    """The record group's offset within its segment."""
    previous_end: int
    """The offset at which the previous record group ends.

    That group may be in this segment or the previous one.
    """
    chain: int
    """The running CRC before the group's first record."""
    length: int
    """The total size of the records in the group."""
    segment_bytes: int
    """The segment's file size in bytes."""

    @property
    def begin(self) -> int:
        """The offset of the group's first record within the segment."""
        return self.offset + HEADER_BYTES

    @property
    def end(self) -> int:
        """The last record's end offset within the segment."""
        return self.offset + HEADER_BYTES + self.length


class Mark(NamedTuple):
    """A snapshot's metadata, along with its file size and CRC."""

    snapshot: Snapshot
    file_bytes: int
    file_crc: int

    @property
    def name(self) -> str:
        """The snapshot's file name."""
        return f"{SNAPSHOT_PREFIX}{self.snapshot.index:020d}-{self.file_crc:08x}"

    def matches(self, file: bytes) -> bool:
        """Return whether these are the bytes that were written."""
        return len(file) == self.file_bytes and crc32(file) == self.file_crc


type Record = Entry | HardState | tuple[int, Mark]
"""A decoded record.

A snapshot `Mark` is paired with its record type, `MARK` or `INSTALL`.
"""


def align(offset: int) -> int:
    """Round an offset up to the next sector boundary."""
    return -(-offset // SECTOR) * SECTOR


def encode_header(header: Header) -> bytes:
    """Encode a record group's header."""
    head = _HEADER.pack(MAGIC, *header)
    return head + _HEADER_CRC.pack(crc32(head))


def decode_header(data: bytes, offset: int, log_id: int, segment: int) -> Header | None:
    """Return the header at the given offset in a segment.

    Return None if there is no valid header, or if the header belongs to another log or position.
    """
    if not data.startswith(MAGIC, offset) or len(data) < offset + HEADER_BYTES:
        return None
    _, *fields = _HEADER.unpack_from(data, offset)
    header = Header(*fields)
    (crc,) = _HEADER_CRC.unpack_from(data, offset + _HEADER.size)
    if crc != crc32(data[offset : offset + _HEADER.size]):
        return None
    if (header.log_id, header.segment, header.offset) != (log_id, segment, offset):
        return None
    return header


def encode_closing(log_id: int, segment: int) -> bytes:
    """Return a segment's closing marker, which fills its last sector."""
    closing = _CLOSING.pack(_CLOSING_MAGIC, log_id, segment)
    return (closing + _HEADER_CRC.pack(crc32(closing))).ljust(SECTOR, b"\0")


def is_closed(data: bytes, log_id: int, segment: int) -> bool:
    """Return whether a segment has a closing marker, meaning that another segment follows."""
    return data[-SECTOR:] == encode_closing(log_id, segment)


class Encoder:
    """Encodes one group of records and updates the running CRC."""

    def __init__(self, chain: int) -> None:
        """`chain` is the running CRC after the previous record."""
        self.chain = chain
        self.parts: list[bytes] = []
        self.length = 0

    def save(self, save: Save, mark: Mark | None) -> None:
        """Add the records for `save`. `mark` describes its snapshot, if it has one.

        The term and vote are written first. If the write is interrupted, the log therefore never
        contains the entries without their term and vote.
        """
        if save.hard_state is not None:
            self.hard_state(save.hard_state)
        if mark is not None:
            self.mark(INSTALL, mark)
        if save.entries:
            self.entries(save.entries)

    def entries(self, entries: Sequence[Entry]) -> None:
        """Add a record for each log entry."""
        chain = self.chain
        length = self.length
        put = self.parts.append
        for entry in entries:
            payload = entry.payload
            size = len(payload)
            head = _ENTRY.pack(
                ENTRY, _ENTRY_REST + size, entry.index, entry.term, entry.stamp, entry.kind
            )
            chain = crc32(payload, crc32(head, chain))
            put(head)
            put(payload)
            put(_CHAIN.pack(chain))
            length += ENTRY_OVERHEAD + size
        self.chain = chain
        self.length = length

    def hard_state(self, state: HardState) -> None:
        """Add a record containing the Raft term and vote."""
        voted = state.vote is not None
        self._put(
            _HARD_STATE.pack(
                HARD_STATE, _HARD_STATE.size - _FRAME.size, state.term, voted, state.vote or 0
            )
        )

    def mark(self, kind: int, mark: Mark) -> None:
        """Add a record that identifies the current snapshot. `kind` is `MARK` or `INSTALL`."""
        snapshot = mark.snapshot
        configuration = snapshot.configuration
        rest = b"".join(
            (configuration.cluster_id, *(_MEMBER.pack(*member) for member in configuration.members))
        )
        head = _MARK.pack(
            kind,
            _MARK.size - _FRAME.size + len(rest),
            snapshot.index,
            snapshot.term,
            snapshot.stamp,
            mark.file_bytes,
            mark.file_crc,
            configuration.slots,
            len(configuration.cluster_id),
            len(configuration.members),
        )
        self._put(head + rest)

    def _put(self, data: bytes) -> None:
        self.chain = crc32(data, self.chain)
        self.parts += (data, _CHAIN.pack(self.chain))
        self.length += len(data) + _CHAIN.size


def encode_group(header: Header, parts: Sequence[bytes]) -> bytes:
    """Encode a group of records, padded to a whole number of sectors."""
    padding = align(header.end) - header.end
    return b"".join((encode_header(header), *parts, bytes(padding)))


def decode_record(
    data: memoryview, offset: int, end: int, chain: int
) -> tuple[Record, int, int] | None:
    """Decode the record at an offset.

    Return the record, its end offset and the updated running CRC, or None if the record is corrupt.
    """
    end = min(end, len(data))
    if offset + _FRAME.size > end:
        return None
    kind, length = _FRAME.unpack_from(data, offset)
    body = offset + _FRAME.size + length
    if body + _CHAIN.size > end:
        return None
    chain = crc32(data[offset:body], chain)
    if _CHAIN.unpack_from(data, body)[0] != chain:
        return None
    record = _decode(kind, data[offset:body])
    return None if record is None else (record, body + _CHAIN.size, chain)


def _decode(kind: int, data: memoryview) -> Record | None:
    if kind == ENTRY and len(data) >= _ENTRY.size:
        _, _, index, term, stamp, entry_kind = _ENTRY.unpack_from(data)
        return Entry(index, term, entry_kind, stamp, bytes(data[_ENTRY.size :]))
    if kind == HARD_STATE and len(data) == _HARD_STATE.size:
        _, _, term, voted, vote = _HARD_STATE.unpack(data)
        return HardState(term, vote if voted else None)
    if kind in (MARK, INSTALL) and len(data) >= _MARK.size:
        return _decode_mark(data)
    return None


def _decode_mark(data: memoryview) -> tuple[int, Mark] | None:
    kind, _, index, term, stamp, size, crc, slots, id_bytes, count = _MARK.unpack_from(data)
    members = _MARK.size + id_bytes
    if len(data) != members + count * _MEMBER.size:
        return None
    configuration = Configuration(
        bytes(data[_MARK.size : members]), tuple(_MEMBER.iter_unpack(data[members:])), slots
    )
    return kind, Mark(Snapshot(index, term, stamp, configuration), size, crc)
