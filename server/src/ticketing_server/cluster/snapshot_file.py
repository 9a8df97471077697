"""Reads and writes snapshot files: Raft metadata and the serialised replica. See spec/FORMATS.md.

`make` creates a new snapshot file from the previous one and the log. It runs in a separate process.
"""

from collections.abc import Iterable
from struct import error
from zlib import crc32

from ticketing_server.cluster.replica import Replica, table_version_of
from ticketing_server.protocol import formats_gen as formats
from ticketing_server.protocol.limits import TABLE_VERSION
from ticketing_server.raft.configuration import CLUSTER_ID_BYTES, Configuration
from ticketing_server.raft.messages import Entry, Snapshot
from ticketing_server.raft.state import changed
from ticketing_server.table.interface import Table
from ticketing_server.table.python.table import PythonTable

MAGIC = formats.SNAPSHOT_MAGIC
_META = formats.SNAPSHOT_HEADER_HEAD
_MEMBER = formats.MEMBER_HEAD
_LENGTH = formats.SNAPSHOT_BODY_HEAD
_CRC = formats.CRC


def encode(meta: Snapshot, image: bytes) -> bytes:
    """Encode a snapshot file, raising `ValueError` if `meta` has no cluster id."""
    configuration = meta.configuration
    if len(configuration.cluster_id) != CLUSTER_ID_BYTES:
        raise ValueError("a snapshot must belong to a cluster")
    members = configuration.members
    head = _META.pack(
        meta.index,
        meta.term,
        meta.stamp,
        configuration.cluster_id,
        configuration.slots,
        len(members),
    )
    body = b"".join(
        (
            MAGIC,
            head,
            *(_MEMBER.pack(*member) for member in members),
            _LENGTH.pack(len(image)),
            image,
        )
    )
    return body + _CRC.pack(crc32(body))


def decode(data: bytes) -> tuple[Snapshot, bytes]:
    """Return the metadata and the serialised replica from a snapshot file.

    Raise `ValueError` if the file is corrupt.
    """
    if data[: len(MAGIC)] != MAGIC:
        raise ValueError("not a snapshot of this version: its header doesn't match")
    if crc32(data[: -_CRC.size]) != int.from_bytes(data[-_CRC.size :], "big"):
        raise ValueError("the snapshot is damaged: its checksum doesn't match")
    try:
        at = len(MAGIC)
        index, term, stamp, cluster_id, slots, count = _META.unpack_from(data, at)
        at += _META.size
        members = []
        for _ in range(count):
            members.append(_MEMBER.unpack_from(data, at))
            at += _MEMBER.size
        (length,) = _LENGTH.unpack_from(data, at)
        at += _LENGTH.size
    except error as problem:
        raise ValueError(f"the snapshot can't be read: {problem}") from None
    if at + length + _CRC.size != len(data):
        raise ValueError(
            f"the snapshot has {len(data)} bytes, which doesn't match the sizes of its parts"
        )
    configuration = Configuration(cluster_id, tuple(members), slots)
    return Snapshot(index, term, stamp, configuration), data[at : at + length]


def stated_size(head: bytes) -> int | None:
    """Return the size of the snapshot file that begins with `head`, or None if none does."""
    try:
        count = _META.unpack_from(head, len(MAGIC))[-1]
        at = len(MAGIC) + _META.size + count * _MEMBER.size
        size: int = at + _LENGTH.size + _LENGTH.unpack_from(head, at)[0] + _CRC.size
    except error:
        return None
    return size if head.startswith(MAGIC) else None


def read(data: bytes, table_type: type[Table] = PythonTable) -> tuple[Snapshot, Replica]:
    """Load the metadata and the replica from a snapshot file.

    Raise `ValueError` if the file is corrupt.
    """
    meta, image = decode(data)
    replica = Replica.load(image, table_type)
    if (replica.index, replica.stamp) != (meta.index, meta.stamp):
        raise ValueError(
            f"the snapshot's header is at entry {meta.index}, but its table is at entry"
            f" {replica.index}"
        )
    return meta, replica


def restore(expected: Snapshot | None, data: bytes | None, table_type: type[Table]) -> Replica:
    """Return the replica with which a log begins. Raise `ValueError` if its file doesn't match."""
    if expected is None:
        return Replica(table_type)
    if data is None:
        raise ValueError(f"the log begins after entry {expected.index}, but there is no snapshot")
    meta, replica = read(data, table_type)
    if meta != expected:
        raise ValueError(
            f"the snapshot ends at entry {meta.index}, but the log begins after entry"
            f" {expected.index}"
        )
    return replica


def is_newer(data: bytes) -> bool:
    """Return whether a file has the format of a newer release."""
    if data.startswith(MAGIC[:-1]) and data[: len(MAGIC)] > MAGIC:
        return True
    try:
        return table_version_of(decode(data)[1]) > TABLE_VERSION
    except ValueError:
        return False


def make(
    previous: bytes | None,
    entries: Iterable[Entry],
    index: int,
    table_type: type[Table] = PythonTable,
) -> tuple[bytes, bytes]:
    """Build a snapshot by replaying the log up to entry `index`.

    `previous` is the previous snapshot file, if any. `entries` may contain more entries than are
    needed. Return the new file's contents and the replica's checksum. Raise `ValueError` if a
    required entry is missing or invalid.
    """
    meta, replica = replay(previous, entries, index, table_type)
    return encode(meta, replica.dump()), replica.checksum


def replay(
    previous: bytes | None, entries: Iterable[Entry], index: int, table_type: type[Table]
) -> tuple[Snapshot, Replica]:
    """Like `make`, but return the state instead of its file."""
    replica = Replica(table_type)
    configuration = Configuration()
    if previous is not None:
        meta, replica = read(previous, table_type)
        configuration = meta.configuration
    for entry in entries:
        if entry.index > index:
            break
        if entry.index <= replica.index:
            continue
        replica.apply(entry)
        replica.table.forget_events()
        configuration = changed(configuration, entry)
    if replica.index != index:
        raise ValueError(
            f"the log reaches entry {replica.index}, but the snapshot needs entry {index}"
        )
    return Snapshot(replica.index, replica.term, replica.stamp, configuration), replica
