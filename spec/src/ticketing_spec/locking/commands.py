"""What the server does with each request (PROTOCOL.md §7.2, §7.4 and §7.6).

`forbids` matters only with a restricted secret, and `catch_up_for_request` only during a backlog of
deadlines. You can skip both at first, and every line about `work`.
"""

from collections.abc import Iterable

from ticketing_spec.locking.deadlines import Deadlines
from ticketing_spec.locking.replies import (
    Cancelled,
    DropReason,
    Error,
    ErrorCode,
    Extended,
    Granted,
    Holder,
    Holders,
    NotHeld,
    OtherKeys,
    Overloaded,
    Released,
    TimedOut,
)
from ticketing_spec.locking.state import MS, Connection, Keys, Owner, Ticket, Waiter

TRY = 0
FOREVER = 0xFFFFFFFF
"""`TRY` and `FOREVER` are the special values of `wait_ms`."""
SET_KEYS_MAX = 16
INSPECT_HOLDERS_MAX = 16
WORK_PER_INSPECT = 16
TOKEN_FLOOR_END = 1 << 63
"""A term's token floor is ignored from here on, because it comes from a broken clock."""


class Model(Deadlines):
    """The complete model, with one method for each command."""

    def acquire(
        self,
        connection: Connection,
        request_id: int,
        keys: Keys,
        wait_ms: int,
        lease_ms: int,
        limit: int,
        now: int,
    ) -> None:
        """Grant all keys at once, or queue for all of them."""
        if self.forbids(connection, request_id, keys):
            return
        owner = Owner(connection.client, request_id, keys)
        self.catch_up_for_request(keys, self.of_request(keys[0], owner.client, request_id), now)
        wait_ends = None if wait_ms == FOREVER else now + wait_ms * MS

        # A resent request finds its ticket or its place again.
        if ticket := next((ticket for ticket in self.tickets if ticket.owner == owner), None):
            ticket.began, ticket.ends = now, max(self.lease_end(ticket), now + lease_ms * MS)
            self.replies.append((connection, Granted(request_id, ticket.token, 0)))
            return
        if waiter := next((waiter for waiter in self.waiters if waiter.owner == owner), None):
            waiter.state, waiter.connection, waiter.is_closing = "attached", connection, False
            waiter.arrived, waiter.lease_ms = now, lease_ms
            waiter.wait_ends, waiter.grace_ends = wait_ends, None
            if self.can_be_granted(waiter):
                self.serve(waiter, now)
            elif wait_ms == TRY:
                self.wait_over(waiter, now)
            return

        is_free = self.is_free(keys, limit)
        held_keys = sum(len(ticket.keys) for ticket in self.tickets)
        if lease_ms > self.max_lease_ms:
            self.replies.append((connection, Error(request_id, ErrorCode.LEASE_TOO_LONG)))
        elif held_keys + len(keys) > self.max_held_keys and (is_free or limit > 1):
            self.replies.append((connection, Overloaded(request_id)))
        elif is_free:
            self.grant(connection, owner, limit, lease_ms, 0, now)
        elif wait_ms == TRY:
            self.replies.append((connection, TimedOut(request_id)))
        elif len(self.waiters) >= self.max_waiters or any(
            len(self.queue(key)) >= self.max_waiters_per_key for key in keys
        ):
            self.replies.append((connection, Overloaded(request_id)))
        else:
            waiter = Waiter(self.next_join, owner, limit, lease_ms, connection, now, wait_ends)
            self.waiters.append(waiter)
            self.next_join += 1
            self.work += len(keys)

    def release(
        self, connection: Connection, request_id: int, token: int, key: bytes, now: int
    ) -> None:
        """End the ticket that holds `key` with `token`, and hand on all its keys."""
        if self.forbids(connection, request_id, [key]):
            return
        self.catch_up_for_request((key,), self.with_token(key, token), now)
        ticket = self.with_token(key, token)
        if ticket is None:
            self.replies.append((connection, NotHeld(request_id)))
        elif not self.forbids(connection, request_id, ticket.keys):
            is_plain = (ticket.keys, ticket.limit, ticket.client) == ((key,), 1, connection.client)
            if is_plain and not self.is_behind and not self.queue(key):
                self.work -= 1  # The release of an uncontended key costs nothing.
            self.replies.append((connection, Released(request_id)))
            self.end_by(connection, ticket)
            self.hand_on(ticket.keys, now)

    def release_keys(
        self, connection: Connection, request_id: int, token: int, keys: Keys, now: int
    ) -> None:
        """Release for a version 3 client, which must name all keys of the ticket."""
        self.catch_up_for_request(keys, self.with_token(keys[0], token), now)
        ticket = next((ticket for ticket in self.tickets if ticket.token == token), None)
        if ticket is None or set(ticket.keys).isdisjoint(keys):
            self.replies.append((connection, NotHeld(request_id)))
        elif ticket.keys != keys:
            self.replies.append((connection, OtherKeys(request_id)))
        else:
            self.replies.append((connection, Released(request_id)))
            self.end_by(connection, ticket)
            self.hand_on(keys, now)

    def force_release(self, token: int, key: bytes, now: int) -> None:
        """Release for an operator."""
        self.catch_up_for_request((key,), self.with_token(key, token), now)
        if ticket := self.with_token(key, token):
            self.end(ticket, DropReason.OPERATOR)
            self.hand_on(ticket.keys, now)

    def extend(
        self,
        connection: Connection,
        request_id: int,
        token: int,
        lease_ms: int,
        key: bytes,
        now: int,
    ) -> None:
        """Make a lease last at least `lease_ms` from now. The sender becomes its client."""
        if self.forbids(connection, request_id, [key]):
            return
        self.catch_up_for_request((key,), self.with_token(key, token), now)
        ticket = self.with_token(key, token)
        if lease_ms > self.max_lease_ms:
            self.replies.append((connection, Error(request_id, ErrorCode.LEASE_TOO_LONG)))
        elif ticket is None:
            self.replies.append((connection, NotHeld(request_id)))
        elif not self.forbids(connection, request_id, ticket.keys):
            ticket.ends = max(self.lease_end(ticket), now + lease_ms * MS)
            ticket.client = connection.client
            self.replies.append((connection, Extended(request_id, (ticket.ends - now) // MS)))

    def cancel(
        self, connection: Connection, request_id: int, acquire_id: int, key: bytes, now: int
    ) -> None:
        """Undo an acquire request, whether it is still waiting or has been granted."""
        if self.forbids(connection, request_id, [key]):
            return
        client = connection.client
        self.catch_up_for_request((key,), self.of_request(key, client, acquire_id), now)
        waiters = [w for w in self.queue(key) if w.owner == Owner(client, acquire_id, w.keys)]
        ticket = self.of_request(key, client, acquire_id)
        freed = {each for w in waiters for each in w.keys} | set(ticket.keys if ticket else ())
        if self.forbids(connection, request_id, freed):
            return
        self.replies.append((connection, Cancelled(request_id)))
        for waiter in waiters:
            self.leave(waiter)
        if ticket:
            self.end_by(connection, ticket)
        self.hand_on(freed, now)

    def inspect(self, connection: Connection, request_id: int, key: bytes, now: int) -> None:
        """Say who holds a key, and how many wait for it."""
        if self.forbids(connection, request_id, [key]):
            return
        self.catch_up_for_request((key,), None, now)
        self.work += WORK_PER_INSPECT
        holders = []
        for ticket in self.holders(key):
            remaining_ms = max(self.lease_end(ticket) - now, 0) // MS
            its_connection = self.connections.get(ticket.client)
            label = its_connection.label if its_connection else b""
            holders.append(Holder(ticket.token, ticket.limit, remaining_ms, label))
        waiters = sum(waiter.state != "detached" for waiter in self.queue(key))
        paused_ms = 0
        if self.paused_until is not None:
            paused_ms = max((self.paused_until - now + MS - 1) // MS, 1)
        reply = Holders(request_id, len(holders), waiters, paused_ms, holders[:INSPECT_HOLDERS_MAX])
        self.replies.append((connection, reply))

    def connect(self, connection: Connection) -> None:
        """Make a connection the one on which its client hears of lost tickets."""
        self.connections[connection.client] = connection

    def disconnect(self, connection: Connection, now: int) -> None:
        """Detach a connection's waiters. Its tickets remain."""
        if self.connections.get(connection.client) == connection:
            del self.connections[connection.client]
        waiters = self.attached_to(connection)
        if waiters and self.work + len(waiters) * SET_KEYS_MAX > self.work_per_turn:
            for waiter in waiters:
                waiter.state, waiter.is_closing = "held_back", True
            self.start_scan()
            return
        for waiter in waiters:
            self.lose_connection(waiter, now)
        self.hand_on([key for waiter in waiters for key in waiter.keys], now)

    def begin_term(self, failover_grace_ms: int, token_floor: int, now: int) -> None:
        """Lose all connections in a failover, and give their clients time to come back."""
        self.connections.clear()
        self.held_back_until = now + failover_grace_ms * MS
        self.no_expiry_before = max(self.no_expiry_before, self.held_back_until)
        if token_floor < TOKEN_FLOOR_END:
            self.next_token = max(self.next_token, token_floor)
        held_back = [waiter for waiter in self.waiters if waiter.state != "detached"]
        for waiter in held_back:
            waiter.state = "held_back"
        self.detach_at = self.held_back_until if held_back else None
        if held_back:
            self.start_scan()

    def end_by(self, connection: Connection, ticket: Ticket) -> None:
        """End a ticket at a client's request. If it is another client's, tell that client."""
        self.end(ticket, None if ticket.client == connection.client else DropReason.OTHER_CLIENT)

    def forbids(self, connection: Connection, request_id: int, keys: Iterable[bytes]) -> bool:
        """Refuse a request if a key is outside its connection's prefix, and return whether so."""
        is_outside = any(not key.startswith(connection.prefix) for key in keys)
        if is_outside:
            self.replies.append((connection, Error(request_id, ErrorCode.FORBIDDEN)))
        return is_outside
