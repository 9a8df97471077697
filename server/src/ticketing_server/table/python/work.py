"""Estimates the cost of requests as the number of keys that must be processed.

A small request can cause a lot of work. For example, a 28-byte frame can release 16 keys, and each
of them may unblock another multi-key request. A server in memory mode therefore limits the work per
event loop iteration, and a cluster leader limits the work per log entry. In a cluster, only the
leader uses these estimates, so they don't have to match between nodes. They leave out the further
grants of shared keys, which the table limits itself.
"""

from collections.abc import Sequence

from ticketing_server.protocol import constants_gen as c
from ticketing_server.protocol.commands import RELEASE_KEYS
from ticketing_server.protocol.wire import (
    ACQUIRE,
    ACQUIRE_LIMITED,
    ACQUIRE_SET,
    CANCEL,
    INSPECT,
    RELEASE,
    Command,
)
from ticketing_server.table.link import TableLink
from ticketing_server.table.python.holders import Ticket
from ticketing_server.table.python.inspecting import WORK_PER_INSPECT
from ticketing_server.table.python.lock_table import LockTable

_TRY = c.WAIT_MS_TRY.to_bytes(4, "big")
_JOIN_COST = 3
"""The fixed cost of adding a waiter, excluding per-key costs."""


def fit_to_budget(
    table: LockTable, link: TableLink, commands: Sequence[Command], budget: int
) -> tuple[int, int]:
    """Return how many commands fit in the remaining work budget, and their total cost.

    At least one command is always included, and the last one may take the total over the budget.
    """
    cost = count = 0
    held = table.held
    queues = table.queues
    for op, _, operand, tail in commands:
        if op == ACQUIRE:
            is_used = tail in held or tail in queues
            cost += _JOIN_COST if is_used and not operand.startswith(_TRY) else 1
        elif op in (RELEASE, RELEASE_KEYS):
            named = tail if op == RELEASE else tail[0]
            cost += 1
            is_uncontended = type(held.get(named)) is Ticket and named not in queues
            if not is_uncontended and (ticket := table.ticket_of(named)):
                cost += sum(_cost_of_next(table, key) for key in ticket.keys)
        elif op == ACQUIRE_SET:
            cost += _JOIN_COST + len(tail)
        elif op == CANCEL:
            cost += 1
            for waiter in table.waiting.get(link.client + operand, ()):
                cost += len(waiter.keys) + sum(_cost_behind(table, key) for key in waiter.keys)
        elif op == ACQUIRE_LIMITED:
            cost += _JOIN_COST
        else:
            cost += WORK_PER_INSPECT if op == INSPECT else 1
        count += 1
        if cost >= budget:
            break
    return count, cost


def _cost_of_next(table: LockTable, key: bytes) -> int:
    """Return the cost of releasing a key and granting it to its first waiter."""
    queue = table.queues.get(key)
    first = queue.first() if queue else None
    return 1 if first is None else 1 + len(first.keys)


def _cost_behind(table: LockTable, key: bytes) -> int:
    """Return the maximum cost of granting a key to the second waiter in its queue.

    This cost arises if the first waiter leaves the queue.
    """
    queue = table.queues.get(key)
    if queue is None or queue.attached < 2 or table.smallest_limit(key) == 1:
        return 0
    return c.SET_KEYS_MAX if table.waiting_sets else 1
