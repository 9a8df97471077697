"""A node's lock table, together with its log position.

A replica's state depends only on the entries it has applied, so two replicas that have applied the
same entries serialise to the same bytes and have the same checksum.
"""

import hashlib
from collections.abc import Iterator, Sequence

from ticketing_server.cluster import entries
from ticketing_server.protocol import formats_gen as formats
from ticketing_server.raft.messages import BATCH, NOOP, Entry
from ticketing_server.table.batches import TurnRun
from ticketing_server.table.interface import Replies, Table
from ticketing_server.table.python.table import PythonTable

CHECKSUM_BYTES = formats.CHECKSUM_BYTES
STAMP_END = 1 << 63
"""Cluster time must stay below this value, so that deadlines can be serialised."""
_FIRST_TOKEN = 1
_HEAD = formats.REPLICA_HEAD


def _checksum(data: bytes) -> bytes:
    # Memory mode imports this module too, and must work in a Python without `hashlib.blake2b`.
    return hashlib.blake2b(data, digest_size=CHECKSUM_BYTES, usedforsecurity=False).digest()


def checksum_problem() -> str:
    """Return why this Python can't apply a log, as the words that follow a subject, or nothing."""
    try:
        _checksum(b"")
    except (AttributeError, TypeError, ValueError) as error:
        return (
            "needs the hash function BLAKE2b, which this Python lacks or blocks, as in FIPS mode"
            f" ({error}). Use another Python, or ticketingd"
        )
    return ""


def table_version_of(image: bytes) -> int:
    """Return the table version of the output of `Replica.dump`, or 0 if it is cut short."""
    return int.from_bytes(image[_HEAD.size : _HEAD.size + 1], "big")


class Replica:
    """The lock table state as of a given log entry."""

    def __init__(self, table_type: type[Table] = PythonTable) -> None:
        """Create the initial state."""
        self.table = table_type(_FIRST_TOKEN)
        self.index = 0
        self.term = 0
        self.stamp = 0
        """The last applied entry's cluster time, which serves as the lock table's clock."""
        self.checksum = bytes(CHECKSUM_BYTES)
        """A running checksum of all replies produced by the entries applied so far."""

    def apply(
        self, entry: Entry, runs: Sequence[TurnRun] | None = None, replies: Replies | None = None
    ) -> None:
        """Apply the next log entry. See `Table.apply_batch` for `runs` and `replies`."""
        if entry.index != self.index + 1:
            raise ValueError(f"entry {entry.index} doesn't follow {self.index}")
        if entry.stamp >= STAMP_END:
            raise ValueError(
                f"the time of entry {entry.index} must be less than {STAMP_END} ns (got"
                f" {entry.stamp})"
            )
        if entry.kind == BATCH:
            effects = self.table.apply_batch(entry.payload, entry.term, entry.stamp, runs, replies)
            summed = b"".join((self.checksum, entry.index.to_bytes(8, "big"), effects))
            self.checksum = _checksum(summed)
        elif entry.kind == NOOP:
            noop = entries.decode_noop(entry.payload, entry.term)
            if noop.table_version > entries.TABLE_VERSION:
                raise ValueError(
                    f"entry {entry.index} needs table version {noop.table_version}, "
                    f"this server has {entries.TABLE_VERSION}"
                )
            self.table.begin_term(noop.term, entry.stamp)
        self.index = entry.index
        self.term = entry.term
        self.stamp = entry.stamp

    def dump(self) -> bytes:
        """Serialise the whole state. Replicas in the same state produce identical bytes."""
        return b"".join(self.pieces())

    def pieces(self) -> Iterator[bytes]:
        """Yield the result of `dump` in chunks.

        All chunks reflect the state at the time the first one is produced.
        """
        rest = self.table.pieces()
        head = _HEAD.pack(self.index, self.term, self.stamp, self.checksum)
        yield head + next(rest)
        yield from rest

    @classmethod
    def load(cls, image: bytes, table_type: type[Table] = PythonTable) -> Replica:
        """Create a replica from the output of `dump`. Raise `ValueError` if it is invalid."""
        if len(image) < _HEAD.size:
            raise ValueError(f"an image must have at least {_HEAD.size} bytes (got {len(image)})")
        replica = cls(table_type)
        replica.index, replica.term, replica.stamp, replica.checksum = _HEAD.unpack_from(image)
        replica.table = table_type.load(image[_HEAD.size :])
        return replica
