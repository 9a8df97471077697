"""Converts the entire contents of a lock table to a form that is easy to check."""

from typing import NamedTuple

from ticketing_server.table.python.lock_table import LockTable
from ticketing_server.table.python.queues import Waiter

ATTACHED = "attached"
HELD_BACK = "held back"
DETACHED = "detached"

type Owner = tuple[bytes, bytes, tuple[bytes, ...]]
"""An acquire request's client id, request id and keys."""


class SeenTicket(NamedTuple):
    """A ticket in the table."""

    token: int
    owner: Owner
    deadline_ns: int
    began_ns: int
    client: bytes
    """The id of the client to notify if the server drops the ticket."""
    limit: int


class SeenWaiter(NamedTuple):
    """A waiter in the table."""

    joined: int
    owner: Owner
    state: str
    link: tuple[int, int] | None
    """The Raft term and connection number that identify the waiter's connection.

    After a failover, they refer to the old connection until the waiter reattaches.
    """
    arrived_ns: int
    wait_end_ns: int | None
    grace_end_ns: int | None
    leaves: bool
    """True if the waiter can't reattach after losing its connection."""
    limit: int

    @property
    def keys(self) -> tuple[bytes, ...]:
        """The keys that the waiter requested."""
        return self.owner[2]


class View(NamedTuple):
    """The contents of a table at a point in time."""

    tickets: dict[int, SeenTicket]
    """Maps each token to its ticket."""
    holders: dict[bytes, list[int]]
    """Maps each held key to the tokens of its tickets, oldest first."""
    waiters: dict[int, SeenWaiter]
    """The waiters in arrival order, keyed by sequence number."""
    next_token: int
    is_free_to_grant: bool
    """Whether the table may grant tickets. False while a grace period is blocking grants."""
    pending: frozenset[bytes] = frozenset()
    """The keys whose eligible waiters the table has left for its next step."""

    def has_room(self, key: bytes, limit: int) -> bool:
        """Return whether a key's holders and one more with this limit tolerate each other."""
        tokens = self.holders.get(key, ())
        return len(tokens) < limit and all(len(tokens) < self.tickets[t].limit for t in tokens)

    @property
    def has_held_back(self) -> bool:
        """Whether any waiters are on hold while their clients reconnect after a failover."""
        return any(waiter.state == HELD_BACK for waiter in self.waiters.values())


def view(table: LockTable) -> View:
    """Return the current contents of a table."""
    tickets: dict[int, SeenTicket] = {}
    holders: dict[bytes, list[int]] = {}
    for key in table.held:
        _, its_tickets = table.holders_of(key)
        for ticket in its_tickets:
            token = int.from_bytes(ticket.token, "big")
            holders.setdefault(key, []).append(token)
            owner = (ticket.owner, ticket.request_id, ticket.keys)
            ends_ns, began_ns = table.lease_end(ticket), ticket.lease.began_ns
            tickets[token] = SeenTicket(
                token, owner, ends_ns, began_ns, ticket.client, ticket.limit
            )
    waiters = [
        SeenWaiter(
            waiter.joined,
            (waiter.client, waiter.request_id, waiter.keys),
            _state(table, waiter),
            None if waiter.link is None else (waiter.link.term, waiter.link.number),
            waiter.arrived_ns,
            waiter.wait_end_ns if waiter.wait_bucket is not None else None,
            waiter.grace_end_ns if waiter.grace_bucket is not None else None,
            waiter.link is not None and waiter.link.leaves,
            waiter.limit,
        )
        for owned in table.waiting.values()
        for waiter in owned
    ]
    waiters.sort()
    return View(
        tickets,
        holders,
        {waiter.joined: waiter for waiter in waiters},
        table.next_token,
        table._pause_end is None,
        frozenset(table.pending),
    )


def _state(table: LockTable, waiter: Waiter) -> str:
    if waiter.link is None:
        return DETACHED
    return HELD_BACK if table.is_held_back(waiter) else ATTACHED
