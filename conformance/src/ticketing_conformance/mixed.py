"""Chooses the clients that take part in the `mixed` and `cluster` suites.

In these suites, all clients run together, and each case runs once. Each participant, or member, is
a client paired with one of its APIs. Steps refer to members by number, from `@1` to `@{members}`.
Cases must work with any assignment of clients to these numbers.
"""

import itertools
from collections.abc import Sequence

from ticketing_conformance.adapters.languages import Language

CLUSTER_SUITE = "cluster"
SUITES = ("mixed", CLUSTER_SUITE)
COLUMN = "together"
# The minimum number of client processes. This ensures that several clients compete for the keys
# even if only one language is available.
MEMBERS_MIN = 4


def seats(able: Sequence[tuple[Language, str]]) -> dict[str, tuple[Language, str]]:
    """Assign a member number to each (client, API) pair.

    If there are fewer than four pairs, some are used more than once.
    """
    count = max(MEMBERS_MIN, len(able))
    return {
        str(number): member
        for number, member in zip(range(1, count + 1), itertools.cycle(able), strict=False)
    }
