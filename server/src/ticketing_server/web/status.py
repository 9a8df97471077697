"""Builds the /status page, which lists counters, tickets and waiters."""

import hashlib
import json
import time
from collections.abc import Callable
from typing import Any

from ticketing_server.dispatcher.interface import Counters, Dispatcher, TicketInfo, WaiterInfo
from ticketing_server.driver.logger import escape
from ticketing_server.protocol.constants_gen import HOLDER_LIMIT_SHARED
from ticketing_server.web.metrics import ServerState
from ticketing_server.web.metrics_node import status_fields
from ticketing_server.web.pause import Pause

ITEMS_MAX = 500
"""The maximum number of tickets that the page lists. The same limit applies to waiters.

The counters still show the full totals.
"""


class StatusPage:
    """Renders the /status page."""

    def __init__(
        self,
        dispatcher: Dispatcher,
        counters: Callable[[], Counters],
        state: ServerState,
        clock_s: Callable[[], float] = time.monotonic,
    ) -> None:
        """Initialise the page. `clock_s` returns the monotonic time in seconds."""
        self._dispatcher = dispatcher
        self._counters = counters
        self._state = state
        self._clock_s = clock_s
        self._started_s = clock_s()

    def render(self) -> bytes:
        """Return the current state as JSON. Keys and labels are escaped."""
        return json.dumps(self._make()).encode() + b"\n"

    def _make(self) -> dict[str, Any]:
        counters = self._counters()
        tickets, waiters = self._dispatcher.overview(ITEMS_MAX)
        summary = summary_fields(counters, self._state)
        return {
            **summary,
            "contended_keys": contended_fields(self._dispatcher),
            "uptime_s": round(self._clock_s() - self._started_s, 3),
            "tickets_listed": [ticket_fields(ticket, self._state) for ticket in tickets],
            "waiters_listed": [waiter_fields(waiter) for waiter in waiters],
            "all_listed": len(tickets) >= counters.tickets and len(waiters) >= summary["waiters"],
        }


def summary_fields(counters: Counters, state: ServerState) -> dict[str, Any]:
    """Return the server's counters and cluster status as a JSON object."""
    driver = state.driver
    node = {} if driver is None else {"node": status_fields(driver)}
    return {
        "version": state.version,
        "engine": state.engine,
        "mode": state.mode,
        "table_version": counters.table_version,
        **node,
        "draining": state.draining,
        "not_ready": state.not_ready() or None,
        "grants_paused": _pause_fields(state.pause()),
        "loop_lag_s": round(state.loop_lag_s, 6),
        "tickets": counters.tickets,
        "held_keys": counters.held_keys,
        "shared_tickets": counters.shared_tickets,
        "stuck_tickets": counters.stuck_tickets,
        "waiters": counters.waiters_attached
        + counters.waiters_held_back
        + counters.waiters_detached,
        "waiters_held_back": counters.waiters_held_back,
        "waiters_detached": counters.waiters_detached,
        "longest_queue": counters.longest_queue,
        "oldest_waiter_age_s": _seconds(counters.oldest_waiter_age_ns),
        "connections": sum(counters.connections.values()),
        "connections_by_language": _by_language(counters.connections),
        "handshakes": counters.handshakes,
        "grants_total": counters.grants_immediate + counters.grants_handoff,
        "requests_total": sum(counters.requests.values()),
        "tickets_ended_total": counters.tickets_ended,
    }


def contended_fields(dispatcher: Dispatcher) -> list[dict[str, Any]]:
    """Return the last minute's contended keys as JSON, most waiting first."""
    return [
        {
            "key": escape(contended.key),
            "waits": contended.waits,
            "total_wait_s": _seconds(contended.total_wait_ns),
            "gave_up": contended.gave_up,
        }
        for contended in dispatcher.contended_keys()
    ]


def _pause_fields(pause: Pause) -> dict[str, Any] | None:
    if not pause.left_s:
        return None
    return {"reason": pause.reason, "left_s": round(pause.left_s, 3), "text": pause.text}


def ticket_fields(ticket: TicketInfo, state: ServerState) -> dict[str, Any]:
    """Return a ticket as JSON.

    The token is a string, because JavaScript can't represent such large numbers exactly.
    `connected` is None if this node can't tell whether the client is connected.
    """
    return {
        "keys": [escape(key) for key in ticket.keys],
        "token": str(ticket.token),
        "client": _client(ticket.owner),
        "label": escape(ticket.label),
        "peer": escape(ticket.peer),
        "last_label": escape(ticket.last_label),
        "connected": ticket.connection is not None if state.knows_clients else None,
        "held_s": _seconds(ticket.held_ns),
        "left_s": _seconds(ticket.left_ns),
        "stuck": ticket.is_stuck,
        **limit_fields(ticket.limit),
    }


def waiter_fields(waiter: WaiterInfo) -> dict[str, Any]:
    """Return a waiter as JSON."""
    return {
        "keys": [escape(key) for key in waiter.keys],
        "client": _client(waiter.owner),
        "label": escape(waiter.label),
        "peer": escape(waiter.peer),
        "last_label": escape(waiter.last_label),
        "state": waiter.state,
        "waited_s": _seconds(waiter.waited_ns),
        "left_s": None if waiter.left_ns is None else _seconds(waiter.left_ns),
        **limit_fields(waiter.limit),
    }


def limit_fields(limit: int | None) -> dict[str, Any]:
    """Return a limit as JSON. As in the clients, a reader is `shared` and has no `limit`."""
    is_shared = limit == HOLDER_LIMIT_SHARED
    return {"limit": None if is_shared else limit, "shared": is_shared}


def _client(client_id: int) -> str:
    """Return a short hash of a client id. The id itself is secret, because anyone who knows it can
    take over the client's connection."""
    return hashlib.sha256(client_id.to_bytes(8, "big")).hexdigest()[:8]


def _seconds(nanoseconds: int) -> float:
    return round(nanoseconds / 1e9, 3)


def _by_language(connections: dict[tuple[int, str, str], int]) -> dict[str, int]:
    found: dict[str, int] = {}
    for (_, _, language), count in connections.items():
        found[language] = found.get(language, 0) + count
    return found
