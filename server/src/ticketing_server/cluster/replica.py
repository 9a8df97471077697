"""A node's lock table, together with its log position.

A replica's state depends only on the entries it has applied, so two replicas that have applied the
same entries serialise to the same bytes and have the same checksum.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from hashlib import blake2b
from struct import Struct

from ticketing_server.cluster import entries
from ticketing_server.raft.messages import BATCH, NOOP, Entry
from ticketing_server.table import image as table_image
from ticketing_server.table.lock_table import LockTable, Run
from ticketing_server.table.native import NativeTable

CHECKSUM_BYTES = 16
STAMP_END = 1 << 63
"""Cluster time must stay below this value, so that deadlines can be serialised."""
_FIRST_TOKEN = 1
_HEAD = Struct(f">QQQ{CHECKSUM_BYTES}s")
_EFFECT = Struct(">QI")


class Replica:
    """The lock table state as of a given log entry."""

    def __init__(self, *, native: bool = False) -> None:
        """Create the initial state, using the compiled lock table if `native` is true."""
        self.table: LockTable | NativeTable
        self.table = NativeTable(_FIRST_TOKEN) if native else LockTable(_FIRST_TOKEN)
        self.index = 0
        self.term = 0
        self.stamp = 0
        """The last applied entry's cluster time, which serves as the lock table's clock."""
        self.checksum = bytes(CHECKSUM_BYTES)
        """A running checksum of all replies produced by the entries applied so far."""

    def apply(
        self,
        entry: Entry,
        cache: Sequence[Run] | None = None,
        replies: list[tuple[int, bytes]] | None = None,
    ) -> None:
        """Apply the next log entry.

        If the entry's commands are already parsed, pass them as `cache`; the Python lock table then
        reuses their `Link` objects. If `replies` is given, replies are appended to it as
        (connection number, data) pairs.
        """
        if entry.index != self.index + 1:
            raise ValueError(f"entry {entry.index} doesn't follow {self.index}")
        if entry.stamp >= STAMP_END:
            raise ValueError(
                f"the time of entry {entry.index} must be less than {STAMP_END} ns (got"
                f" {entry.stamp})"
            )
        if entry.kind == BATCH:
            if isinstance(self.table, LockTable):
                effects = _apply(self.table, entry, cache, replies)
            else:
                effects = _apply_natively(self.table, entry, replies)
            summed = b"".join((self.checksum, entry.index.to_bytes(8, "big"), effects))
            self.checksum = blake2b(summed, digest_size=CHECKSUM_BYTES).digest()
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

    def forget_events(self) -> None:
        """Discard the lock table's pending events and its list of rejected connections.

        These are by-products of applying a log entry, and only the leader that proposed that entry
        needs them.
        """
        # Bypass the compiled table's wrapper, which would convert each event to a Python `Event`.
        table = self.table if isinstance(self.table, LockTable) else self.table.core
        table.take_refused()
        table.take_events()

    def dump(self) -> bytes:
        """Serialise the whole state. Replicas in the same state produce identical bytes."""
        return b"".join(self.pieces())

    def pieces(self) -> Iterator[bytes]:
        """Yield the result of `dump` in chunks.

        All chunks reflect the state at the time the first one is produced.
        """
        table = self.table
        rest = table_image.pieces(table) if isinstance(table, LockTable) else table.pieces()
        head = _HEAD.pack(self.index, self.term, self.stamp, self.checksum)
        yield head + next(rest)
        yield from rest

    def copy_cost(self) -> int:
        """Estimate how many microseconds `pieces` takes to yield its first chunk."""
        table = self.table
        return table_image.copy_cost(table) if isinstance(table, LockTable) else table.copy_cost()

    @classmethod
    def load(cls, image: bytes, *, native: bool = False) -> Replica:
        """Create a replica from the output of `dump`.

        Use the compiled lock table if `native` is true. Raise `ValueError` if `image` is invalid.
        """
        if len(image) < _HEAD.size:
            raise ValueError(f"an image must have at least {_HEAD.size} bytes (got {len(image)})")
        replica = cls(native=native)
        replica.index, replica.term, replica.stamp, replica.checksum = _HEAD.unpack_from(image)
        load = NativeTable.load if native else table_image.load
        replica.table = load(image[_HEAD.size :])
        return replica


def _apply(
    table: LockTable,
    entry: Entry,
    cache: Sequence[Run] | None,
    replies: list[tuple[int, bytes]] | None,
) -> bytes:
    """Apply a BATCH entry, and return its replies so that they can be checksummed."""
    runs = cache
    if runs is None:
        runs = entries.decode(entry.payload, entry.term, table.connections)
    dirty = table.dirty
    for link, _ in runs:
        if not link.dirty:
            link.dirty = True
            dirty.append(link)
    table.apply(entry.stamp, runs)
    effects = []
    for link in dirty:
        link.dirty = False
        out = link.out
        if out:
            data = b"".join(out)
            out.clear()
            effects.append(_EFFECT.pack(link.number, len(data)))
            effects.append(data)
            if replies is not None:
                replies.append((link.number, data))
    dirty.clear()
    return b"".join(effects)


def _apply_natively(
    table: NativeTable, entry: Entry, replies: list[tuple[int, bytes]] | None
) -> bytes:
    """Like `_apply`, but for the compiled lock table."""
    core = table.core
    core.apply(entry.payload, entry.term, entry.stamp)
    effects: bytes = core.effects()
    if replies is None:
        core.forget_replies()
    else:
        replies += core.take_replies()
    return effects
