"""Answers the questions that `serving` has about Raft and the cluster. It changes neither."""

from typing import NamedTuple

from ticketing_server.cluster.membership import Membership
from ticketing_server.cluster.replica import Replica
from ticketing_server.cluster.versions import Versions
from ticketing_server.peers.messages import PeerHello
from ticketing_server.protocol import constants_gen as c
from ticketing_server.raft.core import Raft
from ticketing_server.raft.state import LEADER

UNKNOWN_SLOT = c.SLOT_STANDALONE


class LeaderInfo(NamedTuple):
    """The leader information advertised to clients."""

    role: int
    slot: int
    address: bytes


NOBODY = LeaderInfo(c.ROLE_UNKNOWN, UNKNOWN_SLOT, b"")
ALONE = LeaderInfo(c.ROLE_STANDALONE, UNKNOWN_SLOT, b"")


class Leadership:
    """One node's view of who leads its cluster."""

    def __init__(self, raft: Raft, members: Membership, versions: Versions) -> None:
        """Keep the parts of the node that the answers come from."""
        self._raft = raft
        self._members = members
        self._versions = versions
        self._cache_key: tuple[int, PeerHello | None, int] | None = None
        self._cached = NOBODY

    @property
    def cluster_id(self) -> bytes:
        """See `Membership.cluster_id`."""
        return self._members.cluster_id

    @property
    def term(self) -> int:
        """The current Raft term."""
        return self._raft.term

    def leads_in(self, term: int) -> bool:
        """Return whether this node is still the leader of this term."""
        return self._raft.role == LEADER and self._raft.term == term

    @property
    def is_transferring(self) -> bool:
        """Whether this node is transferring its leadership."""
        return self._raft.role == LEADER and self._raft.transfer_target is not None

    def leaders_version(self, replica: Replica) -> int | None:
        """Return the current term's table version, or None if its first entry has yet to arrive."""
        raft = self._raft
        return self._versions.of_log(replica) if raft.log.last_term == raft.term else None

    def leader_at(self, now_ns: int) -> LeaderInfo:
        """Return the leader to name to clients."""
        raft = self._raft
        # Don't let time go backwards: Raft may have been given a later timestamp when it handled a
        # peer's message.
        leader = raft.named_leader(max(now_ns, raft.now_ns))
        if leader is None:
            return NOBODY
        # This method is on the hot path, so its result is cached until one of these values changes.
        key = (leader, self._members.hellos.get(leader), raft.history.changed_at)
        if key != self._cache_key:
            self._cached = self._describe(leader)
            self._cache_key = key
        return self._cached

    def _describe(self, leader: int) -> LeaderInfo:
        members = self._members
        slot = members.slot_of(leader)
        if slot is None:
            return NOBODY
        if leader == self._raft.node_id:
            return LeaderInfo(c.ROLE_LEADER, slot, members.address_of(slot, leader))
        if leader not in members.hellos:
            # The leader just disconnected, so it is probably down. Report that there is no leader;
            # clients are notified as soon as a new one is elected.
            return NOBODY
        return LeaderInfo(c.ROLE_FOLLOWER, slot, members.address_of(slot, leader))
