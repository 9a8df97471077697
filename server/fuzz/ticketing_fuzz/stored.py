"""Fuzz targets for data read from disk or backups: snapshots and the write-ahead log.

This data contains checksums, which a fuzzer can't guess. The targets add valid checksums so that
the fuzzer can reach the code beyond checksum verification.
"""

from collections.abc import Iterator, Sequence
from struct import Struct
from zlib import crc32

from ticketing_server.cluster import entries, snapshot_file
from ticketing_server.cluster.replica import Replica
from ticketing_server.raft.configuration import Configuration
from ticketing_server.raft.messages import BATCH, NOOP, Entry, HardState, Snapshot
from ticketing_server.storage import records
from ticketing_server.storage.directory import UnusableDirectory
from ticketing_server.storage.wal import read_log, segment_name
from ticketing_server.table import batches
from ticketing_server.table.link import TableLink

from ticketing_fuzz.clients import LIMITS, new_links
from ticketing_fuzz.steps import pack, spec_frames, unpack

LOG_ID = 5
NEW_GROUP, DAMAGE = 0x40, 0x80
"""Flags in the action byte of each fuzz input step. `NEW_GROUP` starts a new group of log records.
`DAMAGE` overwrites part of the log with the step's data."""
_CLUSTER = Configuration(b"c" * 16, ((0, 7), (1, 8), (2, 9)), 3)
_CRC = Struct(">I")
_SEGMENT_BYTES = 16 * records.SECTOR
_HOUR_NS = 3_600_000_000_000


def snapshot(data: bytes) -> None:
    """Read a snapshot file. If it is valid, its lock table must survive a save/load round trip."""
    try:
        _, replica = snapshot_file.read(data + _CRC.pack(crc32(data)))
    except ValueError:
        return
    image = replica.dump()
    assert Replica.load(image).dump() == image, "a table is not what it was when it is saved again"


def snapshot_seeds() -> Iterator[bytes]:
    """Yield a series of snapshot files, each containing more state than the previous one.

    The checksums are omitted, because the fuzz target adds them.
    """
    plain = [TableLink(1, number, bytes([number]) * 8, leaves=number == 2) for number in (1, 2, 3)]
    yield from _snapshots(1, plain, b"ASR")
    yield from _snapshots(entries.TABLE_VERSION, new_links(), b"MAS")


def _snapshots(version: int, links: list[TableLink], ops: bytes) -> Iterator[bytes]:
    replica = Replica()
    replica.apply(Entry(1, 1, NOOP, _HOUR_NS, entries.encode_noop(LIMITS, 0, 0, version)))
    replica.apply(Entry(2, 1, BATCH, _HOUR_NS, batches.encode(map(batches.connect, links))))
    for frame in (frame for op in ops for frame in spec_frames(5, "client") if frame[0] == op):
        payload = batches.encode([batches.frames(link, frame, []) for link in links])
        try:
            replica.apply(Entry(replica.index + 1, 1, BATCH, _HOUR_NS, payload))
        except ValueError:
            continue  # One of the malformed frames.
        replica.table.forget_events()
        meta = Snapshot(replica.index, 1, _HOUR_NS, _CLUSTER)
        yield snapshot_file.encode(meta, replica.dump())[: -_CRC.size]


class _Files:
    """A stub directory containing a single log segment."""

    label = "/fuzz"

    def __init__(self, segment: bytes) -> None:
        self._segment = segment

    def list(self) -> Sequence[str]:
        return [segment_name(1)]

    def size(self, name: str) -> int:
        return len(self._segment)

    def read(self, name: str) -> bytes:
        return self._segment

    def _never(self, *_: object) -> None:
        raise AssertionError("reading a log changes nothing")

    create = write_at = sync = rename = unlink = sync_directory = _never


def log(data: bytes) -> None:
    """Read a log whose records have valid checksums, and create a snapshot from it."""
    try:
        found = read_log(_Files(_segment(data)), LOG_ID)
        if found.replay.entries:
            snapshot_file.make(None, found.replay.entries, found.replay.last_index)
    except UnusableDirectory, ValueError:
        return


def _segment(data: bytes) -> bytes:
    """Build a log segment from the records in an input.

    Steps with the `DAMAGE` flag corrupt parts of the segment.
    """
    groups: list[list[bytes]] = [[]]
    damages = []
    for what, fed in unpack(data):
        if what & DAMAGE:
            damages.append(fed)
            continue
        if what & NEW_GROUP:
            groups.append([])
        groups[-1].append(bytes((what % NEW_GROUP,)) + len(fed).to_bytes(4, "big") + fed)
    segment = bytearray()
    chain = end = LOG_ID & 0xFFFFFFFF
    end = 0
    for number, group in enumerate(groups, 1):
        parts, first = [], chain
        for record in group:
            chain = crc32(record, chain)
            parts += [record, _CRC.pack(chain)]
        length = sum(map(len, parts))
        header = records.Header(
            LOG_ID, 1, number, 0, len(segment), end, first, length, _SEGMENT_BYTES
        )
        end = header.end
        segment += records.encode_group(header, parts)
    segment += bytes(max(0, _SEGMENT_BYTES - len(segment)))
    for damage in damages:
        offset = int.from_bytes(damage[:2], "big")
        segment[offset : offset + len(damage) - 2] = damage[2:]
    return bytes(segment)


def log_seeds() -> Iterator[bytes]:
    """Yield inputs for `log` that contain every kind of record."""
    noop = entries.encode_noop(LIMITS, 0, 0)
    frames = spec_frames(5, "client")
    frame = b"".join(next(frame for frame in frames if frame[0] == op) for op in b"AMQ")
    link = new_links()[0]
    batch = batches.encode([batches.connect(link), batches.frames(link, frame, [])])
    encoder = records.Encoder(0)
    encoder.hard_state(HardState(1, 7))
    encoder.entries([Entry(1, 1, NOOP, _HOUR_NS, noop), Entry(2, 1, BATCH, _HOUR_NS, batch)])
    encoder.mark(records.MARK, records.Mark(Snapshot(2, 1, _HOUR_NS, _CLUSTER), 10, 11))
    encoder.entries([Entry(3, 1, BATCH, _HOUR_NS, b"")])
    encoder.mark(records.INSTALL, records.Mark(Snapshot(9, 1, _HOUR_NS, _CLUSTER), 10, 11))
    written = b"".join(encoder.parts)
    steps = []
    while written:
        end = 5 + int.from_bytes(written[1:5], "big")
        steps.append((written[0], written[5:end]))
        written = written[end + _CRC.size :]
    yield pack(*steps)
    yield pack(*((kind | NEW_GROUP, body) for kind, body in steps))
    yield pack(*steps, (DAMAGE, b"\x00\x50damage"))
    for step in steps:
        yield pack(step)
