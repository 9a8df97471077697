"""Decides which of two clusters stops when their nodes meet, as they do after a recovery."""

from __future__ import annotations

from ticketing_server.cluster import snapshot_file
from ticketing_server.raft.core import Raft
from ticketing_server.raft.succession import NO_SUCCESSION, Succession
from ticketing_server.storage.replaced import NAME, read_replaced
from ticketing_server.storage.store import Opened
from ticketing_server.table.interface import Table


def stored_succession(opened: Opened) -> Succession:
    """Return the clusters that a directory's cluster has replaced.

    Raise `ValueError` if the snapshot or the log is invalid.
    """
    directory = opened.store.directory
    try:
        succession = read_replaced(directory)
    except ValueError as error:
        opened.store.notes.append(
            f"{directory.label}/{NAME} is damaged ({error}), so this node can't stop the nodes of"
            " the cluster that was replaced"
        )
        return NO_SUCCESSION
    if succession is None or succession.cluster_id != opened.identity.cluster_id:
        return NO_SUCCESSION
    if not succession.pending or opened.snapshot_file is None:
        return succession
    # The first grant reaches the log before it reaches the file, so a crash may have come between.
    _, replica = snapshot_file.read(opened.snapshot_file)
    grants = replica.table.counts().grants
    for entry in opened.restored.entries:
        replica.apply(entry)
    return succession.after_grant() if replica.table.counts().grants > grants else succession


class Successor:
    """Tracks which clusters a node's cluster has replaced, and whether it has granted since."""

    def __init__(self, raft: Raft, succession: Succession, table: Table) -> None:
        """`table` is the node's lock table before any log entry is applied."""
        self.succession = succession
        self._stored = NO_SUCCESSION
        self._raft = raft
        self._grants = 0
        self.count_from(table)

    def take_changed(self) -> Succession | None:
        """Return the record if it must be stored."""
        if self.succession is self._stored:
            return None
        self._stored = self.succession
        return self._stored

    def count_from(self, table: Table) -> None:
        """Start with a table from a snapshot, whose count of grants is arbitrary."""
        self._grants = table.counts().grants

    def look_at(self, table: Table) -> None:
        """Check whether the entries applied so far have granted a ticket."""
        if self.succession.pending and table.counts().grants > self._grants:
            self.succession = self.succession.after_grant()

    def learn(self, theirs: Succession, cluster_id: bytes) -> None:
        """Take over a peer's record if it is about the cluster `cluster_id` and says more."""
        known = self.succession
        is_news = known.cluster_id != cluster_id or len(theirs.ousted) > len(known.ousted)
        if theirs.cluster_id == cluster_id and is_news:
            self.succession = theirs

    def why_stop(self, slot: int, cluster_id: bytes, theirs: Succession | None) -> str:
        """Return why this node must stop after it has met a node of another cluster, or "".

        `theirs` is that node's record, or None if its release knows nothing of successors. Such a
        node never stops for one.
        """
        configuration = self._raft.configuration
        other = f"slot {slot} belongs to cluster {cluster_id.hex()}"
        if theirs is not None and configuration.cluster_id in theirs.ousted:
            return (
                f"this node's cluster was replaced with `ticketing-admin recover`: {other}, which"
                " has granted tickets since. To let this node join that cluster, move its data"
                " directory away and start it again; never start it with these files"
            )
        if theirs is not None and cluster_id in self.succession.ousted:
            return ""
        if len(configuration.voters) == 1 and configuration.slots > 1:
            return (
                f"{other}, but this node is the only member of another cluster, so both would grant"
                " the same locks. If that cluster has a leader, move only this node's data"
                " directory away, so that it joins. Otherwise, stop the other nodes, move their"
                " directories away, keep this one, and start this node first"
            )
        return ""
