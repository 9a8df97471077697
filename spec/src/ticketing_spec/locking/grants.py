"""Who gets a key next (PROTOCOL.md §7.3). Whatever may unblock a waiter calls `hand_on`."""

from collections.abc import Iterable

from ticketing_spec.locking.replies import Dropped, DropReason, Granted
from ticketing_spec.locking.state import MS, READER, Connection, Keys, Owner, State, Ticket, Waiter


class Grants(State):
    """The grant rule, and the ways in which tickets and waiters begin and end."""

    def has_room(self, key: bytes, limit: int) -> bool:
        """Whether a key's holders and one more with this limit would tolerate each other."""
        limits = [limit, *(ticket.limit for ticket in self.holders(key))]
        return all(each == READER or len(limits) <= each for each in limits)

    def first_in_line(self, key: bytes) -> Waiter | None:
        """Return the waiter that nobody may overtake. Detached waiters can be overtaken."""
        return next((waiter for waiter in self.queue(key) if waiter.state != "detached"), None)

    def is_free(self, keys: Keys, limit: int) -> bool:
        """Whether a new request can have these keys without waiting."""
        return self.paused_until is None and all(
            self.has_room(key, limit) and self.first_in_line(key) is None for key in keys
        )

    def can_be_granted(self, waiter: Waiter) -> bool:
        """Whether a waiter can have all its keys now. A set never gets only some of them."""
        if self.paused_until is not None or waiter.state != "attached":
            return False
        return all(
            self.has_room(key, waiter.limit) and self.first_in_line(key) is waiter
            for key in waiter.keys
        )

    def hand_on(self, keys: Iterable[bytes], now: int) -> None:
        """Grant every waiter for these keys that can be granted, oldest first."""
        left = set(keys)
        while waiter := self.next_to_grant(left):
            self.serve(waiter, now)
            left -= set(waiter.keys)

    def next_to_grant(self, keys: set[bytes]) -> Waiter | None:
        """Return the oldest waiter for any of these keys that can be granted."""
        wanting = (waiter for waiter in self.waiters if keys.intersection(waiter.keys))
        return next(filter(self.can_be_granted, wanting), None)

    def serve(self, waiter: Waiter, now: int) -> None:
        """Grant a waiter its keys. If it shares its key, go on with the waiters behind it."""
        self.grant_waiter(waiter, now)
        if waiter.limit > 1:
            self.grant_further(waiter.keys[0], self.grants_per_step - 1, now)

    def grant_waiter(self, waiter: Waiter, now: int) -> None:
        """Turn a waiter into a ticket."""
        assert waiter.connection is not None
        self.leave(waiter)
        waited_ms = (now - waiter.arrived) // MS
        self.grant(waiter.connection, waiter.owner, waiter.limit, waiter.lease_ms, waited_ms, now)

    def grant(
        self,
        connection: Connection,
        owner: Owner,
        limit: int,
        lease_ms: int,
        waited_ms: int,
        now: int,
    ) -> None:
        """Create one ticket, with the next token, for all keys of a request."""
        token = self.next_token
        self.next_token += 1
        self.tickets.append(Ticket(token, owner, limit, now, now + lease_ms * MS, owner.client))
        self.replies.append((connection, Granted(owner.request_id, token, waited_ms)))

    def grant_further(self, key: bytes, most: int, now: int) -> int:
        """Grant a shared key to up to `most` waiters, and return how many got it."""
        count = 0
        while waiter := self.next_to_grant({key}):
            if count == most or self.further_grants == self.further_grants_per_turn:
                if key not in self.pending:
                    self.pending.append(key)
                break
            self.grant_waiter(waiter, now)
            self.further_grants += 1
            count += 1
        return count

    # The caller of each of these methods must hand the keys on afterwards.

    def end(self, ticket: Ticket, reason: DropReason | None) -> None:
        """Remove a ticket. If there is a reason, tell its client that it has lost the ticket."""
        self.work += len(ticket.keys)
        self.tickets.remove(ticket)
        self.pending = [key for key in self.pending if self.holders(key)]
        if reason is not None and ticket.client in self.connections:
            self.replies.append((self.connections[ticket.client], Dropped(ticket.token, reason)))

    def leave(self, waiter: Waiter) -> None:
        """Remove a waiter from all its queues."""
        self.work += len(waiter.keys)
        self.waiters.remove(waiter)

    def lose_connection(self, waiter: Waiter, now: int) -> None:
        """Detach a waiter, or remove it if its client can't come back."""
        assert waiter.connection is not None
        if waiter.connection.is_version_3:
            self.leave(waiter)
        else:
            self.work += len(waiter.keys)
            waiter.state, waiter.connection, waiter.is_closing = "detached", None, False
            waiter.grace_ends = now + self.reattach_grace_ms * MS
