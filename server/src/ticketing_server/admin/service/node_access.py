"""Gives the administration service access to a durable server or a cluster node."""

from typing import TYPE_CHECKING, Literal

from ticketing_server.admin.service.host import ClusterInfo, MemberInfo, NodeInfo, OperationFailed
from ticketing_server.cluster.values import ClusterStatus, MemberStatus
from ticketing_server.driver.clock import clock_ns
from ticketing_server.raft.state import FOLLOWER, LEADER

if TYPE_CHECKING:
    from ticketing_server.driver.node_driver import NodeDriver

type _Role = Literal["alone", "leader", "follower", "candidate", "learner"]
_NO_LEADER_YET = (
    "this node hasn't caught up with a leader since it started, so its backup could lack tickets;"
    " wait, or use another node. Use `recover` only if a majority of the nodes is lost for good"
)
_LOG_NOT_APPLIED = (
    "this server hasn't applied its log since it started, so its backup could lack tickets; try"
    " again, or see the server's log"
)


class DriverNodeAccess:
    """Implements `host.NodeAccess` for a `NodeDriver`."""

    def __init__(self, driver: NodeDriver, *, is_alone: bool) -> None:
        """`is_alone` is true for a standalone durable server."""
        self._driver = driver
        self._is_alone = is_alone

    def node_info(self) -> NodeInfo:
        """Return the node's current role and log position."""
        status = self._driver.node.cluster_status()
        return NodeInfo(
            mode="durable" if self._is_alone else "cluster",
            role="alone" if self._is_alone else _role(status),
            slot=None if self._is_alone else status.slot,
            term=status.term,
            applied=status.applied,
            cluster_time_ns=status.cluster_time_ns,
            leader="" if self._is_alone else _leader(status),
        )

    def cluster_info(self) -> ClusterInfo:
        """Return the node's view of its cluster."""
        status = self._driver.node.cluster_status()
        members = () if self._is_alone else tuple(_member(m, status) for m in status.members)
        return ClusterInfo(
            status.node_id, status.cluster_id, status.commit, status.checksum, members
        )

    def transfer(self, slot: int | None) -> None:
        """Start transferring leadership, or raise OperationFailed if that isn't possible."""
        if not self._driver.node.transfer(slot, clock_ns()):
            who_can = "no other node can" if slot is None else f"slot {slot} can't"
            raise OperationFailed(
                f"{who_can} become the leader now, because only a connected voter can; see:"
                " ticketing-admin status"
            )

    def has_been_current(self) -> bool:
        """Return whether the lock table has been up to date at any time since the start."""
        return self._driver.node.readiness.has_been_current

    def why_behind(self) -> str:
        """Return why a follower isn't applying what its leader commits, or "" if it is."""
        node = self._driver.node
        return node.readiness.why_behind(node.serving.full_cause)

    async def snapshot(self) -> bytes:
        """Take a snapshot of the current state, and return the snapshot file's contents.

        Raise OperationFailed on failure.
        """
        if not self.has_been_current():
            raise OperationFailed(_LOG_NOT_APPLIED if self._is_alone else _NO_LEADER_YET)
        try:
            return await self._driver.snapshot_now()
        except TimeoutError:
            raise OperationFailed("the snapshot took too long; see the server's log") from None
        except RuntimeError as error:
            raise OperationFailed(f"{error}; see the server's log") from None


def _role(status: ClusterStatus) -> _Role:
    is_voter = any(m.node_id == status.node_id and m.kind == "voter" for m in status.members)
    if status.role == LEADER:
        return "leader"
    if not is_voter:
        return "learner"
    return "follower" if status.role == FOLLOWER else "candidate"


def _leader(status: ClusterStatus) -> str:
    return next(
        (
            member.address.decode("utf-8", "backslashreplace")
            for member in status.members
            if member.slot == status.leader_slot and member.kind == "voter"
        ),
        "",
    )


def _member(member: MemberStatus, status: ClusterStatus) -> MemberInfo:
    return MemberInfo(
        member.slot,
        member.kind,
        member.node_id or 0,
        member.address.decode("utf-8", "backslashreplace"),
        member.kind == "voter" and member.slot == status.leader_slot,
        member.lag,
        member.heard_ns_ago,
        member.table_version,
        member.blocks_upgrade,
    )
