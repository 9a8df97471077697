"""Compares the table's weight with the limit that a cap on memory sets."""

from enum import Enum, auto

from ticketing_server.protocol.limits import Limits
from ticketing_server.table.interface import Table

SETS_PERCENT = 75
"""The part of the weight that waiting sets may have, so that free keys can still be granted."""


class Load(Enum):
    """How much more the memory has room for."""

    LIGHT = auto()
    CROWDED = auto()
    """There is no room for further waiting sets."""
    HEAVY = auto()
    """There is no room for further keys either."""


def load_of(table: Table, limits: Limits) -> Load:
    """Return the load of a table."""
    if limits.weight is None:
        return Load.LIGHT
    weight, for_sets = table.weight, limits.weight * SETS_PERCENT // 100
    if weight > limits.weight:
        return Load.HEAVY
    # The difference includes the extra weight of shared tickets, which alone is never enough.
    if weight > for_sets and weight - table.held_keys > for_sets:
        return Load.CROWDED
    return Load.LIGHT
