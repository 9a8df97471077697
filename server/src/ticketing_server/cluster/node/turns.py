"""A node's turn, in which it proposes entries, applies committed ones, and decides when to wake."""

from collections.abc import Callable
from typing import Protocol

from ticketing_server.cluster import entries, status
from ticketing_server.cluster.backlog import Backlog
from ticketing_server.cluster.callers import Callers
from ticketing_server.cluster.comparisons import Comparisons
from ticketing_server.cluster.node.disk import Disk
from ticketing_server.cluster.proposals import Proposals
from ticketing_server.cluster.readiness import Readiness
from ticketing_server.cluster.replica import Replica
from ticketing_server.cluster.serving import Serving
from ticketing_server.cluster.snapshots import Snapshots
from ticketing_server.cluster.successor import Successor
from ticketing_server.cluster.values import NO_EFFECTS, Applied, NodeEffects, Stop
from ticketing_server.cluster.versions import Versions
from ticketing_server.protocol import constants_gen as c
from ticketing_server.raft.messages import NOOP, Entry
from ticketing_server.raft.state import FOLLOWER, LEADER
from ticketing_server.storage import stop_files
from ticketing_server.table.deadlines import NEVER
from ticketing_server.table.interface import WORK_MAX

_TOKENS_PER_MS_BITS = 20
_UPGRADE_PENDING = "the table version can't rise until every node is upgraded and connected"
_VERSION_RISEN = "the table version has risen; older releases can't join or open this data any more"
_SNAPSHOT_REJECTED = "the snapshot from this peer was rejected"
_TOO_OLD = "the table version has risen, and this peer doesn't support it"
APPLIED_WORK_MAX = WORK_MAX
"""The work budget for applying log entries in one event loop iteration.

Limiting this work keeps the node responsive to its peers. An entry is always applied in full, so
the last one may exceed the budget.
"""


class Node(status.Node, Protocol):
    """The parts of `ClusterNode` that a turn uses."""

    serving: Serving
    successor: Successor
    readiness: Readiness
    comparisons: Comparisons


