"""A slow but readable list-based model of the lock table's rules (PROTOCOL.md §7)."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass, field

MS = 1_000_000
SET_KEYS_MAX = 16
FOREVER = 0xFFFFFFFF
ENDED = str((1 << 64) - 1)
"""The sentinel term number for a closed connection that still has waiters."""


@dataclass
class NaiveTicket:
    token: int
    client: int
    request_id: int
    keys: tuple[bytes, ...]
    begun: int
    deadline: int
    drops_to: int


@dataclass
class NaiveWaiter:
    client: int
    request_id: int
    keys: tuple[bytes, ...]
    joined: int
    link: str | None
    arrived: int
    wait_end: int | None
    lease_ms: int
    grace_end: int | None = None
    is_held_back: bool = False
    leaves: bool = False
    """Whether the waiter's connection uses protocol version 3.

    Ignored if the waiter is detached.
    """


@dataclass
class NaiveTable:
    next_token: int
    waiters_per_key: int
    waiters_max: int
    held_keys: int
    max_lease_ms: int
    reattach_grace_ms: int
    grace_until: int | None = None
    next_join: int = 1
    floor: int = 0
    """No lease expires before this time."""
    held_until: int = 0
    detach_at: int | None = None
    """When to detach the waiters whose clients have not reconnected since a failover."""
    look_below: int = 0
    """The current scan of the waiters stops just before this sequence number.

    The value is 0 if no scan is in progress. An unfinished scan resumes at `next_look`.
    """
    next_look: int = 0
    looks_again: bool = False
    work_per_turn: int = 0
    work: int = 0
    """The units of work done for the current batch of commands.

    Removing a ticket costs 1 unit per key, as does removing or detaching a waiter. Checking a
    waiter costs 1 unit, and handling an expiry costs 4.
    """
    is_behind: bool = False
    """Whether some expired leases have yet to be processed."""
    tickets: list[NaiveTicket] = field(default_factory=list)
    waiters: list[NaiveWaiter] = field(default_factory=list)
    client_links: dict[int, str] = field(default_factory=dict)
    leaves: dict[str, bool] = field(default_factory=dict)
    """Whether each connection uses protocol version 3."""
    replies: list[tuple[object, ...]] = field(default_factory=list)
    """The replies as (link, op, …) tuples, oldest first."""

    # Time

    def due(self) -> list[tuple[tuple[int, int, int, int], object]]:
        """Return a (sort key, item) pair for every deadline, earliest first.

        The sort key is (effective deadline, kind, original lease deadline, tie-breaker).
        """
        due: list[tuple[tuple[int, int, int, int], object]] = []
        due += [((self.lease_end(t), 0, t.deadline, t.token), t) for t in self.tickets]
        due += [((w.wait_end, 1, 0, w.joined), w) for w in self.waiters if w.wait_end is not None]
        due += [((w.grace_end, 2, 0, w.joined), w) for w in self.waiters if w.grace_end is not None]
        if self.grace_until is not None:
            due.append(((self.grace_until, 3, 0, 0), None))
        if self.detach_at is not None:
            due.append(((self.detach_at, 4, 0, 0), None))
        return sorted(due, key=lambda entry: entry[0])

    def lease_end(self, ticket: NaiveTicket) -> int:
        return max(ticket.deadline, self.floor)

    def advance(self, now: int) -> None:
        self.work = 0
        while self.work < self.work_per_turn and self.do_next(now):
            pass
        if any(at <= now and item is not None for (at, *_), item in self.due()):
            self.serve_quiet_connections(now)
            self.serve_waiters(now)
        self.is_behind = any(self.lease_end(ticket) <= now for ticket in self.tickets)

    def serve_quiet_connections(self, now: int) -> None:
        """Serve every connection, because the model's connections all have few waiters."""
        names = {w.link for w in self.waiters if w.link is not None and not w.is_held_back}
        links = sorted(names, key=lambda name: int(name.split(".")[1]))
        first = now // MS * 0x9E3779B97F4A7C15 % 2**64 * len(links) // 2**64
        work_max = self.work + self.work_per_turn // 4
        for link in links[first:] + links[:first]:
            if self.work >= work_max:
                return
            for waiter in [w for w in self.waiters if w.link == link and not w.is_held_back]:
                while waiter in self.waiters and self.expire_for(waiter, now):
                    self.work += 4
                    if self.work >= work_max:
                        return

    def serve_waiters(self, now: int) -> None:
        work_max = self.work + self.work_per_turn // 4
        if not self.look_below:
            self.look_at_all()
        while self.look_below and self.work < work_max:
            left = [w for w in self.waiters if self.next_look <= w.joined < self.look_below]
            if left and self.expire_for(left[0], now):
                self.work += 4
            else:
                self.look_at_some(now)

    def expire_for(self, waiter: NaiveWaiter, now: int) -> bool:
        self.work += len(waiter.keys)
        until = now if waiter.wait_end is None else min(now, waiter.wait_end)
        over = [t for t in map(self.holder, waiter.keys) if t and self.lease_end(t) <= until]
        if over:
            self.lease_over(over[0], now)
        elif waiter.wait_end == until:
            self.wait_over(waiter, now)
        else:
            return False
        return True

    def wait_over(self, waiter: NaiveWaiter, now: int) -> None:
        self.leave(waiter)
        if waiter.link is not None:
            if not waiter.is_held_back:
                self.replies.append((waiter.link, "T", waiter.request_id))
            self.hand_on(waiter.keys, now)

    def do_next(self, now: int) -> bool:
        due = self.due()
        if not due or due[0][0][0] > now:
            if self.look_below:
                self.work += 4
                self.look_at_some(now)
                return True
            return False
        self.work += 4
        (_, kind, _, _), item = due[0]
        if isinstance(item, NaiveTicket):
            self.lease_over(item, now)
        elif isinstance(item, NaiveWaiter):
            self.wait_over(item, now)
        else:
            if kind == 3:
                self.grace_until = None
            else:
                self.detach_at = None
            self.look_at_all()
        return True

    def lease_over(self, ticket: NaiveTicket, now: int) -> None:
        self.end(ticket, 1)
        self.hand_on(ticket.keys, now)

    def touch(self, keys: tuple[bytes, ...], now: int) -> None:
        """Remove any expired tickets for these keys now, so that they can't block a request."""
        if not self.is_behind:
            return
        for key in keys:
            ticket = self.holder(key)
            if ticket is not None and self.lease_end(ticket) <= now:
                self.lease_over(ticket, now)
        for _ in keys:
            over = [ticket for ticket in self.tickets if self.lease_end(ticket) <= now]
            if over:
                self.lease_over(min(over, key=lambda ticket: (ticket.deadline, ticket.token)), now)

    def look_at_all(self) -> None:
        if self.look_below:
            self.looks_again = True
        elif self.waiters:
            self.look_below, self.next_look = self.next_join, 0

    def look_at_some(self, now: int) -> None:
        while True:
            left = [w for w in self.waiters if self.next_look <= w.joined < self.look_below]
            if not left:
                again, self.looks_again, self.look_below = self.looks_again, False, 0
                if again:
                    self.look_at_all()
                return
            self.next_look = left[0].joined + 1
            self.work += 1
            if self.look_at(left[0], now) or self.work >= self.work_per_turn:
                return

    def look_at(self, waiter: NaiveWaiter, now: int) -> bool:
        if self.can_be_granted(waiter):
            self.grant_waiter(waiter, now)
        elif waiter.is_held_back and waiter.leaves:
            self.leave(waiter)
            self.hand_on(waiter.keys, now)
        elif waiter.is_held_back and (now >= self.held_until or str(waiter.link).startswith(ENDED)):
            self.detach(waiter, now)
            self.hand_on(waiter.keys, now)
        else:
            return False
        return True

    def detach(self, waiter: NaiveWaiter, now: int) -> None:
        self.work += len(waiter.keys)
        waiter.link, waiter.is_held_back, waiter.leaves = None, False, False
        waiter.grace_end = now + self.reattach_grace_ms * MS

    def leave(self, waiter: NaiveWaiter) -> None:
        self.work += len(waiter.keys)
        self.waiters.remove(waiter)

    # Queries

    def holder(self, key: bytes) -> NaiveTicket | None:
        return next((ticket for ticket in self.tickets if key in ticket.keys), None)

    def is_free(self, keys: tuple[bytes, ...]) -> bool:
        return self.grace_until is None and not any(
            self.holder(key) or any(w.link is not None and key in w.keys for w in self.waiters)
            for key in keys
        )

    def can_be_granted(self, waiter: NaiveWaiter) -> bool:
        if self.grace_until is not None or waiter.link is None or waiter.is_held_back:
            return False
        for key in waiter.keys:
            if self.holder(key):
                return False
            queue = [w for w in self.waiters if key in w.keys and w.link is not None]
            if queue[0] is not waiter:
                return False
        return True

    # State changes

    def hand_on(self, keys: Iterable[bytes], now: int) -> None:
        """Grant these keys to any waiters that are no longer blocked, oldest waiter first."""
        wanted = set(keys)
        while True:
            waiter = next(
                (w for w in self.waiters if wanted & set(w.keys) and self.can_be_granted(w)), None
            )
            if waiter is None:
                return
            self.grant_waiter(waiter, now)

    def grant_waiter(self, waiter: NaiveWaiter, now: int) -> None:
        self.leave(waiter)
        waited_ms = (now - waiter.arrived) // MS
        self.grant(waiter.link, waiter.client, waiter.request_id, waiter.keys, now,
                   waiter.lease_ms, waited_ms)  # fmt: skip

    def grant(
        self,
        link: str | None,
        client: int,
        request_id: int,
        keys: tuple[bytes, ...],
        now: int,
        lease_ms: int,
        waited_ms: int,
    ) -> None:
        token = self.next_token
        self.next_token += 1
        deadline = now + lease_ms * MS
        self.tickets.append(NaiveTicket(token, client, request_id, keys, now, deadline, client))
        self.replies.append((link, "A", request_id, token, waited_ms))

    def end(self, ticket: NaiveTicket, drop: int | None) -> None:
        self.work += len(ticket.keys)
        self.tickets.remove(ticket)
        link = self.client_links.get(ticket.drops_to)
        if drop is not None and link is not None:
            self.replies.append((link, "D", ticket.token, drop))

    # Commands

    def acquire(
        self,
        link: str,
        client: int,
        request_id: int,
        keys: tuple[bytes, ...],
        wait_ms: int,
        lease_ms: int,
        now: int,
    ) -> None:
        self.touch(keys, now)
        owner = (client, request_id, keys)
        for ticket in self.tickets:
            if (ticket.client, ticket.request_id, ticket.keys) == owner:
                ticket.begun = now
                ticket.deadline = max(ticket.deadline, self.floor, now + lease_ms * MS)
                self.replies.append((link, "A", request_id, ticket.token, 0))
                return
        wait_end = None if wait_ms == FOREVER else now + wait_ms * MS
        for waiter in self.waiters:
            if (waiter.client, waiter.request_id, waiter.keys) == owner:
                waiter.link, waiter.arrived, waiter.lease_ms = link, now, lease_ms
                waiter.is_held_back, waiter.leaves = False, self.leaves[link]
                waiter.wait_end, waiter.grace_end = wait_end, None
                if self.can_be_granted(waiter):
                    self.grant_waiter(waiter, now)
                elif wait_ms == 0:
                    self.leave(waiter)
                    self.replies.append((link, "T", request_id))
                    self.hand_on(keys, now)
                return
        if lease_ms > self.max_lease_ms:
            self.replies.append((link, "E", request_id, 2))
            return
        queues = [[w for w in self.waiters if key in w.keys] for key in keys]
        if self.is_free(keys):
            if sum(len(t.keys) for t in self.tickets) + len(keys) > self.held_keys:
                self.replies.append((link, "B", request_id))
            else:
                self.grant(link, client, request_id, keys, now, lease_ms, 0)
        elif wait_ms == 0:
            self.replies.append((link, "T", request_id))
        elif len(self.waiters) >= self.waiters_max or any(
            len(queue) >= self.waiters_per_key for queue in queues
        ):
            self.replies.append((link, "B", request_id))
        else:
            joined = self.next_join
            self.next_join += 1
            waiter = NaiveWaiter(client, request_id, keys, joined, link, now, wait_end, lease_ms)
            waiter.leaves = self.leaves[link]
            self.waiters.append(waiter)

    def release(
        self, link: str, client: int, request_id: int, token: int, key: bytes, now: int
    ) -> None:
        self.touch((key,), now)
        ticket = self.holder(key)
        if ticket is None or ticket.token != token:
            self.replies.append((link, "N", request_id))
            return
        self.replies.append((link, "R", request_id))
        self.end(ticket, None if ticket.drops_to == client else 3)
        self.hand_on(ticket.keys, now)

    def release_keys(
        self,
        link: str,
        client: int,
        request_id: int,
        token: int,
        keys: tuple[bytes, ...],
        now: int,
    ) -> None:
        self.touch(keys, now)
        ticket = next((ticket for ticket in self.tickets if ticket.token == token), None)
        if ticket is None or set(ticket.keys).isdisjoint(keys):
            self.replies.append((link, "N", request_id))
        elif ticket.keys != keys:
            self.replies.append((link, "other keys", request_id))
        else:
            self.replies.append((link, "R", request_id))
            self.end(ticket, None if ticket.drops_to == client else 3)
            self.hand_on(keys, now)

    def extend(
        self,
        link: str,
        client: int,
        request_id: int,
        token: int,
        lease_ms: int,
        key: bytes,
        now: int,
    ) -> None:
        self.touch((key,), now)
        if lease_ms > self.max_lease_ms:
            self.replies.append((link, "E", request_id, 2))
            return
        ticket = self.holder(key)
        if ticket is None or ticket.token != token:
            self.replies.append((link, "N", request_id))
            return
        ticket.deadline = max(ticket.deadline, self.floor, now + lease_ms * MS)
        ticket.drops_to = client
        self.replies.append((link, "X", request_id, (ticket.deadline - now) // MS))

    def cancel(
        self, link: str, client: int, request_id: int, acquire_id: int, key: bytes, now: int
    ) -> None:
        self.touch((key,), now)
        self.replies.append((link, "C", request_id))
        freed: set[bytes] = set()
        for waiter in list(self.waiters):
            if (waiter.client, waiter.request_id) == (client, acquire_id) and key in waiter.keys:
                self.leave(waiter)
                freed.update(waiter.keys)
        ticket = self.holder(key)
        if ticket and (ticket.client, ticket.request_id) == (client, acquire_id):
            self.end(ticket, None if ticket.drops_to == client else 3)
            freed.update(ticket.keys)
        self.hand_on(freed, now)

    def connect(self, link: str, client: int, leaves: bool) -> None:
        self.client_links[client] = link
        self.leaves[link] = leaves

    def disconnect(self, link: str, client: int, now: int) -> None:
        if self.client_links.get(client) == link:
            del self.client_links[client]
        waiters = [w for w in self.waiters if w.link == link and not w.is_held_back]
        if self.work + len(waiters) * SET_KEYS_MAX > self.work_per_turn and waiters:
            for waiter in waiters:
                waiter.is_held_back = True
                waiter.link = ".".join((ENDED, *link.split(".")[1:]))
            self.look_at_all()
            return
        freed: set[bytes] = set()
        for waiter in waiters:
            freed.update(waiter.keys)
            if waiter.leaves:
                self.leave(waiter)
            else:
                self.detach(waiter, now)
        self.hand_on(freed, now)

    def begin_term(self, failover_grace_ms: int, token_floor: int, now: int) -> None:
        self.client_links.clear()
        for waiter in self.waiters:
            waiter.is_held_back = waiter.link is not None
        self.held_until = now + failover_grace_ms * MS
        self.floor = max(self.floor, self.held_until)
        if token_floor < 1 << 63:
            self.next_token = max(self.next_token, token_floor)
        self.detach_at = None
        if any(w.is_held_back for w in self.waiters):
            self.detach_at = self.held_until
            self.look_at_all()

    def force_release(self, token: int, key: bytes, now: int) -> None:
        self.touch((key,), now)
        ticket = self.holder(key)
        if ticket and ticket.token == token:
            self.end(ticket, 2)
            self.hand_on(ticket.keys, now)
