"""How a node reacts to its disk: to stored snapshots, to damage, and to a lack of free space."""

from ticketing_server.cluster import log_usage
from ticketing_server.cluster.leadership import NOBODY
from ticketing_server.cluster.proposals import Proposals
from ticketing_server.cluster.serving import Serving
from ticketing_server.cluster.serving.refusals import DISK_FULL, LOG_GONE
from ticketing_server.cluster.snapshots import Snapshots
from ticketing_server.raft.core import Raft
from ticketing_server.raft.messages import Snapshot

_LOG_FULL = "the log has reached its limit, because no snapshot has been stored"
_LOG_NEARLY_FULL = "the log is near its limit, so it grows slowly until a snapshot is stored"
_TABLE_TOO_LARGE = (
    "the snapshot doesn't fit on the disk, so the server refuses all requests until enough leases"
    " have ended, or you add space"
)
_NO_SNAPSHOT = "no snapshot can be stored either, so the server refuses all requests until one is"
_SNAPSHOT_TOO_LARGE = (
    "the leader's snapshot doesn't fit on the disk, so this node waits for a smaller one, or until"
    " you add space"
)
_LEADERLESS_FAILURES = 3
"""How often in a row a node must fail to store its snapshot, while its cluster has no leader,
before it may lead. An ordinary election is over by then."""
_LEADING_FAILURES = 3
"""How often in a row a leader that refuses all requests must fail to store its snapshot before it
looks for a successor. By then, the nodes that would do no better have said so."""


class Disk:
    """Tells Raft, `Snapshots` and `Serving` whether the log may grow, and how fast."""

    def __init__(self, raft: Raft, snapshots: Snapshots, serving: Serving) -> None:
        self._raft = raft
        self._snapshots = snapshots
        self._serving = serving
        self._used_eighths = 0
        """The log's disk usage at the last check, in eighths of its limit."""
        self._shortage = ""
        """Why the driver can't let the log grow, if it can't."""
        self.lacks_snapshot_space = False
        """Whether the latest snapshot from the leader doesn't fit on the disk."""
        self._leaderless_failures = 0
        """The count for `_LEADERLESS_FAILURES`."""
        self._leading_failures = 0
        """The count for `_LEADING_FAILURES`."""
        self.stuck_stamp = 0
        """The log's last stamp when the node gave up its snapshot's space."""
        self._refused_while_full: set[int] = set()
        """The ids of the peers that sent a snapshot while this node's disk was full."""
        self.rejected_senders: set[int] = set()
        """The peers to disconnect from at the end of the turn, so that they send a new snapshot."""

    def snapshot_written(
        self, snapshot: Snapshot, is_stored: bool, now_ns: int, *, is_leading: bool
    ) -> None:
        """Handle the result of `NodeIo.store_snapshot`. After a failure, the node tries again."""
        snapshots = self._snapshots
        is_short = snapshots.is_testing_space or bool(self._shortage)
        snapshots.written(snapshot, is_stored, now_ns)
        if snapshots.has_failed and self._serving.leader_info == NOBODY:
            self._leaderless_failures += 1
        else:
            self._leaderless_failures = 0
        if snapshots.has_failed and is_short and not snapshots.needs_smaller_table:
            snapshots.needs_smaller_table = True
            self.stuck_stamp = self._raft.log.last_stamp
            cause = self._serving.full_cause
            lacks_space = cause in (DISK_FULL, _LOG_FULL)
            text = _TABLE_TOO_LARGE if lacks_space else f"{cause}; {_NO_SNAPSHOT}"
            self._serving.add_event("table_too_large", text=text)
        self._serving.set_only_ends_leases(snapshots.needs_smaller_table)
        if snapshots.needs_smaller_table and is_leading:
            self._leading_failures += 1
        else:
            self._leading_failures = 0
        if self._leading_failures >= _LEADING_FAILURES:
            self._raft.give_way(now_ns)

    def defers_to_peers(self) -> bool:
        """Return whether others should lead if they can, because this node would refuse clients."""
        return (
            self._snapshots.needs_smaller_table
            and not self._raft.is_alone
            and self._leaderless_failures < _LEADERLESS_FAILURES
        )

    def snapshot_damaged(self, index: int, problem: str) -> None:
        """Record that a stored snapshot is unusable. The node makes a new one from memory."""
        if self._snapshots.file_is_bad(index):
            text = f"{problem}, so a new snapshot is made from memory; check the disk"
            self._serving.add_event("snapshot_damaged", index=index, text=text)

    def snapshot_lacks_space(self, now_ns: int) -> None:
        """Count as full until the next `step_snapshot`, because the offered one doesn't fit.

        Once it was installed, every later write would wait for it, even that of a smaller one.
        """
        if not self.lacks_snapshot_space:
            self._serving.add_event("snapshot_refused", text=_SNAPSHOT_TOO_LARGE)
        self._set_lacks_snapshot_space(True, now_ns)

    def snapshot_arrived(self, sender: int, now_ns: int) -> None:
        """Record that a peer's snapshot has been received. A full disk asks for it again later."""
        self._set_lacks_snapshot_space(False, now_ns)
        if self._raft.is_full:
            self._refused_while_full.add(sender)

    def _set_lacks_snapshot_space(self, is_lacking: bool, now_ns: int) -> None:
        was_lacking, self.lacks_snapshot_space = self.lacks_snapshot_space, is_lacking
        if was_lacking != is_lacking and not self._shortage:
            self.disk_full(False, now_ns)

    def disk_full(self, is_full: bool, now_ns: int, cause: str = DISK_FULL) -> None:
        """Record whether the log has no free space for more entries, and the cause."""
        self._shortage = cause if is_full else ""
        if not is_full and self._used_eighths >= log_usage.FULL:
            is_full, cause = True, _LOG_FULL
        elif not is_full and self.lacks_snapshot_space:
            is_full, cause = True, DISK_FULL
        self._raft.disk_full(is_full=is_full, now_ns=now_ns)
        self._snapshots.disk_full(is_full)
        if not is_full:
            self.rejected_senders |= self._refused_while_full
            self._refused_while_full.clear()
        self._serving.set_full(is_full, cause)

    def log_gone(self, now_ns: int, proposals: Proposals) -> None:
        """Refuse all requests of a single server, including those that will never be synced."""
        self._shortage = LOG_GONE
        self._snapshots.log_is_bad()
        self._raft.disk_full(is_full=True, now_ns=now_ns)
        self._serving.set_full(True, LOG_GONE, proposals.take_unsynced())

    def check_log_usage(self, now_ns: int) -> None:
        """Treat a log that has reached its limit like a full disk."""
        before = self._used_eighths
        self._used_eighths = self._snapshots.log_usage.used_eighths
        if before < log_usage.NEARLY_FULL <= self._used_eighths:
            self._serving.add_event("log_limit", text=_LOG_NEARLY_FULL)
        was_full = before >= log_usage.FULL
        is_full = self._used_eighths >= log_usage.FULL
        if was_full != is_full and not self._shortage:
            if is_full:
                self._serving.add_event("log_limit", text=_LOG_FULL)
            self.disk_full(False, now_ns)

    def is_throttled(self) -> bool:
        """Return whether a leader proposes no requests, and a follower acknowledges nothing."""
        return self._raft.now_ns < self._snapshots.log_usage.throttled_until_ns

    def delays_requests(self) -> bool:
        """Return whether a leader must leave the queued requests in the queue for now."""
        return self.is_throttled() or self._snapshots.delays_requests
