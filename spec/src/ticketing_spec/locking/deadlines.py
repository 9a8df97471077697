"""What happens when a lease, a wait or a grace period ends (PROTOCOL.md §7.1 and §7.5).

Each turn begins with `advance`, which handles the deadlines that have passed, earliest first. That
is all, unless they exceed the turn's work budget. The second half of this module is about such a
backlog.
"""

from dataclasses import dataclass, field
from enum import IntEnum

from ticketing_spec.locking.grants import Grants
from ticketing_spec.locking.replies import DropReason, TimedOut
from ticketing_spec.locking.state import MS, Keys, Ticket, Waiter

WORK_PER_DEADLINE = 4
_FIBONACCI_HASH = 0x9E3779B97F4A7C15


class Kind(IntEnum):
    """What ends at a deadline. At the same time, the lower kind comes first."""

    LEASE = 0
    WAIT = 1
    REATTACH_GRACE = 2
    RESTART_GRACE = 3
    FAILOVER_GRACE = 4


@dataclass(order=True)
class Deadline:
    """A time at which something ends."""

    at: int
    kind: Kind
    tie_breaker: tuple[int, ...] = ()
    subject: Ticket | Waiter | None = field(default=None, compare=False)


class Deadlines(Grants):
    """The passing of time."""

    def deadlines(self) -> list[Deadline]:
        """Return every deadline, earliest first."""
        found = [
            Deadline(self.lease_end(t), Kind.LEASE, (t.ends, t.token), t) for t in self.tickets
        ]
        for waiter in self.waiters:
            if waiter.wait_ends is not None:
                found.append(Deadline(waiter.wait_ends, Kind.WAIT, (waiter.joined,), waiter))
            if waiter.grace_ends is not None:
                kind = Kind.REATTACH_GRACE
                found.append(Deadline(waiter.grace_ends, kind, (waiter.joined,), waiter))
        if self.paused_until is not None:
            found.append(Deadline(self.paused_until, Kind.RESTART_GRACE))
        if self.detach_at is not None:
            found.append(Deadline(self.detach_at, Kind.FAILOVER_GRACE))
        return sorted(found)

    def advance(self, now: int) -> None:
        """Begin a turn. Call this before the turn's commands."""
        self.work = self.further_grants = 0
        while self.pending and self.further_grants < self.further_grants_per_turn:
            if not self.grant_further(self.pending.pop(0), self.grants_per_step, now):
                self.further_grants += 1
        while self.work < self.work_per_turn and self.handle_next(now):
            pass
        if any(due.at <= now and due.subject is not None for due in self.deadlines()):
            self.catch_up_for_connections(now)
            self.catch_up_for_waiters(now)
        self.is_behind = bool(self.overdue(now))

    def handle_next(self, now: int) -> bool:
        """Handle the earliest deadline that has passed, or else scan. Return False if idle."""
        due = next((due for due in self.deadlines() if due.at <= now), None)
        if due is None and not self.scan_below:
            return False
        self.work += WORK_PER_DEADLINE
        if due is None:
            self.continue_scan(now)
        elif isinstance(due.subject, Ticket):
            self.lease_over(due.subject, now)
        elif isinstance(due.subject, Waiter):
            self.wait_over(due.subject, now)
        elif due.kind is Kind.RESTART_GRACE:
            self.paused_until = None
            self.start_scan()
        else:
            self.detach_at = None
            self.start_scan()
        return True

    def lease_over(self, ticket: Ticket, now: int) -> None:
        """End a ticket that has expired."""
        self.end(ticket, DropReason.LEASE_OVER)
        self.hand_on(ticket.keys, now)

    def wait_over(self, waiter: Waiter, now: int) -> None:
        """Remove a waiter whose wait or reattach grace period has ended."""
        self.leave(waiter)
        if waiter.connection is not None:
            if waiter.state == "attached":
                self.replies.append((waiter.connection, TimedOut(waiter.owner.request_id)))
            self.hand_on(waiter.keys, now)

    # A scan visits all waiters after a change that may affect any number of them.

    def start_scan(self) -> None:
        """Begin a scan, or ask for another one after the current scan."""
        if self.scan_below:
            self.scans_again = True
        elif self.waiters:
            self.scan_below, self.scan_from = self.next_join, 0

    def next_to_scan(self) -> Waiter | None:
        """Return the oldest waiter that the scan has yet to visit."""
        return next((w for w in self.waiters if self.scan_from <= w.joined < self.scan_below), None)

    def continue_scan(self, now: int) -> None:
        """Visit waiters until one changes, the budget is used up, or the scan ends."""
        while waiter := self.next_to_scan():
            self.scan_from = waiter.joined + 1
            self.work += 1
            if self.visit(waiter, now) or self.work >= self.work_per_turn:
                return
        again, self.scans_again, self.scan_below = self.scans_again, False, 0
        if again:
            self.start_scan()

    def visit(self, waiter: Waiter, now: int) -> bool:
        """Grant a waiter its keys, or stop holding it back. Return whether it changed."""
        if self.can_be_granted(waiter):
            self.serve(waiter, now)
            return True
        if waiter.connection is None or waiter.state != "held_back":
            return False
        if waiter.connection.is_version_3 or waiter.is_closing or now >= self.held_back_until:
            self.lose_connection(waiter, now)
            self.hand_on(waiter.keys, now)
            return True
        return False

    # During a backlog, the deadlines that somebody is waiting for come first.

    def overdue(self, now: int) -> list[Ticket]:
        """Return the tickets that remain although their leases are over."""
        return [ticket for ticket in self.tickets if self.lease_end(ticket) <= now]

    def catch_up_for_request(self, keys: Keys, own: Ticket | None, now: int) -> None:
        """End the overdue tickets that a request could notice. `own` is the one it refers to."""
        if not self.is_behind:
            return
        if own is not None and own.limit > 1 and self.lease_end(own) <= now:
            self.lease_over(own, now)
        for key in keys:
            ticket = self.oldest_holder(key)
            if ticket is not None and self.lease_end(ticket) <= now:
                self.lease_over(ticket, now)
        # Make room too, so that overdue tickets can't fill the limit on held keys.
        for _ in keys:
            if overdue := self.overdue(now):
                self.lease_over(min(overdue, key=lambda ticket: (ticket.ends, ticket.token)), now)

    def catch_up_for_connections(self, now: int) -> None:
        """Spend another quarter of the budget on connections, beginning at a varying one.

        A server leaves out connections with over 64 waiters here. The model's tests have none.
        """
        attached = {w.connection for w in self.waiters if w.connection and w.state == "attached"}
        connections = sorted(attached, key=lambda connection: connection.number)
        first = now // MS * _FIBONACCI_HASH % 2**64 * len(connections) // 2**64
        work_max = self.work + self.work_per_turn // 4
        for connection in connections[first:] + connections[:first]:
            if self.work >= work_max:
                return
            for waiter in self.attached_to(connection):
                while waiter in self.waiters and self.catch_up_for(waiter, now):
                    self.work += WORK_PER_DEADLINE
                    if self.work >= work_max:
                        return

    def catch_up_for_waiters(self, now: int) -> None:
        """Spend another quarter of the budget on a scan of all waiters."""
        work_max = self.work + self.work_per_turn // 4
        if not self.scan_below:
            self.start_scan()
        while self.scan_below and self.work < work_max:
            waiter = self.next_to_scan()
            if waiter and self.catch_up_for(waiter, now):
                self.work += WORK_PER_DEADLINE
            else:
                self.continue_scan(now)

    def catch_up_for(self, waiter: Waiter, now: int) -> bool:
        """End an overdue ticket that blocks a waiter, or else its wait. Return False if neither."""
        self.work += len(waiter.keys)
        until = now if waiter.wait_ends is None else min(now, waiter.wait_ends)
        over = [t for t in map(self.oldest_holder, waiter.keys) if t and self.lease_end(t) <= until]
        if over:
            self.lease_over(over[0], now)
        elif waiter.wait_ends == until:
            self.wait_over(waiter, now)
        else:
            return False
        return True
