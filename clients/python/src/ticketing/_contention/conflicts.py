"""Finds out whether an acquire failed because of another client.

A wait also ends without the key if no server can be reached, or if the server has paused its grants
after a restart or a restore. A program that skips its job after a conflict must not skip it then.
"""

import math
from collections.abc import Callable, Sequence

from ticketing._core.keys import Key
from ticketing._inspection import Inspection
from ticketing.errors import ConnectionFailedError, WaitTimeoutError
from ticketing.sync import Client, Ticket


def find_conflict(
    client: Client,
    keys: Sequence[Key],
    limit: int | None,
    error: WaitTimeoutError,
    try_again: Callable[[], Ticket],
) -> Ticket | dict[Key, Inspection]:
    """Return who was in the way of a failed acquire, or a ticket if nobody is any longer.

    `limit` is None for a reader. Raise ConnectionFailedError if no server can grant the keys.
    """
    if error.__cause__ is not None:
        raise ConnectionFailedError(f"{error}: {error.__cause__}") from error
    found = _inspect(client, keys)
    if any(_blocks(one, limit) for one in found.values()):
        return found
    # Since the wait ended, the holder has left, a pause has ended, or the server has come back.
    try:
        return try_again()
    except WaitTimeoutError:
        return _inspect(client, keys)


def pause_text(seconds: float) -> str:
    """Say that the server grants nothing for this long."""
    left = math.ceil(seconds)
    return (
        f"the server has paused grants after a start or restore, for another {left} s, so that"
        " earlier leases can end (a trial server skips this with --data-dir off --restart-grace 0)"
    )


def _inspect(client: Client, keys: Sequence[Key]) -> dict[Key, Inspection]:
    found = {key: client.inspect(key) for key in keys}
    if seconds := max(one.paused_for for one in found.values()):
        raise ConnectionFailedError(pause_text(seconds))
    return found


def _blocks(found: Inspection, limit: int | None) -> bool:
    limits = filter(None, [limit, *(holder.limit for holder in found.holders)])
    return found.waiter_count > 0 or found.holder_count >= min(limits, default=math.inf)
