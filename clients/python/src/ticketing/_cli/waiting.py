"""Says who holds a key. This module is imported only if a key isn't free, and for `inspect`."""

from collections.abc import Callable, Mapping
from contextlib import suppress

from ticketing._cli.outcomes import escaped, say, shown
from ticketing._cli.requests import AcquireRequest, RunRequest
from ticketing._contention.conflicts import find_conflict, pause_text
from ticketing._core.keys import Key
from ticketing._inspection import Inspection
from ticketing.errors import ConnectionFailedError, HeldError, TicketingError, WaitTimeoutError
from ticketing.sync import Client, Ticket

_NAMES_MAX = 3


def announce(
    client: Client, request: AcquireRequest | RunRequest, has_ended: Callable[[], bool]
) -> bool:
    """Say who the request is waiting for. Return False if it isn't in the queue yet."""
    with suppress(TicketingError):  # The wait goes on without the message.
        found = {key: client.inspect(key) for key in request.keys}
        if not any(one.waiter_count for one in found.values()):
            return False
        if paused_for := max(one.paused_for for one in found.values()):
            why = pause_text(paused_for)
        else:
            why = _holders(found) or "another client is ahead"
        if not has_ended():
            say(f"waiting for {shown(request.keys)}: {why}")
    return True


def explain_or_retry(
    client: Client,
    request: AcquireRequest | RunRequest,
    error: WaitTimeoutError,
    try_again: Callable[[], Ticket],
) -> Ticket:
    """Say why the keys were refused and raise `error`, unless they have become free.

    Raise ConnectionFailedError instead if the cause is the server, not another client.
    """
    when = "" if isinstance(error, HeldError) else " after the wait"
    what = f"{shown(request.keys)} is not available{when}"
    limit = None if request.shared else request.limit or 1
    try:
        found = find_conflict(client, request.keys, limit, error, try_again)
    except ConnectionFailedError as failure:
        raise ConnectionFailedError(f"{what}: {error.__cause__ or failure}") from failure
    if isinstance(found, Ticket):
        return found
    if not request.quiet:
        say(f"{what}: {_holders(found) or 'another client is ahead'}")
    raise error


def _holders(found: Mapping[Key, Inspection]) -> str:
    parts = []
    for key, one in found.items():
        if one.holders:
            subject = "it" if len(found) == 1 else shown([key])
            parts.append(f"{subject} is held by {_names(one)}")
    return "; ".join(parts)


def _names(found: Inspection) -> str:
    names = [holder.name for holder in found.holders if holder.label][:_NAMES_MAX]
    count, text = len(names), shown(names)
    if not names:
        count = len(found.holders)
        text = f"{count} clients that are" if count > 1 else "a client that is"
        text += " not connected"
    more = found.holder_count - count
    return f"{text} and {more} more" if more else text


def as_text(key: Key, found: Inspection) -> str:
    """Describe a key in a few lines, with a table of its holders."""
    holders = _counted(found.holder_count, "holder")
    lines = [f"{shown([key])} has {holders} and {_counted(found.waiter_count, 'waiter')}"]
    if found.paused_for:
        lines.append(pause_text(found.paused_for))
    if found.holders:
        lines.append(f"{'TOKEN':<21}{'LIMIT':<8}{'LEASE LEFT':<12}CLIENT")
    for one in found.holders:
        client = escaped(one.label) or "(not connected)"
        left = f"{one.remaining:.1f} s"
        lines.append(f"{one.token:<21}{one.limit or 'shared':<7} {left:<11} {client}")
    if more := found.holder_count - len(found.holders):
        lines.append(f"and {more} more")
    return "\n".join(lines)


def _counted(count: int, noun: str) -> str:
    return f"{count} {noun}{'s' * (count != 1)}"


def as_fields(found: Inspection) -> dict[str, object]:
    """Return the fields for `--json`."""
    holders = [
        {
            "token": str(one.token),
            "limit": one.limit,
            "shared": one.shared,
            "remaining_ms": round(one.remaining * 1_000),
            "label": one.label,
            "name": one.name,
        }
        for one in found.holders
    ]
    return {
        "holder_count": found.holder_count,
        "waiter_count": found.waiter_count,
        "paused_ms": round(found.paused_for * 1_000),
        "holders": holders,
    }
