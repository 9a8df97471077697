"""Decides when a leader adds an entry to the log, and tracks the entries in flight."""

from typing import NamedTuple

from ticketing_server.cluster import entries
from ticketing_server.cluster.callers import Callers
from ticketing_server.cluster.turn_queue import TurnQueue
from ticketing_server.dispatcher.base import SECOND
from ticketing_server.raft.core import Raft
from ticketing_server.table.batches import DETACH, TurnRun, encode
from ticketing_server.table.deadlines import NEVER
from ticketing_server.table.interface import WORK_MAX, WORK_PER_TURN, Table

PROPOSED_WORK_MAX = 2 * WORK_MAX
"""The limit on the total cost of entries that are proposed but not yet applied.

Once it is reached, further requests are queued.
"""
BATCHING_WORK_MAX = 128
"""The amount of pending work at which the node stops delaying requests to batch them.

Below this threshold, new requests may wait until the previous log entry has been applied. They are
then combined into one entry. Without batching, even a light load would keep every node busy syncing
tiny entries.
"""
BATCHING_WORK_MIN = 5
"""The minimum amount of in-flight work at which the node starts batching requests.

Below this threshold, requests are proposed immediately, so batching adds no latency on a nearly
idle server.
"""
BATCH_DELAY_NS = 4_000_000
"""How long after proposing a log entry the node may delay new requests to batch them.

This limit allows several entries to be in flight at once on a slow network. The node checks it only
when handling an event, so in the worst case, requests wait until the previous entry is committed.
"""
_PAUSE_PART = 16
"""The pause between rare TICK entries is this part of the time that the shortage has lasted."""


class Proposed(NamedTuple):
    """The parsed contents of an entry that this node has proposed but not yet applied."""

    runs: list[TurnRun]
    ends: list[int]
    """The connections that this entry closes, by connection number."""
    work: int
    """The estimated cost of applying the entry."""
    requests: int


class Proposals:
    """The entries that this node has proposed in its current term but not yet applied."""

    def __init__(self, raft: Raft, callers: Callers) -> None:
        """Start with no entries in flight. `callers` says whose requests are worth waiting for."""
        self._raft = raft
        self._callers = callers
        self._by_index: dict[int, Proposed] = {}
        self._work = 0
        self._applied_ns = 0
        """When the latest entry was applied."""

    def __len__(self) -> int:
        """Return the number of entries in flight."""
        return len(self._by_index)

    def is_due(self, queue: TurnQueue) -> bool:
        """Return whether queued requests should become an entry now."""
        raft, work = self._raft, self._work
        if not queue.size or work >= PROPOSED_WORK_MAX or not raft.may_propose:
            return False
        if queue.has_only_busy_clients:
            # Keep the rest of the budget free, so that other clients' requests don't have to wait.
            return False
        if work + queue.requests >= BATCHING_WORK_MAX:
            return True
        callers = self._callers
        if not callers.are_closed_loop:
            return work < BATCHING_WORK_MIN or self._is_batch_delay_over()
        if self._by_index:
            # A second write would only queue behind the first, and leave the callers in two groups.
            return raft.stable_index == raft.log.last_index and self._is_batch_delay_over()
        return queue.requests >= callers.expected or raft.now_ns >= callers.until_ns

    def _is_batch_delay_over(self) -> bool:
        raft = self._raft
        return raft.cluster_time(raft.now_ns) - raft.log.last_stamp >= BATCH_DELAY_NS

    def wake_ns(self, queue: TurnQueue) -> int:
        """Return when queued requests stop waiting for other callers, or `NEVER`."""
        until_ns = self._callers.until_ns
        waits = queue.size and not self._by_index and until_ns > self._raft.now_ns
        return until_ns if waits else NEVER

    def propose(self, queue: TurnQueue, table: Table, now_ns: int) -> None:
        """Propose the queued requests as log entries until Raft stops accepting proposals."""
        while self.is_due(queue):
            queued = queue.requests
            runs, work = queue.take(table)
            if table.wake_at() <= self._raft.cluster_time(now_ns):
                # When the lock table applies this entry, it will also handle any deadlines that
                # have passed, so include the cost of that work.
                work += WORK_PER_TURN
            ends = []
            term = self._raft.term
            for link, kind, _, _, _ in runs:
                link.term = term
                if kind == DETACH:
                    ends.append(link.number)
            self._put(encode(runs), Proposed(runs, ends, work, queued - queue.requests), now_ns)

    def tick_at(self, wake_at: int, now_ns: int) -> int:
        """Return the time at which to propose the next TICK entry, or `NEVER`.

        A TICK advances the lock table's clock, so that leases can expire and waiters can time out.
        `wake_at` is the table's next deadline, in cluster time.
        """
        raft = self._raft
        if wake_at == NEVER or (self._by_index and raft.log.last_stamp >= wake_at):
            return NEVER
        due_ns = now_ns + wake_at - raft.cluster_time(now_ns)
        if not self._by_index:
            # An idle log gets an entry every second, so that a restart prolongs no lease by much.
            due_ns = min(due_ns, self._applied_ns + SECOND)
        return max(now_ns, due_ns)

    def rare_tick_at(self, wake_at: int, since_stamp: int, now_ns: int) -> int:
        """Like `tick_at`, but for a log that has been short of disk space since `since_stamp`.

        An entry takes a whole sector, so each one waits until more deadlines have passed.
        """
        raft = self._raft
        if wake_at == NEVER or self._by_index:
            return NEVER
        last_stamp = raft.log.last_stamp
        if wake_at > last_stamp:
            pause_ns = max(SECOND, (last_stamp - since_stamp) // _PAUSE_PART)
            wake_at = max(wake_at, last_stamp + pause_ns)
        return now_ns + max(0, wake_at - raft.cluster_time(now_ns))

    def tick(self, now_ns: int) -> None:
        """Propose a TICK entry. Raft must be accepting proposals."""
        self._put(entries.TICK, Proposed([], [], WORK_PER_TURN, 0), now_ns)

    def take(self, index: int) -> Proposed | None:
        """Return and forget the entry at `index`, or return None if another node proposed it."""
        self._applied_ns = self._raft.now_ns
        proposed = self._by_index.pop(index, None)
        if proposed is not None:
            self._work -= proposed.work
        return proposed

    def take_unsynced(self) -> list[TurnRun]:
        """Return and forget the runs of the entries that are not on this node's disk."""
        indexes = [index for index in self._by_index if index > self._raft.stable_index]
        return [run for proposed in map(self.take, indexes) if proposed for run in proposed.runs]

    def _put(self, payload: bytes, proposed: Proposed, now_ns: int) -> None:
        index = self._raft.propose(payload, now_ns)
        if index is None:
            raise AssertionError("the Raft core rejected an entry although it was ready for one")
        self._by_index[index] = proposed
        self._work += proposed.work
