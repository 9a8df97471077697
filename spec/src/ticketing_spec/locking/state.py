"""What the model remembers, in the terms of PROTOCOL.md §1."""

from dataclasses import dataclass, field
from typing import Literal

from ticketing_spec.locking.replies import Dropped, Reply

MS = 1_000_000
READER = 0xFFFF
"""The limit of a reader, which tolerates any number of holders."""

type Keys = tuple[bytes, ...]


@dataclass(frozen=True)
class Connection:
    """A client's connection, which its term and number identify."""

    term: int
    number: int
    client: int
    is_version_3: bool = False
    """Such a client can't come back to its waiters, so they end with the connection."""
    label: bytes = field(default=b"", compare=False)
    prefix: bytes = field(default=b"", compare=False)
    """What every key must begin with, if the client has a restricted secret."""


@dataclass(frozen=True)
class Owner:
    """The identity of an acquisition. A resent request has the same owner."""

    client: int
    request_id: int
    keys: Keys


@dataclass
class Ticket:
    """A granted acquisition."""

    token: int
    owner: Owner
    limit: int
    began: int
    ends: int
    client: int
    """The client to tell if the ticket is lost: the last to acquire or extend it."""

    @property
    def keys(self) -> Keys:
        """The keys that the ticket holds."""
        return self.owner.keys


@dataclass
class Waiter:
    """An acquire request that is waiting to be granted."""

    joined: int
    """The waiter's number in arrival order."""
    owner: Owner
    limit: int
    lease_ms: int
    connection: Connection | None
    """None while the waiter is detached."""
    arrived: int
    wait_ends: int | None
    grace_ends: int | None = None
    """When a detached waiter loses its place."""
    state: Literal["attached", "held_back", "detached"] = "attached"
    is_closing: bool = False
    """Whether the waiter is held back only until the scan gets round to its closed connection."""

    @property
    def keys(self) -> Keys:
        """The keys in whose queues the waiter has a place."""
        return self.owner.keys


@dataclass
class State:
    """The tickets, the waiters, and the settings that the rules depend on."""

    tickets: list[Ticket] = field(default_factory=list)
    """All tickets, oldest first."""
    waiters: list[Waiter] = field(default_factory=list)
    """All waiters, oldest first. A key's queue consists of those that want the key."""
    connections: dict[int, Connection] = field(default_factory=dict)
    """Each client's current connection."""
    replies: list[tuple[Connection, Reply | Dropped]] = field(default_factory=list)
    """What has been sent, oldest first."""
    next_token: int = 1
    next_join: int = 1

    # Settings

    max_waiters_per_key: int = 100
    max_waiters: int = 100
    max_held_keys: int = 100
    max_lease_ms: int = 60_000
    reattach_grace_ms: int = 5_000

    # Grace periods

    paused_until: int | None = None
    """The end of the restart grace period, during which nothing is granted."""
    no_expiry_before: int = 0
    """The latest end of any failover grace period."""
    held_back_until: int = 0
    """The end of the current failover grace period."""
    detach_at: int | None = None
    """When to detach the waiters whose clients have not reconnected since a failover."""

    # Pacing. A server spreads large amounts of work over several turns, so that it keeps answering.
    # All nodes of a cluster must do that alike, so the budgets are part of the rules.

    work_per_turn: int = 512
    work: int = 0
    """The work done in this turn. It is mostly 1 for each key of a ticket or waiter that ends."""
    grants_per_step: int = 16
    further_grants_per_turn: int = 256
    further_grants: int = 0
    """The grants in this turn that weren't the first for their key in their step."""
    pending: list[bytes] = field(default_factory=list)
    """The shared keys whose eligible waiters have to wait for a later turn."""
    is_behind: bool = False
    """Whether some tickets remain although their leases are over."""
    scan_below: int = 0
    """The current scan of the waiters stops before this `joined`. 0 if there is no scan."""
    scan_from: int = 0
    scans_again: bool = False

    def holders(self, key: bytes) -> list[Ticket]:
        """Return the tickets that hold a key, oldest first."""
        return [ticket for ticket in self.tickets if key in ticket.keys]

    def oldest_holder(self, key: bytes) -> Ticket | None:
        """Return the oldest ticket that holds a key."""
        return next(iter(self.holders(key)), None)

    def with_token(self, key: bytes, token: int) -> Ticket | None:
        """Return the ticket with this token, if it holds the key."""
        return next((ticket for ticket in self.holders(key) if ticket.token == token), None)

    def of_request(self, key: bytes, client: int, request_id: int) -> Ticket | None:
        """Return the ticket of this acquire request, if it holds the key."""
        return next(
            (t for t in self.holders(key) if t.owner == Owner(client, request_id, t.keys)), None
        )

    def queue(self, key: bytes) -> list[Waiter]:
        """Return a key's waiters, oldest first."""
        return [waiter for waiter in self.waiters if key in waiter.keys]

    def attached_to(self, connection: Connection) -> list[Waiter]:
        """Return a connection's attached waiters, oldest first."""
        return [w for w in self.waiters if w.connection == connection and w.state == "attached"]

    def lease_end(self, ticket: Ticket) -> int:
        """Return when a ticket expires."""
        return max(ticket.ends, self.no_expiry_before)
