"""Refuses the requests that the table's limits would admit, but for which the memory has no room.

A leader refuses them before it logs them, so its peers' tables never depend on its memory.
"""

from collections import Counter
from typing import Protocol

from ticketing_server.dispatcher.connections import Connection
from ticketing_server.dispatcher.load import Load, load_of
from ticketing_server.protocol import wire
from ticketing_server.protocol.constants_gen import WAIT_MS_TRY
from ticketing_server.protocol.limits import Limits
from ticketing_server.protocol.session import Parsed
from ticketing_server.protocol.wire import Command
from ticketing_server.table.interface import Table
from ticketing_server.table.link import TableLink
from ticketing_server.table.python.access import is_outside, keys_named

_OP_NAMES = {
    wire.ACQUIRE: "acquire",
    wire.ACQUIRE_SET: "acquire_set",
    wire.ACQUIRE_LIMITED: "acquire_limited",
}


class Leader(Protocol):
    """What `Overload` needs of `Serving`."""

    table: Table

    @property
    def limits(self) -> Limits:
        """The node's own limits."""

    def has_current_table(self) -> bool:
        """Return whether the node leads, and its table has reached its term."""

    def add_event(self, name: str, **fields: object) -> None:
        """Report an event."""


class Overload:
    """Answers "overloaded" from the applied table, without an entry."""

    def __init__(self, leader: Leader) -> None:
        self._leader = leader
        self._has_too_many_keys = False
        """Whether `check_held_keys` last found more held keys than their limit allows."""
        self.refused: Counter[tuple[str, str]] = Counter()
        """The requests that were kept from the table, by op and result."""

    def check_held_keys(self) -> None:
        """Refuse requests for sets with new keys for as long as too many keys are held.

        The table grants a waiting set even at its limit, so a client could hold any number of keys
        by waiting for them.
        """
        table = self._leader.table
        self._has_too_many_keys = (
            self._leader.has_current_table() and table.held_keys > table.limits.held_keys
        )

    def may_refuse(self) -> bool:
        """Return whether requests must pass through `refuse`."""
        if self._has_too_many_keys:
            return True
        return self._leader.limits.weight is not None and self._load() is not Load.LIGHT

    def refuse(self, connection: Connection, link: TableLink, taken: Parsed) -> Parsed:
        """Answer the requests that would add too much to the table, and return the others."""
        if self._has_too_many_keys:
            self.check_held_keys()
        leader, table = self._leader, self._leader.table
        load, has_too_many_keys = self._load(), self._has_too_many_keys
        refused = {
            place: command
            for place, command in enumerate(taken.commands)
            if _adds_too_much(table, link, command, load, has_too_many_keys)
        }
        if not refused:
            return taken
        if load is Load.CROWDED:
            leader.add_event("limit_reached", resource="waiters", limit=table.all_waiters)
        else:
            limit = min(table.limits.held_keys, table.held_keys)
            leader.add_event("limit_reached", resource="held_keys", limit=limit)
        for op, request_id, _, _ in refused.values():
            self.refused[_OP_NAMES[op], "overloaded"] += 1
            connection.out.append(wire.OVERLOADED + request_id)
        return taken.without(refused)

    def _load(self) -> Load:
        leader = self._leader
        return load_of(leader.table, leader.limits) if leader.has_current_table() else Load.LIGHT


def _adds_too_much(
    table: Table, link: TableLink, command: Command, load: Load, has_too_many_keys: bool
) -> bool:
    """Return whether to refuse a request. A resent request adds nothing, so it always passes."""
    op, request_id, operand, tail = command
    if not (op == wire.ACQUIRE_SET or (load is Load.HEAVY and op in _OP_NAMES)):
        return False
    keys = keys_named(op, tail)
    # The reply must not reveal whether another team's key is in use.
    if is_outside(keys, link.prefix):
        return False
    are_new = [table.key(key) is None for key in keys]
    if op == wire.ACQUIRE:
        return any(are_new)
    would_wait = int.from_bytes(operand[:4]) != WAIT_MS_TRY and not all(are_new)
    if load is Load.HEAVY or (load is Load.CROWDED and would_wait):
        return not table.knows_request(link.client, request_id, keys[0])
    return has_too_many_keys and any(are_new)
