"""Records every log entry that the nodes apply, and replays it on a reference table.

The first node to apply an entry adds it to the ledger. All other nodes must apply the same entry at
the same index, and end up in the same state. Leaders' replies must match the results of applying
those entries.
"""

from collections.abc import Callable
from typing import NamedTuple

from ticketing_server.cluster import founding
from ticketing_server.cluster.entries import decode_noop
from ticketing_server.cluster.replica import Replica
from ticketing_server.protocol import constants_gen as c
from ticketing_server.protocol import wire
from ticketing_server.raft.messages import BATCH, NOOP, Entry
from ticketing_server.table import batches
from ticketing_server.table.python.lock_table import LockTable

from ticketing_sim.beliefs import Beliefs
from ticketing_sim.node_view import ReplicaView
from ticketing_sim.raft_checks import RaftChecks
from ticketing_sim.schedule import Broken
from ticketing_sim.table_checks import Asked, TableChecks, asked_by
from ticketing_sim.table_view import view

_CONFIRMING = frozenset(
    (
        c.REPLY_GRANTED,
        c.REPLY_TIMED_OUT,
        c.REPLY_OVERLOADED,
        c.REPLY_RELEASED,
        c.REPLY_NOT_HELD,
        c.REPLY_EXTENDED,
        c.REPLY_CANCELLED,
        c.REPLY_DROPPED,
        c.REPLY_HOLDERS,
    )
)


class History(NamedTuple):
    """The checks of one cluster id. A recovery, or the loss of all disks, begins a new one."""

    ledger: Ledger
    raft_checks: RaftChecks


class Ledger:
    """Every log entry applied by any node, along with its results."""

    def __init__(self, count: Callable[[str], None], beliefs: Beliefs) -> None:
        self.entries: dict[int, Entry] = {}
        self.replica = Replica()
        self.checks = TableChecks(beliefs)
        self.commands = 0
        self._count = count
        self._checksums: dict[int, bytes] = {}
        self._said: dict[tuple[int, int], bytearray] = {}
        """The expected replies according to the log, keyed by term and connection number."""
        self._drained: dict[tuple[int, int], int] = {}
        """The same keys for the connections that a clean stop has closed, each with the number of
        reply bytes that it got."""

    @property
    def last(self) -> int:
        """The highest log index applied by any node."""
        return self.replica.index

    @property
    def table(self) -> LockTable:
        """The reference table."""
        table = self.replica.table
        assert isinstance(table, LockTable)
        return table

    def begin(self, image: bytes) -> None:
        """Start from the snapshot with which a cluster begins."""
        self.replica = Replica.load(image)
        self._checksums[self.last] = self.replica.checksum
        self.checks.before = view(self.table)

    def pause(self, grace_ms: int) -> None:
        """Expect a single server to grant nothing for this long after its last entry."""
        if grace_ms > founding.pause_left_ms(self.replica):
            founding.set_pause(self.replica, grace_ms)
            self.checks.before = view(self.table)

    def take(self, who: str, entry: Entry) -> bool:
        """Record that a node applied an entry, and return whether it was the first to do so."""
        known = self.entries.get(entry.index)
        if known is not None:
            if known != entry:
                raise Broken(f"state machine safety: {who} applies {entry}, not {known}")
            return False
        if entry.index != self.last + 1:
            raise Broken(f"{who} applies entry {entry.index} after {self.last}")
        if entry.stamp < self.replica.stamp:
            raise Broken(f"cluster time falls from {self.replica.stamp} at {entry}")
        self.entries[entry.index] = entry
        self._apply(entry)
        return True

    def _apply(self, entry: Entry) -> None:
        replica = self.replica
        asked = Asked()
        if entry.kind == BATCH:
            runs = batches.decode(entry.payload, entry.term, self.table.connections)
            asked = asked_by(runs)
            self.commands += sum(len(commands) for _, commands in runs)
        elif entry.kind == NOOP:
            asked.began_term = True
            version = decode_noop(entry.payload, entry.term).table_version
            if version < self.table.version:
                raise Broken(f"the table version falls to {version} at entry {entry.index}")
            if view(self.table).has_held_back:
                self._count("failover while some were held back")
        was_held_back = self.table.held_back
        replies: list[tuple[int, bytes]] = []
        replica.apply(entry, None, replies)
        replica.table.forget_events()
        if was_held_back and not self.table.held_back and entry.kind == BATCH:
            self._count("failover grace over")
        for number, data in replies:
            self._said.setdefault((entry.term, number), bytearray()).extend(data)
        self._checksums[entry.index] = replica.checksum
        if entry.kind in (BATCH, NOOP):
            self.checks.after(view(self.table), entry.stamp, asked)
        self._check_drained()

    def drained(self, term: int, number: int, sent_bytes: int) -> None:
        """Record that a leader has closed a connection because it is shutting down."""
        self._count("connection drained")
        self._drained[term, number] = sent_bytes
        self._check_drained()

    def _check_drained(self) -> None:
        """Check that drained connections miss no reply, and stay attached until the next term.

        That term holds their waiters back, and `TableChecks` lets nobody pass such a waiter.
        """
        for (term, number), sent_bytes in self._drained.items():
            if term == self.table.term and number not in self.table.connections:
                raise Broken(f"queue order: a clean stop detaches connection {number}")
            if unsent := self._said.get((term, number), b"")[sent_bytes:]:
                raise Broken(f"connection {number} was drained, and never gets {bytes(unsent)!r}")

    def compare(self, who: str, replica: ReplicaView) -> None:
        """Check that a node's state matches that of all other nodes at the same index."""
        if replica.index and replica.checksum != self._checksums[replica.index]:
            raise Broken(f"{who} has another state than others after entry {replica.index}")

    def compare_whole(self, who: str, replica: ReplicaView) -> bool:
        """Compare a node's entire state with the reference table.

        Return False if the node hasn't applied all entries yet. Otherwise, also check that the
        reference table survives a save/restore round trip.
        """
        if replica.index != self.last:
            return False
        image = self.replica.dump()
        if replica.dump() != image:
            raise Broken(f"{who} has another image after entry {replica.index}")
        restored = Replica.load(image)
        if restored.dump() != image:
            raise Broken(f"an image changes when it is loaded, after entry {replica.index}")
        self.replica = restored
        self._count("image compared and restored")
        return True

    def answered(self, who: str, term: int, number: int, data: bytes, at: int) -> tuple[int, int]:
        """Check the replies that a leader writes to a connection.

        `at` is the current byte offset into the expected replies. Return the new offset, and the
        last frame's op.
        """
        said = self._said.get((term, number), b"")
        place = op = 0
        while place < len(data):
            end = place + wire.HEADER_BYTES + int.from_bytes(data[place + 1 : place + 3], "big")
            frame = data[place:end]
            op = frame[0]
            if op in _CONFIRMING and frame != wire.SIGN_OF_LIFE:
                if said[at : at + len(frame)] != frame:
                    raise Broken(
                        f"{who} answers {frame!r} on connection {number} of term {term}, and the "
                        f"log says {bytes(said[at : at + len(frame)])!r}"
                    )
                at += len(frame)
            elif op == c.REPLY_ERROR and said[at : at + len(frame)] == frame:
                at += len(frame)
            place = end
        return at, op
