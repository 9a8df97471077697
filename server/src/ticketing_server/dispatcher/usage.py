"""Finds the secret that uses the most of a limited resource.

The table doesn't know secrets, and requests must not pay for this. The tickets and waiters are
therefore counted only after a limit has been reached, and in steps.
"""

from collections import Counter
from collections.abc import Iterator, Mapping

from ticketing_server.dispatcher.interface import Usage
from ticketing_server.dispatcher.queries import INFOS_PER_STEP, Inspectable, waiters_in_steps
from ticketing_server.protocol.auth import Secrets
from ticketing_server.table.interface import Table

NOBODY = Usage("", 0)
type _Use = tuple[bytes, bytes] | None
"""The client id and key of a ticket or waiter, or None for work that found neither."""


def walk_usage(dispatcher: Inspectable, secrets: Secrets, resource: str) -> Iterator[Usage | None]:
    """See `Dispatcher.usage`."""
    uses = _USES.get(resource)
    if len(secrets.names) < 2:
        yield NOBODY
    elif uses is None:
        yield _largest(dispatcher.by_secret) if resource == "connections" else NOBODY
    else:
        counts: Counter[str] = Counter()
        for looks, use in enumerate(uses(dispatcher.table), start=1):
            if use is not None:
                connection = dispatcher.connection_of(use[0])
                counts[connection.secret if connection else secrets.owner_of(use[1])] += 1
            if looks % (2 * INFOS_PER_STEP) == 0:
                yield None
        yield _largest(counts)


def _largest(counts: Mapping[str, int]) -> Usage:
    used = (Usage(name, count) for name, count in counts.items() if name and count)
    return min(used, key=lambda usage: (-usage.amount, usage.secret), default=NOBODY)


def _held_keys(table: Table) -> Iterator[_Use]:
    for keys in table.scan_keys(INFOS_PER_STEP):
        for key in keys:
            yield None
            after: int | None = 0
            while after is not None:
                tickets = table.holders(key, after, INFOS_PER_STEP)
                yield from ((ticket.client, key) for ticket in tickets)
                after = tickets[-1].token if len(tickets) == INFOS_PER_STEP else None


def _waiters(table: Table, key: bytes | None = None) -> Iterator[_Use]:
    # New waiters could arrive as fast as the scan advances, so it ends after as many as there were.
    counts = table.counts()
    left = counts.attached + counts.held_back + counts.detached
    for waiters in waiters_in_steps(table, 0, key):
        yield from ((waiter.client, waiter.keys[0]) for waiter in waiters)
        if (left := left - INFOS_PER_STEP) <= 0:
            return
        yield from [None] * (INFOS_PER_STEP - len(waiters))


def _longest_queue(table: Table) -> Iterator[_Use]:
    longest = (0, b"")
    for keys in table.scan_keys(INFOS_PER_STEP):
        lengths = table.count_waiters(keys)
        longest = max([longest, *zip(lengths.values(), lengths, strict=True)])
        yield from [None] * len(keys)
    yield from _waiters(table, longest[1])


_USES = {"held_keys": _held_keys, "waiters": _waiters, "waiters_per_key": _longest_queue}
