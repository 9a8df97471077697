"""Compares the table's weight with the limit that a cap on memory sets."""

from enum import Enum, auto

from ticketing_server.protocol.limits import Limits
from ticketing_server.table.interface import Table

SETS_PERCENT = 75
"""Waiting sets may have this part of what the tickets leave, so that free keys can be granted."""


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
    free, of_sets = limits.weight - table.weight, table.weight_of_sets
    if free < 0:
        return Load.HEAVY
    return Load.CROWDED if of_sets > (free + of_sets) * SETS_PERCENT // 100 else Load.LIGHT
