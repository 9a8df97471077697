"""The interface between the administration service and the rest of the server."""

import asyncio
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Literal, NamedTuple, Protocol

from ticketing_server.dispatcher.interface import Counters, Dispatcher
from ticketing_server.driver.logger import Logger
from ticketing_server.driver.walker import Walker
from ticketing_server.web.metrics import ServerState

_LOG_WAIT_S = 5.0
_LOG_POLL_S = 0.005


class NodeInfo(NamedTuple):
    """A node's role, and how up to date its state is."""

    mode: Literal["memory", "durable", "cluster"]
    role: Literal["alone", "leader", "follower", "candidate", "learner"]
    slot: int | None
    """The node's slot number in the cluster, or None for a standalone server."""
    term: int
    applied: int
    """The index of the last applied entry; 0 in memory mode."""
    cluster_time_ns: int
    leader: str
    """The leader's client-facing address, or "" if there is no leader."""


class MemberInfo(NamedTuple):
    """Information about one cluster slot."""

    slot: int
    kind: Literal["voter", "learner", "vacant"]
    node_id: int
    address: str
    is_leader: bool
    lag_entries: int | None
    heard_ns_ago: int | None
    table_version: int | None = None
    blocks_upgrade: bool = False


class ClusterInfo(NamedTuple):
    """A node's view of itself and its cluster. Not available in memory mode."""

    node_id: int
    cluster_id: bytes
    commit: int
    checksum: bytes
    members: tuple[MemberInfo, ...]


class OperationFailed(Exception):
    """Raised if the node can't perform the requested operation.

    The message explains why and suggests an alternative.
    """


class NodeAccess(Protocol):
    """A node with a data directory: a durable server or a member of a cluster."""

    def node_info(self) -> NodeInfo:
        """Return the node's current role and log position."""

    def cluster_info(self) -> ClusterInfo:
        """Return the node's view of its cluster."""

    def transfer(self, slot: int | None) -> None:
        """Start transferring leadership to the node in `slot`.

        The default target is the most up-to-date node. Raise OperationFailed if the transfer
        can't be started.
        """

    def has_been_current(self) -> bool:
        """Return whether the lock table has been up to date at any time since the start."""

    def why_behind(self) -> str:
        """Return why a follower isn't applying what its leader commits, or "" if it is."""

    async def snapshot(self) -> bytes:
        """Take a snapshot of the current state, and return the snapshot file's contents.

        Raise OperationFailed on failure.
        """


@dataclass(slots=True)
class Host:
    """The server components that the administration service needs.

    Access them only from the server's event loop.
    """

    dispatcher: Dispatcher
    counters: Callable[[], Counters]
    """Returns the dispatcher's counters.

    If they are expensive to compute, the values may be slightly out of date.
    """
    begin_turn: Callable[[], int]
    """Starts a processing cycle in the dispatcher, unless one is already in progress.

    Returns the cycle's start time in nanoseconds.
    """
    state: ServerState
    log: Logger
    ask_stop: Callable[[], None]
    """Shuts the server down gracefully, like SIGTERM."""
    is_ready: Callable[[], bool]
    uptime_s: Callable[[], float]
    walker: Walker = field(default_factory=Walker)
    """Runs long queries incrementally."""
    node: NodeAccess | None = None
    """The durable server or cluster node, or None in memory mode."""

    async def turn(self) -> None:
        """Wait for the dispatcher to finish a processing cycle.

        Afterwards, the dispatcher's time is up to date and earlier commands have been applied.
        """
        self.begin_turn()
        await asyncio.sleep(0)

    async def wait_for_log(self) -> None:
        """Give a server that has just started a few seconds to apply its log.

        A leader is ready once it takes requests, but its lock table lacks the tickets in its log
        until its first commit.
        """
        loop = asyncio.get_running_loop()
        give_up_s = loop.time() + _LOG_WAIT_S
        while self.node is not None and not self.node.has_been_current():
            if loop.time() > give_up_s or not self.is_ready():
                return
            await asyncio.sleep(_LOG_POLL_S)

    def node_info(self) -> NodeInfo:
        """Return the node's current role and log position."""
        if self.node is not None:
            return self.node.node_info()
        return NodeInfo("memory", "alone", None, 0, 0, self.begin_turn(), "")
