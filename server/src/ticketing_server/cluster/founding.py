"""Builds the snapshot with which a node starts if it needs a pause or an older cluster's state."""

from ticketing_server.cluster import snapshot_file
from ticketing_server.cluster.replica import Replica
from ticketing_server.cluster.successor import stored_succession
from ticketing_server.protocol.limits import Limits, Term
from ticketing_server.raft.configuration import Configuration
from ticketing_server.raft.core import FOUNDING_TERM
from ticketing_server.raft.messages import HardState, Snapshot
from ticketing_server.raft.saves import Save
from ticketing_server.storage.replaced import write_replaced
from ticketing_server.storage.store import Opened
from ticketing_server.table.deadlines import MS
from ticketing_server.table.interface import Table
from ticketing_server.table.python.table import PythonTable


def paused_start(
    configuration: Configuration, table_version: int, grace_ms: int
) -> tuple[Snapshot, bytes]:
    """Return the snapshot, and its file, that take the place of a new cluster's first entry.

    No kind of log entry can pause grants, but every release reads a pause from an image.
    """
    replica = Replica()
    replica.index = 1
    replica.term = FOUNDING_TERM
    replica.table.begin_term(Term(FOUNDING_TERM, Limits(), 0, 0, table_version), 0)
    replica.table.hold_grants_until(grace_ms * MS)
    meta = Snapshot(replica.index, replica.term, replica.stamp, configuration)
    return meta, snapshot_file.encode(meta, replica.dump())


def is_founding_pause(until_ns: int) -> bool:
    """Return whether a pause comes from `paused_start`, and not from `set_pause`.

    An image has no field for the reason, so only the former ends on a whole millisecond.
    """
    return until_ns % MS == 0


def pause_left_ms(replica: Replica) -> int:
    """Return how much longer a stopped node's grants are paused."""
    return max(0, (replica.table.grants_held_until or 0) - replica.stamp) // MS


def safe_pause_ms(replica: Replica) -> int:
    """Return the pause after which all tickets that are missing from `replica` have expired."""
    return max(replica.table.limits.max_lease_ms, pause_left_ms(replica))


def set_pause(replica: Replica, grace_ms: int) -> None:
    """Pause grants for this long after the next start, in place of any pause that is running."""
    if grace_ms:
        until_ns = replica.stamp + grace_ms * MS
        replica.table.hold_grants_until(until_ns + is_founding_pause(until_ns))
    elif replica.table.grants_held_until is not None:
        # The table ends a pause that is due before it looks at the first request.
        replica.table.hold_grants_until(replica.stamp)


def paused_after_cut(
    opened: Opened, grace_ms: int, table_type: type[Table] = PythonTable
) -> tuple[Save, bytes] | None:
    """Return the save, and its file, that pause a single server whose log was cut.

    The lost end may have held a grant. Return None if the directory has no single server's log.
    Raise `ValueError` if the log can't be applied.
    """
    _, snapshot, entries = opened.restored
    if (last := entries[-1] if entries else snapshot) is None:
        return None
    meta, replica = snapshot_file.replay(opened.snapshot_file, entries, last.index, table_type)
    if meta.configuration.slots != 1:
        return None
    if grace_ms > pause_left_ms(replica):
        set_pause(replica, grace_ms)
    return Save(1, None, meta, ()), snapshot_file.encode(meta, replica.dump())


def raise_tokens(replica: Replica, above: int) -> None:
    """Make all future tokens higher than `above`. The replica must have the Python table."""
    assert isinstance(replica.table, PythonTable)
    replica.table.skip_tokens_to(above + 1)


def write_start(
    opened: Opened,
    meta: Snapshot,
    replica: Replica,
    configuration: Configuration,
    *,
    replaces: bool,
) -> Snapshot:
    """Make a stopped node the first of a new cluster, which begins with the state in `replica`.

    If `replaces` is true, the new cluster is recorded as the successor of the node's old one.
    """
    if replaces:
        old, new = opened.identity.cluster_id, configuration.cluster_id
        write_replaced(opened.store.directory, stored_succession(opened).followed_by(old, new))
    snapshot = Snapshot(meta.index, meta.term, meta.stamp, configuration)
    # Start a new Raft term, because this node may already have voted in the previous term.
    term = max(opened.restored.hard_state.term, meta.term) + 1
    save = Save(1, HardState(term, None), snapshot, ())
    opened.store.write([save], install=snapshot_file.encode(snapshot, replica.dump()))
    return snapshot
