"""The clusters that a recovered cluster has replaced."""

from typing import NamedTuple

from ticketing_server.protocol import formats_gen as formats
from ticketing_server.raft.configuration import CLUSTER_ID_BYTES

REPLACED_MAX = formats.REPLACED_MAX
"""Older clusters are forgotten, because the list must fit into a handshake frame."""
_HEAD = formats.SUCCESSION_HEAD


class Succession(NamedTuple):
    """The predecessors of one cluster. Each `recover` adds one."""

    cluster_id: bytes = bytes(CLUSTER_ID_BYTES)
    """The successor. The record says nothing about a node of any other cluster."""
    ousted: tuple[bytes, ...] = ()
    """The predecessors whose nodes must stop, because a successor is in use."""
    pending: tuple[bytes, ...] = ()
    """The predecessors that may still return, because no successor has been in use since."""

    def in_use(self) -> Succession:
        """Return the record as it is once the successor is in use."""
        return Succession(self.cluster_id, self.ousted + self.pending)

    def followed_by(self, replaced: bytes, successor: bytes) -> Succession:
        """Return the record of a cluster that is recovered from a node with this record."""
        pending = (*self.pending, replaced)[-REPLACED_MAX:]
        ousted = self.ousted[max(0, len(self.ousted) + len(pending) - REPLACED_MAX) :]
        return Succession(successor, ousted, pending)

    def of_cluster(self, cluster_id: bytes) -> Succession:
        """Return what a stored record says about a node's cluster.

        An interrupted `recover` leaves the record of a successor that was never created.
        """
        if self.cluster_id == cluster_id:
            return self
        if self.pending[-1:] == (cluster_id,) and (self.ousted or self.pending[:-1]):
            return Succession(cluster_id, self.ousted, self.pending[:-1])
        return NO_SUCCESSION

    def encode(self) -> bytes:
        """Return the form that is stored and sent to peers."""
        head = _HEAD.pack(self.cluster_id, len(self.ousted), len(self.pending))
        return b"".join((head, *self.ousted, *self.pending))

    @classmethod
    def decode(cls, data: bytes) -> Succession:
        """Read a record from the start of `data`. Raise `ValueError` if it is invalid."""
        if len(data) < _HEAD.size:
            raise ValueError("the list of replaced clusters is cut short")
        cluster_id, ousted, pending = _HEAD.unpack_from(data)
        end = _HEAD.size + (ousted + pending) * CLUSTER_ID_BYTES
        if len(data) < end or ousted + pending > REPLACED_MAX:
            raise ValueError("the list of replaced clusters has a wrong length")
        ids = [data[at : at + CLUSTER_ID_BYTES] for at in range(_HEAD.size, end, CLUSTER_ID_BYTES)]
        return cls(cluster_id, tuple(ids[:ousted]), tuple(ids[ousted:]))


NO_SUCCESSION = Succession()