class Turns:
    """Moves requests from the queue into the log, and entries from the log into the replica."""

    def __init__(
        self,
        node: Node,
        versions: Versions,
        snapshots: Snapshots,
        disk: Disk,
        wall_ms: Callable[[], int],
    ) -> None:
        self._node = node
        self._settings, self._raft, self._serving = node.settings, node.raft, node.serving
        self._versions = versions
        self._snapshots = snapshots
        self._disk = disk
        self._wall_ms = wall_ms
        self._callers = Callers(self._serving.connections)
        self.proposals = Proposals(self._raft, self._callers)
        self._leading_term = 0
        """The term in which this node led at the end of the last turn, or 0."""
        self._tick_waits = False
        """Whether the next TICK entry is on hold because Raft isn't accepting proposals.

        The node tries to schedule the entry again after the next disk sync or message from a peer.
        """
        self._no_tick_before_ns = 0
        """When the previous turn found the next TICK entry to be due, or 0 if it didn't."""
        self._backlog = Backlog(self._raft.log.last_index)
        self._file_to_install: bytes | None = None
        """The latest snapshot file from the leader, held until it is handed to the driver."""
        self.stop: Stop | None = None
        """Set if a peer has shown that this node must stop. Nothing more is applied."""
        self._peers_checked_term = 0
        """The log's last term when the peers' versions were checked, or 0 if one has connected."""

    @property
    def is_leading(self) -> bool:
        """Whether this node led at the end of the last turn."""
        return bool(self._leading_term)

    @property
    def needs_turn(self) -> bool:
        """Whether `end_turn` must be called after a disk sync or a peer's acknowledgement.

        Several such events occur for each log entry. Only the one that causes the entry to be
        committed requires a call to `end_turn`.
        """
        raft = self._raft
        if raft.role == FOLLOWER:
            return bool(self._leading_term or raft.leader is None or raft.has_output)
        is_steady = self._serving.leader_info.role == c.ROLE_LEADER and not self._tick_waits
        has_work = raft.has_output or bool(self._backlog.entries)
        return not is_steady or has_work or self._has_to_propose()

    def peer_up(self) -> None:
        """Check the peers' table versions again at the end of the turn."""
        self._peers_checked_term = 0

    def install(self, replica: Replica, file: bytes) -> None:
        """Go on from a replica that comes from a snapshot, and have the driver store its file."""
        self._backlog = Backlog(replica.index)
        self._file_to_install = file

    def end_turn(self, now_ns: int) -> NodeEffects:
        """Handle the turn's input and timers, and return what to save and send.

        `apply` must follow. The disk and the peers can work while it updates the lock table.
        """
        raft, serving = self._raft, self._serving
        is_leaving = serving.draining and not self._settings.is_durable_alone
        raft.is_leaving = is_leaving or self._disk.defers_to_peers()
        self._disk.check_log_usage(now_ns)
        raft.tick(now_ns)
        serving.prepare_turn(now_ns)
        term = raft.term if raft.role == LEADER else 0
        if term != self._leading_term:
            self.proposals = Proposals(raft, self._callers)
            self._leading_term = term
            if term:
                self._begin_term(term, max(now_ns, raft.now_ns))
        founded = self._node.members.founding_messages(now_ns)
        if self._leading_term:
            self._propose(now_ns)
            if serving.term_version < self._settings.table_version:
                self._versions.raise_if_possible(serving.term_version, now_ns)
        effects = raft.take(now_ns)
        backlog = self._backlog
        backlog.add(effects.committed)
        install, self._file_to_install = self._file_to_install, None
        is_throttled = self._disk.is_throttled()
        if effects.save is not None and effects.save.entries:
            self._snapshots.log_usage.saved(effects.save.entries, now_ns)
        return NodeEffects(
            effects.save,
            (*founded, *backlog.sendable(effects.now, is_throttled=is_throttled)),
            tuple(backlog.sendable(effects.after_sync, is_throttled=is_throttled)),
            effects.after,
            install,
            disconnect=self._take_disconnects(),
            met_cluster=self._node.members.take_met_cluster(),
        )

    def _take_disconnects(self) -> tuple[tuple[int, str], ...]:
        rejected = self._disk.rejected_senders
        reasons = dict.fromkeys(rejected, _SNAPSHOT_REJECTED)
        rejected.clear()
        # The table version changes only together with the term of the log's last entry.
        if self._raft.log.last_term != self._peers_checked_term:
            self._peers_checked_term = self._raft.log.last_term
            reasons |= dict.fromkeys(self._versions.old_peers(self._node.replica), _TOO_OLD)
        return tuple(sorted(reasons.items())) if reasons else ()

    def apply(self, now_ns: int) -> Applied:
        """Apply committed entries, and return the replies. Call it after each `end_turn`."""
        raft, node = self._raft, self._node
        if self._backlog.entries and self.stop is None:
            self._apply_backlog()
        node.successor.update(node.replica)
        node.readiness.update(node.replica.index)
        if node.readiness.has_been_current:
            self._snapshots.check_space_at_start()
        effects = self._effects_of_applying(now_ns)
        stamp = raft.cluster_time(now_ns) if raft.role == LEADER else node.replica.stamp
        is_drained = self._serving.draining and not node.pending
        outputs, timers_ns = self._serving.take_outputs(now_ns, stamp, is_drained=is_drained)
        return Applied(outputs, self._wake_at(now_ns, timers_ns), effects)

    def _effects_of_applying(self, now_ns: int) -> NodeEffects:
        """Return any snapshot, log compaction or shutdown actions."""
        make_snapshot = self._snapshots.advance(now_ns)
        compacted = self._snapshots.take_compacted()
        stop = self._why_stop()
        succession = self._node.successor.take_changed()
        if make_snapshot is None and compacted is None and succession is None and stop is None:
            return NO_EFFECTS
        return NodeEffects(
            make_snapshot=make_snapshot,
            compacted=compacted,
            base_index=self._raft.log.base_index,
            stop=stop,
            succession=succession,
        )

    def _why_stop(self) -> Stop | None:
        if self.stop is not None:
            return self.stop
        if self._raft.is_reverted:
            name = stop_files.CONFLICT if self._raft.has_conflict else stop_files.RETIRED
            return Stop(stop_files.REASONS[name], name)
        if self._node.members.is_removed():
            return Stop("this node was removed from its cluster; it keeps its files")
        return Stop(self._snapshots.diverged) if self._snapshots.diverged else None

    def _wake_at(self, now_ns: int, timers_ns: int) -> int | None:
        wake_at = min(timers_ns, self.proposals.wake_ns(self._serving.queue))
        if self._disk.is_throttled():
            wake_at = min(wake_at, self._snapshots.log_usage.throttled_until_ns)
        if not self._snapshots.is_in_progress:
            wake_at = min(wake_at, self._snapshots.retry_ns)
        self._tick_waits = False
        tick_at = self._tick_at(now_ns) if self._leading_term else NEVER
        self._no_tick_before_ns = 0 if tick_at == NEVER else tick_at
        if tick_at < wake_at:
            self._tick_waits = not self._raft.may_propose
            wake_at = wake_at if self._tick_waits else tick_at
        raft_ns = self._raft.wake_ns()
        if raft_ns is not None and raft_ns < wake_at:
            wake_at = raft_ns
        has_work = self._has_to_propose() or (self._backlog.entries and self._may_apply())
        if has_work or self._snapshots.is_copying:
            return now_ns
        return None if wake_at == NEVER else max(now_ns, wake_at)

    # The log

    def _begin_term(self, term: int, now_ns: int) -> None:
        limits, grace_ms = self._serving.limits, self._settings.failover_grace_ms
        floor = self._wall_ms() << _TOKENS_PER_MS_BITS
        version = self._versions.for_new_term(self._node.replica)
        if version < self._settings.table_version:
            self._serving.add_event("upgrade_pending", table_version=version, text=_UPGRADE_PENDING)
        elif version > self._versions.of_log(self._node.replica):
            self._serving.add_event("table_version", version=version, text=_VERSION_RISEN)
        self._serving.begin_term(term, version)
        payload = entries.encode_noop(limits, grace_ms, floor, version)
        self._raft.propose(payload, now_ns, NOOP)
        self._node.members.elected(now_ns)

    def _propose(self, now_ns: int) -> None:
        """Propose the queued requests, and a TICK entry if one is due."""
        if self._serving.queue.size and not self._disk.delays_requests():
            self.proposals.propose(self._serving.queue, self._serving.table, now_ns)
        if now_ns < self._no_tick_before_ns:
            return
        if self._tick_at(now_ns) <= now_ns and self._raft.may_propose:
            self.proposals.tick(now_ns)

    def _has_to_propose(self) -> bool:
        queue = self._serving.queue
        return queue.size > 0 and not self._disk.delays_requests() and self.proposals.is_due(queue)

    def _tick_at(self, now_ns: int) -> int:
        # Every entry advances the lock table's clock, so queued requests make a TICK unnecessary.
        # On a slow disk, TICK entries would otherwise take every free place in the log.
        if not self._leading_term or self._backlog.entries or self._serving.queue.size:
            return NEVER
        if self._serving.draining:
            # If a lease ended now, its key could go to a connection that the drain has closed.
            return NEVER
        if self._serving.only_ends_leases:
            return self.proposals.rare_tick_at(
                self._serving.table.wake_at(), self._disk.stuck_stamp, now_ns
            )
        return self.proposals.tick_at(self._serving.table.wake_at(), now_ns)

    def _apply_backlog(self) -> None:
        """Apply committed entries, up to a limit that keeps the node responsive to its peers.

        The limit matters at startup, when there may be a large backlog. After that, one call
        usually applies all committed entries.
        """
        backlog = self._backlog
        work = 0
        while backlog.entries and work < APPLIED_WORK_MAX and self._may_apply():
            self._apply(backlog.take())
            work += self._serving.table.work

    def _may_apply(self) -> bool:
        # The leader replies to clients as it applies entries, so it needs the leader lease.
        return self._raft.role != LEADER or self._raft.has_leader_lease

    def _apply(self, entry: Entry) -> None:
        if self._node.readiness.has_been_current or entry.term == self._leading_term:
            self._serving.totals.begin_counting()
        proposed = self.proposals.take(entry.index)
        if proposed is None:
            # No client of this node is waiting for this entry's replies, so they can be discarded.
            self._node.replica.apply(entry)
            self._serving.table.forget_events()
            if not self._serving.totals.is_counting:
                self._serving.table.forget_contention()
        elif replies := self._serving.apply(entry, proposed):
            now_ns = self._raft.now_ns
            took_ns = self._raft.cluster_time(now_ns) - entry.stamp
            queued = self._serving.queue.requests
            self._callers.answered(replies, proposed.requests, queued, took_ns, now_ns)
        self._snapshots.count(entry)
        if self._node.comparisons.awaited:
            self._node.comparisons.check(self._node.replica)
