"""Checks the promises of the grant rule on a table's state before and after a turn.

These checks share no code with the tables or the model, which could all be wrong together.
"""

from collections import defaultdict
from itertools import combinations
from typing import NamedTuple

from ticketing_server.table.python.lock_table import LockTable

TOO_MANY = "a key has more holders than one of them tolerates"
OVERTAKEN = "a waiter was overtaken"
FORGOTTEN = "a waiter could be granted, but the table has nothing to do"
_READER = 0xFFFF

type Owner = tuple[bytes, bytes, tuple[bytes, ...]]


class Place(NamedTuple):
    """A waiter that nobody may overtake."""

    joined: int
    limit: int
    link: object
    is_attached: bool


class Held(NamedTuple):
    token: bytes
    limit: int


class Seen(NamedTuple):
    tickets: dict[Owner, Held]
    places: dict[Owner, Place]
    joined: dict[Owner, int]
    """The sequence numbers of all waiters, including detached ones."""


def see(table: LockTable) -> Seen:
    tickets = {(t.owner, t.request_id, t.keys): Held(t.token, t.limit) for t in table.all_tickets()}
    seen = Seen(tickets, {}, {})
    for waiter in table.line:
        owner, link = (waiter.client, waiter.request_id, waiter.keys), waiter.link
        seen.joined[owner] = waiter.joined
        if link is not None:
            seen.places[owner] = Place(waiter.joined, waiter.limit, link, link.term == table.term)
    return seen


def check_turn(before: Seen, table: LockTable, now: int, *, is_in_doubt: bool) -> None:
    """REQ-SHARE-RULE, REQ-SHARE-NOPASS, REQ-SHARE-ONWARD, REQ-SHARE-BATCH

    `is_in_doubt` says that a waiter may have left its place and come back during the turn.
    """
    after = see(table)
    limits = defaultdict(list)
    for (_, _, keys), (_, limit) in after.tickets.items():
        for key in keys:
            limits[key].append(limit)
    assert all(map(_are_kept, limits.values())), TOO_MANY
    _check_order(before, after, is_in_doubt)
    if table.wake_at() > now and table.grants_held_until is None:
        ahead: set[bytes] = set()
        for (_, _, keys), place in after.places.items():
            has_room = all(_are_kept([*limits[key], place.limit]) for key in keys)
            assert not (place.is_attached and has_room and ahead.isdisjoint(keys)), FORGOTTEN
            ahead.update(keys)


def _are_kept(limits: list[int]) -> bool:
    return all(limit == _READER or len(limits) <= limit for limit in limits)


def _check_order(before: Seen, after: Seen, is_in_doubt: bool) -> None:
    granted = {
        owner: ticket.token
        for owner, ticket in after.tickets.items()
        if before.tickets.get(owner) != ticket
    }
    for owner in granted:
        for other, place in before.places.items():
            if after.places.get(other) == place and not set(owner[2]).isdisjoint(other[2]):
                assert before.joined.get(owner, place.joined) < place.joined, OVERTAKEN
    if not is_in_doubt:
        served = [it for it, place in before.places.items() if it in granted and place.is_attached]
        for first, second in combinations(served, 2):
            assert first[2] != second[2] or granted[first] < granted[second], OVERTAKEN
