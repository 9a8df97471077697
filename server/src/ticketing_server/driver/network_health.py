"""Logs trouble with connected peers: delay, loss, clocks and replicas that differ."""

from collections.abc import Callable
from typing import Any

from ticketing_server.cluster.node import ClusterNode
from ticketing_server.cluster.values import ClusterStatus
from ticketing_server.driver.peers.transport import Peers
from ticketing_server.raft.core import Raft
from ticketing_server.raft.state import LEADER
from ticketing_server.raft.step_down import LATE, UNDELIVERED
from ticketing_server.raft.timing import MS, Timing
from ticketing_server.settings.values import show_duration

SKEW_MS = 10_000
"""A peer's wall clock is reported if it differs this much from this node's."""
_SKEW_CHECKS = 3
"""The difference must last, because a node that was suspended reads old times from its peers."""
SLOW_PEER_NS = 150 * MS
"""A round trip is reported from this length on."""
_REPEAT_NS = 60_000 * MS
_MTU = (
    "small packets pass and large ones don't, so check the MTU of the nodes' networks and tunnels"
)
_DIFFER = (
    "this node and that peer disagree about who holds which key, so the cluster may grant keys that"
    " are still held. Unless all leases from earlier leaders have ended, recover the cluster with"
    " --restart-grace and --tokens-above; see 'Replicas differ' in the troubleshooting guide"
)

type LogEvent = Callable[[str, str, dict[str, Any], str], None]
"""A function that writes an event to the log. Its arguments are the event's level, name, fields and
text."""


def too_far(peers: Peers, status: ClusterStatus, raft: Raft) -> str:
    """Return a reason if the distance between the nodes stops grants, otherwise "".

    A round trip to a quorum must fit into the leader lease. On a slow network, the lease grows by
    the timeout extension (`extra_ns`), up to `extra_max_ns`.
    """
    timing = raft.timing
    extra_ns = raft.timer.extra_ns
    if status.leader_slot is None:
        delay_ns = peers.to_majority_ns(status.slot)
        who = "this node"
        is_too_far = delay_ns > timing.round_trip_max_ns + timing.extra_max_ns
    else:
        delay_ns = peers.to_majority_ns(status.leader_slot)
        who = "the leader"
        is_too_far = delay_ns >= timing.leader_lease_ns + extra_ns and status.role != LEADER
    if not is_too_far:
        return ""
    return f"the round trip between {who} and a majority is too long: {_limit(timing)}"


def _limit(timing: Timing) -> str:
    return (
        f"for a leader to grant anything, it must stay below {timing.round_trip_max_ns // MS} ms,"
        f" or {(timing.round_trip_max_ns + timing.extra_max_ns) // MS} ms if all links are slow;"
        " put a majority of the nodes closer together"
    )


class NetworkHealth:
    """Watches the connections of one node."""

    def __init__(self, node: ClusterNode, log: LogEvent) -> None:
        """Start with nothing logged."""
        self._node = node
        self._log = log
        self._skewed: dict[int, int] = {}
        """For each slot, how many checks in a row have found its clock to be far off."""
        self._warned_ns: dict[tuple[str, int, bool], int] = {}
        """When each warning was last logged, by its kind, its slot and whether it is severe."""
        self._stepped_down_ns: int | None = None
        self._differences = node.comparisons.different.copy()
        """The counts at the last check."""

    def check(self, peers: Peers, now_ns: int) -> None:
        """Log what is wrong, and repeat it once a minute. Call this about once a second."""
        self._check_clocks(peers.clocks())
        self._check_replicas(now_ns)
        raft = self._node.raft
        for slot, delay_ns in peers.round_trips_ns().items():
            is_over = delay_ns > raft.timing.round_trip_max_ns + raft.timer.extra_ns
            if delay_ns >= SLOW_PEER_NS and self._claim_warning(("slow", slot, is_over), now_ns):
                text = f"the round trip to slot {slot} takes {delay_ns // MS} ms"
                fields = {"slot": slot, "round_trip_ms": delay_ns // MS}
                self._log("warning", "peer_slow", fields, f"{text}; {_limit(raft.timing)}")
        for cut_off in map(self._node.members.slot_of, raft.cut_off):
            if cut_off is not None and self._claim_warning(("cut off", cut_off, True), now_ns):
                text = f"slot {cut_off} answers heartbeats, but receives no log entries; {_MTU}"
                self._log("warning", "entries_not_received", {"slot": cut_off}, text)
        if raft.campaign_backoff.last_ns != self._stepped_down_ns:
            self._stepped_down_ns = raft.campaign_backoff.last_ns
            self._log_step_down(raft.campaign_backoff.cause)

    def _check_replicas(self, now_ns: int) -> None:
        before, self._differences = self._differences, self._node.comparisons.different.copy()
        for slot in self._differences - before:
            if self._claim_warning(("differs", slot, True), now_ns):
                self._log("error", "replicas_differ", {"slot": slot}, _DIFFER)

    def _log_step_down(self, cause: str) -> None:
        text = "this leader gave way, because a majority answered its heartbeats"
        if cause == UNDELIVERED:
            text = f"{text}, but received no log entries; {_MTU}"
            self._log("warning", "entries_not_received", {}, text)
        elif cause == LATE:
            text = f"{text} too late; check the round trips to its peers, and its CPU"
            self._log("warning", "peer_slow", {}, text)

    def _claim_warning(self, what: tuple[str, int, bool], now_ns: int) -> bool:
        is_due = what not in self._warned_ns or now_ns - self._warned_ns[what] >= _REPEAT_NS
        if is_due:
            self._warned_ns[what] = now_ns
        return is_due

    def _check_clocks(self, clocks: dict[int, int]) -> None:
        far = {slot: ahead_ms for slot, ahead_ms in clocks.items() if abs(ahead_ms) > SKEW_MS}
        self._skewed = {slot: self._skewed.get(slot, 0) + 1 for slot in far}
        for slot, ahead_ms in far.items():
            if self._skewed[slot] == _SKEW_CHECKS:
                ahead_s = round(ahead_ms / 1_000)
                text = (
                    f"the clock of slot {slot} is {show_duration(abs(ahead_s) * 1_000)}"
                    f" {'ahead of' if ahead_s > 0 else 'behind'} this node's. A leader with a fast"
                    " clock raises all later tokens, so a restore or recovery then needs"
                    " --tokens-above; synchronise the clocks"
                )
                self._log("warning", "clock_skew", {"slot": slot, "ahead_s": ahead_s}, text)
