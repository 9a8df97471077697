"""Wraps the compiled lock table from the `ticketing-engine` package.

It behaves exactly like `LockTable`, but is faster. `NativeTable` implements the parts of
`LockTable`'s interface that other modules use. It takes its input as bytes: either log entry
payloads or, in memory mode, the package's `Inbox`.
"""

from __future__ import annotations

from collections.abc import Iterator
from importlib import import_module
from typing import Any

from ticketing_server.protocol.limits import Limits, Term
from ticketing_server.table.deadlines import NEVER
from ticketing_server.table.lock_table import LockTable
from ticketing_server.table.native_views import Slots, Waiters
from ticketing_server.table.queues import Waiter
from ticketing_server.table.reports import Event, Histogram, TableCounts
from ticketing_server.table.state import Ticket

INTERFACE = 4
"""The `ticketing-engine` interface version that this module expects.

Increment it whenever the interface or a lock table rule changes. Otherwise, a node with an older
package would diverge from the others.
"""


def library() -> Any:
    """Import and return `ticketing_engine`.

    Raise ImportError if the package is missing or incompatible.
    """
    module: Any = import_module("ticketing_engine")
    interface = getattr(module, "INTERFACE", None)
    if interface != INTERFACE:
        raise ImportError(
            f"the installed ticketing-engine has interface {interface}, this server needs"
            f" {INTERFACE}"
        )
    return module


def _numbers(limits: Limits) -> tuple[int, ...]:
    return (
        limits.connections, limits.waiters_per_key, limits.waiters, limits.held_keys,
        limits.unsent_bytes, limits.max_lease_ms, limits.keepalive_s, limits.reattach_grace_ms,
        limits.restart_grace_ms,
    )  # fmt: skip


class NativeTable:
    """A compiled lock table.

    `first_token` must be greater than any previously issued token.
    """

    def __init__(self, first_token: int, core: Any = None) -> None:
        """Wrap the compiled table `core`, or create a new table if `core` is None."""
        self.library = library()
        self.core = core or self.library.Table(first_token, _numbers(Limits()))

    # Input

    def configure(self, limits: Limits, now_ns: int) -> None:
        """See `LockTable.configure`."""
        self.core.configure(_numbers(limits), now_ns)

    def begin_term(self, term: Term, now_ns: int) -> None:
        """See `LockTable.begin_term`."""
        self.core.begin_term(
            term.number, _numbers(term.limits), term.failover_grace_ms, term.token_floor, now_ns
        )

    def hold_grants_until(self, until_ns: int) -> None:
        """See `LockTable.hold_grants_until`."""
        self.core.hold_grants_until(until_ns)

    def wake_at(self) -> int:
        """See `LockTable.wake_at`."""
        return min(NEVER, int(self.core.wake_at()))

    # Reports

    def take_events(self) -> list[Event]:
        """See `LockTable.take_events`."""
        return [_event(*event) for event in self.core.take_events()]

    def take_refused(self) -> list[tuple[int, bytes]]:
        """See `LockTable.take_refused`."""
        return list(self.core.take_refused())

    # State

    # Don't cache the views. Each view refers back to the table, so caching it would create a
    # reference cycle. The server excludes long-lived objects from cyclic garbage collection, so the
    # table would leak when a snapshot replaced it.

    @property
    def slots(self) -> Slots:
        """Maps each key to its ticket or queue."""
        return Slots(self)

    @property
    def line(self) -> Waiters:
        """All waiters, in arrival order."""
        return Waiters(self)

    @property
    def term(self) -> int:
        """The current term."""
        return int(self.core.term)

    @property
    def work(self) -> int:
        """See `LockTable.work`."""
        return int(self.core.work)

    @property
    def waiting_sets(self) -> int:
        """The number of multi-key waiters."""
        return int(self.core.waiting_sets)

    @property
    def limits(self) -> Limits:
        """See `LockTable.limits`."""
        return Limits(*self.core.limits)

    @property
    def grants_held_until(self) -> int | None:
        """See `LockTable.grants_held_until`."""
        until_ns: int | None = self.core.grants_held_until
        return until_ns

    @property
    def tickets(self) -> int:
        """The number of tickets."""
        return self.sizes()["tickets"]

    @property
    def held_keys(self) -> int:
        """The number of held keys."""
        return self.sizes()["held_keys"]

    @property
    def attached(self) -> int:
        """The number of attached waiters."""
        return self.sizes()["attached"]

    @property
    def held_back(self) -> int:
        """The number of waiters that are keeping their turn while their clients reconnect."""
        return self.sizes()["held_back"]

    @property
    def detached(self) -> int:
        """The number of detached waiters."""
        return self.sizes()["detached"]

    @property
    def next_token(self) -> int:
        """The next fencing token to be issued."""
        return self.sizes()["next_token"]

    def ticket_of(self, key: bytes) -> Ticket | None:
        """Return the ticket that holds `key`, or None; see `LockTable.ticket_of`.

        Unlike the Python table, this one doesn't fill in the lease's deadline bucket field.
        """
        ticket: Ticket | None = self.library.ticket_of(self.core, key)
        return ticket

    def lease_end(self, ticket: Ticket) -> int:
        """See `LockTable.lease_end`."""
        return max(ticket[4][1], int(self.core.floor_ns))

    def is_held_back(self, waiter: Waiter) -> bool:
        """See `LockTable.is_held_back`."""
        return waiter.link is not None and waiter.link.term != self.term

    def waiters_of(self, connection: int, client: bytes) -> int:
        """See `LockTable.waiters_of`."""
        return int(self.library.waiters_of(self.core, connection, client))

    def sizes(self) -> dict[str, int]:
        """Return the ticket, key, waiter and connection counts as a dict."""
        sizes: dict[str, int] = self.library.sizes(self.core)
        return sizes

    def counts(self) -> TableCounts:
        """See `LockTable.counts`."""
        sizes, counts = self.sizes(), self.library.counts(self.core)
        bounds = tuple(counts["bounds_ns"])
        return TableCounts(
            results=counts["results"],
            ended=counts["ended"],
            grants=sizes["next_token"] - sizes["first_token"],
            handoffs=counts["handoffs"],
            leases_too_long=counts["leases_too_long"],
            tickets=sizes["tickets"],
            held_keys=sizes["held_keys"],
            attached=sizes["attached"],
            held_back=sizes["held_back"],
            detached=sizes["detached"],
            longest_queue=counts["longest_queue"],
            wait={name: Histogram(bounds, *of) for name, of in counts["waits"].items()},
            hold=Histogram(bounds, *counts["hold"]),
        )

    # Serialisation

    def copy_cost(self) -> int:
        """See `image.copy_cost`."""
        sizes = self.sizes()
        waiters = sizes["attached"] + sizes["held_back"] + sizes["detached"]
        return sizes["used_keys"] // 5 + waiters + sizes["connections"]

    def pieces(self) -> Iterator[bytes]:
        """Yield the serialised table in chunks; see `image.pieces`.

        The first chunk contains the whole table. An empty second chunk makes the node wait for
        another event loop iteration before it builds the snapshot file, which spreads out the work.
        """
        yield self.core.dump()
        yield b""

    @classmethod
    def load(cls, image: bytes) -> NativeTable:
        """See `image.load`."""
        return cls(1, library().Table.load(image))


AnyTable = LockTable | NativeTable


def _event(name: str, what: Any, *rest: int) -> Event:
    if not rest:
        return Event("limit_reached", {"resource": name, "limit": what})
    token, client_id, held_ns = rest
    fields = {"keys": tuple(what), "token": token, "client_id": client_id, "held_ns": held_ns}
    return Event(name, fields)
