"""Collects node and cluster status for the administration service and metrics."""

from typing import Protocol

from ticketing_server.cluster.membership import Membership
from ticketing_server.cluster.replica import Replica
from ticketing_server.cluster.values import ClusterStatus, MemberStatus, NodeSettings
from ticketing_server.raft.core import Raft
from ticketing_server.raft.state import LEADER


class Node(Protocol):
    """The node attributes needed for status reporting."""

    settings: NodeSettings
    raft: Raft
    replica: Replica
    members: Membership

    @property
    def cluster_id(self) -> bytes:
        """The id of the node's cluster, or an empty string if it hasn't joined one yet."""

    @property
    def pending(self) -> int:
        """The number of queued requests, plus the number of proposed entries not yet applied."""

    @property
    def table_versions(self) -> tuple[int, int]:
        """The table version of the node's log, and the highest one that the node supports."""


def of(node: Node) -> ClusterStatus:
    """Return the node's status as of its last `end_turn` call."""
    raft = node.raft
    replica = node.replica
    settings = node.settings
    leader = raft.named_leader(raft.now_ns)
    snapshot = raft.snapshot
    is_leader = raft.role == LEADER
    return ClusterStatus(
        raft.role,
        settings.slot,
        settings.node_id,
        node.cluster_id,
        raft.term,
        None if leader is None else node.members.slot_of(leader),
        raft.log.last_index,
        raft.commit,
        replica.index,
        node.pending,
        raft.cluster_time(raft.now_ns) if is_leader else replica.stamp,
        replica.checksum,
        snapshot.index if snapshot is not None else 0,
        _members(node),
    )


def _members(node: Node) -> tuple[MemberStatus, ...]:
    raft = node.raft
    slots = max(raft.configuration.slots, node.settings.slots)
    members = []
    for slot in range(slots):
        holder = raft.configuration.holder(slot)
        if holder is None:
            members.append(MemberStatus(slot, None, b"", "vacant", False, None, None, None))
        else:
            members.append(_member(node, slot, holder))
    if raft.role == LEADER:
        voters = raft.configuration.voters
        members += [
            _member(node, peer.slot, learner)
            for learner, peer in raft.peers.items()
            if learner not in voters and peer.slot is not None
        ]
    return tuple(members)


def _member(node: Node, slot: int, holder: int) -> MemberStatus:
    raft = node.raft
    peer = raft.peers.get(holder) if raft.role == LEADER else None
    match = lag = heard = None
    if peer is not None:
        match = peer.match
        # A new leader's `match` begins at 0. That counts as lag only for a peer that is there, and
        # still confirms nothing.
        if match or peer.is_reverted or (peer.answered and holder in node.members.hellos):
            lag = raft.log.last_index - match
        heard = raft.now_ns - peer.heard_ns if peer.answered else None
    elif raft.role == LEADER and holder == raft.node_id:
        match = raft.stable_index
        lag = raft.log.last_index - raft.stable_index
    used, own = node.table_versions
    hello = node.members.hellos.get(holder)
    version = own if holder == raft.node_id else None if hello is None else hello.versions[1]
    return MemberStatus(
        slot,
        holder,
        node.members.address_of(slot, holder),
        "voter" if holder in raft.configuration.voters else "learner",
        holder == raft.node_id or holder in node.members.hellos,
        match,
        lag,
        heard,
        version,
        used < own and (version is None or version <= used),
    )
