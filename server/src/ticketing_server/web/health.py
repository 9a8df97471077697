"""Summarises the health of the server or its cluster in one sentence."""

from typing import Literal

from ticketing_server.cluster.values import ClusterStatus
from ticketing_server.web.metrics import ServerState

type Level = Literal["good", "warning", "bad"]
LAG_MAX_S = 0.1
LONG_WAIT_MINUTES = 10
"""The alert TicketingLongWait has the same threshold."""


def health(
    state: ServerState, stuck_tickets: int = 0, oldest_wait_ns: int = 0
) -> tuple[Level, str]:
    """Return the severity level and summary shown at the top of the console."""
    if state.draining:
        return "warning", "This server is shutting down."
    if reason := state.not_ready():
        return "bad", f"This server doesn't serve clients: {reason}."
    if (pause := state.pause()).left_s:
        return "bad", pause.text
    level: Level = "good"
    text = "The server is up and serves clients."
    if state.driver is not None and state.mode == "cluster":
        status = state.driver.node.cluster_status()
        level, text = _cluster(status)
        if old := [f"node {member.slot}" for member in status.members if member.blocks_upgrade]:
            level = "warning" if level == "good" else level
            text = f"{text} The upgrade waits for {' and '.join(old)}."
    if oldest_wait_ns > LONG_WAIT_MINUTES * 60 * 10**9:
        level = "warning" if level == "good" else level
        text = f"A client has waited for over {LONG_WAIT_MINUTES} minutes. {text}"
    if stuck_tickets:
        verb = "ticket is" if stuck_tickets == 1 else "tickets are"
        level = "warning" if level == "good" else level
        text = f"{stuck_tickets} {verb} stuck. {text}"
    if state.driver is not None and (sync_s := state.driver.health.slow_sync_s()):
        level = "warning"
        text = f"{text} This server's disk is slow: a write took {sync_s:.1f} s."
    if state.loop_lag_s > LAG_MAX_S:
        return (
            "warning",
            f"{text} This server was up to {state.loop_lag_s:.1f} s late: it lacks CPU.",
        )
    return level, text


def _cluster(status: ClusterStatus) -> tuple[Level, str]:
    leads = f"node {status.leader_slot} leads"
    if status.leader_slot is None:
        return "bad", "No leader is known, so no client is served."
    up = sum(member.is_up for member in status.members if member.kind == "voter")
    if up == len({member.slot for member in status.members}):
        return "good", f"All {up} nodes are up, and {leads}."
    down = [str(member.slot) for member in status.members if not member.is_up]
    verb = "isn't" if len(down) == 1 else "aren't"
    nodes = f"Node {down[0]}" if len(down) == 1 else f"Nodes {' and '.join(down)}"
    slots = len({member.slot for member in status.members})
    return "warning", f"{up} of {slots} nodes are up, and {leads}. {nodes} {verb} connected."
