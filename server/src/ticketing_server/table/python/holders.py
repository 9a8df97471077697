"""Tickets, their leases, and the data structures for keys that several tickets may hold."""

from bisect import bisect_left, bisect_right, insort
from collections.abc import Iterator
from dataclasses import dataclass
from itertools import chain, islice
from operator import attrgetter
from typing import final

from ticketing_server.protocol.constants_gen import HOLDER_LIMIT_SHARED

_BLOCK_TICKETS = 512
_OWNER_PARTS = 256


@dataclass(slots=True, eq=False)
class Lease:
    """The time for which a ticket lasts. Tickets with the same times may share one lease."""

    bucket: dict[bytes, Ticket]
    """Where `Deadlines` keeps the ticket, by token."""
    ends_ns: int
    began_ns: int


class Ticket:
    """An exclusive ticket for one key. Sets and shared tickets are subclasses, to save memory.

    Create tickets with `new_ticket`, which is faster than a constructor. Never change a ticket, but
    replace it: an image that is being written may still refer to it.
    """

    __slots__ = ("client", "key", "lease", "owner", "request_id", "token")

    token: bytes
    owner: bytes
    """The id of the client that acquired the ticket."""
    request_id: bytes
    """The id of the acquire request."""
    key: bytes
    """The key, or the first key of a set."""
    lease: Lease
    client: bytes
    """The id of the client to notify if the ticket is lost: the last to acquire or extend it."""
    limit = 1
    """How many holders the ticket tolerates, including itself."""

    @property
    def keys(self) -> tuple[bytes, ...]:
        """All keys of the ticket, in ascending order."""
        return (self.key,)


@final
class SetTicket(Ticket):
    """An exclusive ticket for several keys."""

    __slots__ = ("keys",)

    keys: tuple[bytes, ...]


@final
class SharedTicket(Ticket):
    """A ticket with a limit above 1. It has one key."""

    __slots__ = ("limit",)


def new_ticket(
    token: bytes,
    owner: bytes,
    request_id: bytes,
    keys: tuple[bytes, ...],
    limit: int,
    lease: Lease,
    client: bytes,
) -> Ticket:
    """Return a ticket of the class that suits its keys and limit."""
    ticket: Ticket
    if limit > 1:
        ticket = SharedTicket()
        ticket.limit = limit
    elif len(keys) > 1:
        ticket = SetTicket()
        ticket.keys = keys
    else:
        ticket = Ticket()
    ticket.token = token
    ticket.owner = owner
    ticket.request_id = request_id
    ticket.key = keys[0]
    ticket.lease = lease
    ticket.client = client
    return ticket


_token = attrgetter("token")


def _last_token(block: list[Ticket]) -> bytes:
    return block[-1].token


@final
class Holders:
    """The shared tickets of one key, in token order.

    The list is split into short blocks, so that no operation touches all tickets.
    """

    __slots__ = ("_blocks", "_limits", "_with_limit", "count", "first_token")

    def __init__(self, first_token: bytes) -> None:
        self.first_token = first_token
        """The token of the first ticket, which may have ended since."""
        self.count = 0
        self._blocks: list[list[Ticket]] = []
        self._limits: list[int] = []
        """The distinct limits of the tickets, in ascending order."""
        self._with_limit: dict[int, int] = {}
        """The number of tickets with each limit."""

    def __iter__(self) -> Iterator[Ticket]:
        return chain.from_iterable(self._blocks)

    @property
    def limit(self) -> int:
        """The smallest limit among the tickets."""
        return self._limits[0]

    def admit(self, limit: int) -> bool:
        """Whether one more ticket with this limit would be within everybody's limit."""
        smallest = min(limit, self._limits[0])
        return self.count < smallest or smallest == HOLDER_LIMIT_SHARED

    def oldest(self) -> Ticket:
        """Return the ticket with the lowest token."""
        return self._blocks[0][0]

    def newest(self) -> Ticket:
        """Return the ticket with the highest token."""
        return self._blocks[-1][-1]

    def find(self, token: bytes) -> Ticket | None:
        """Return the ticket with this token, or None."""
        block, at = self._place(token)
        tickets = self._blocks[block]
        return tickets[at] if at < len(tickets) and tickets[at].token == token else None

    def after(self, token: bytes) -> Iterator[Ticket]:
        """Iterate in order over the tickets with a higher token. Don't modify them meanwhile."""
        blocks = self._blocks
        for place in range(bisect_right(blocks, token, key=_last_token), len(blocks)):
            yield from islice(blocks[place], bisect_right(blocks[place], token, key=_token), None)

    def add(self, ticket: Ticket) -> None:
        """Add a ticket whose token is higher than all others."""
        blocks = self._blocks
        limit = ticket.limit
        if blocks and len(blocks[-1]) < _BLOCK_TICKETS:
            blocks[-1].append(ticket)
        else:
            blocks.append([ticket])
        self.count += 1
        others = self._with_limit.get(limit, 0)
        self._with_limit[limit] = others + 1
        if not others:
            insort(self._limits, limit)

    def replace(self, ticket: Ticket) -> None:
        """Store a ticket in place of the one with the same token."""
        block, at = self._place(ticket.token)
        self._blocks[block][at] = ticket

    def remove(self, ticket: Ticket) -> None:
        """Remove a ticket."""
        blocks = self._blocks
        limit = ticket.limit
        block, at = self._place(ticket.token)
        del blocks[block][at]
        if not blocks[block]:
            del blocks[block]
        self.count -= 1
        self._with_limit[limit] -= 1
        if not self._with_limit[limit]:
            del self._with_limit[limit], self._limits[bisect_left(self._limits, limit)]

    def _place(self, token: bytes) -> tuple[int, int]:
        """Return the block in which a token belongs, and its position there."""
        blocks = self._blocks
        if blocks[0][0].token == token:
            return 0, 0
        block = bisect_left(blocks, token, 0, len(blocks) - 1, key=_last_token)
        return block, bisect_left(blocks[block], token, key=_token)


class Owners:
    """Finds shared tickets by their owner: the client id, the request id and the key.

    The index has many parts, because resizing one large dict would pause all clients.
    """

    __slots__ = ("_parts",)

    def __init__(self) -> None:
        self._parts: list[dict[bytes, Ticket]] = [{} for _ in range(_OWNER_PARTS)]

    def find(self, client: bytes, request_id: bytes, key: bytes) -> Ticket | None:
        """Return an owner's ticket, or None."""
        owner = client + request_id + key
        return self._parts[hash(owner) % _OWNER_PARTS].get(owner)

    def put(self, ticket: Ticket) -> None:
        """Add a ticket, or replace the one with the same owner."""
        owner = ticket.owner + ticket.request_id + ticket.key
        self._parts[hash(owner) % _OWNER_PARTS][owner] = ticket

    def remove(self, ticket: Ticket) -> None:
        """Remove a ticket."""
        owner = ticket.owner + ticket.request_id + ticket.key
        del self._parts[hash(owner) % _OWNER_PARTS][owner]
