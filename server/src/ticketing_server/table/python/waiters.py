"""Queues waiters, and grants keys to them.

A **step** is a change that may unblock the first waiter of a key. If that waiter gets a shared
ticket, the waiters behind it may be eligible too. These further grants are limited for each step
and for each call to `apply`. A key with eligible waiters left joins `pending`. The waiters stay in
their queue until a later call serves them, so nobody overtakes them.
"""

from __future__ import annotations

from collections.abc import Iterable
from struct import Struct

from ticketing_server.protocol import constants_gen as c
from ticketing_server.protocol.wire import GRANTED, TIMED_OUT
from ticketing_server.table.deadlines import MS
from ticketing_server.table.link import Link
from ticketing_server.table.python.holders import Ticket
from ticketing_server.table.python.queues import Queue, SharedWaiter, Waiter
from ticketing_server.table.python.state import WAITERS_PER_REQUEST_ID, keys_of
from ticketing_server.table.python.tickets import TicketTable

GRANTS_PER_STEP = 16
"""The most waiters that one step grants a key to."""
FURTHER_GRANTS_PER_TURN = 256
"""The most grants in one call to `apply`, apart from the first grant of each key in each step."""
_U32 = Struct(">I")
_WAITED_MS_MAX = 0xFFFFFFFF
"""The maximum value of the `waited_ms` field. Longer wait times are clamped to it."""


class QueueingTable(TicketTable):
    """A lock table with waiters."""

    # Ending tickets

    def _end_by(self, link: Link, ticket: Ticket, now: int, freed: Iterable[bytes] = ()) -> None:
        """Release a ticket at a client's request.

        Then grant the ticket's keys, and any keys in `freed`, to the next waiters.
        """
        if ticket[5] == link.client:
            self._end(ticket, "released", now)
        else:
            self._end(ticket, "other_client", now)
            self._drop(ticket, c.DROP_OTHER_CLIENT)
        self._hand_on((*keys_of(ticket), *freed) if freed else keys_of(ticket), now)

    def _lease_over(self, ticket: Ticket, now: int) -> None:
        self._tell("lease_over", ticket, now)
        self._end(ticket, "lease_over", now)
        self._drop(ticket, c.DROP_LEASE_OVER)
        self._hand_on(keys_of(ticket), now)

    # Waiters

    def _are_free(self, keys: tuple[bytes, ...]) -> bool:
        """Whether all of these keys are free and have no waiters. Detached waiters are ignored."""
        for key in keys:
            slot = self.slots.get(key)
            if slot is not None and not (isinstance(slot, Queue) and slot.is_free()):
                return False
        return True

    def _join(
        self,
        link: Link,
        op: str,
        request_id: bytes,
        keys: tuple[bytes, ...],
        wait_ms: int,
        lease_ms: int,
        limit: int,
        now: int,
    ) -> None:
        """Append a waiter to each key's queue."""
        if self.attached + self.held_back + self.detached >= self._limits.waiters:
            self._overloaded(link, op, request_id, "waiters")
            return
        per_key = self._limits.waiters_per_key
        for key in keys:
            slot = self.slots.get(key)
            if isinstance(slot, Queue) and slot.attached + slot.detached >= per_key:
                self._overloaded(link, op, request_id, "waiters_per_key")
                return
        if len(self.waiting.get(link.client + request_id, ())) >= WAITERS_PER_REQUEST_ID:
            self._overloaded(link, op, request_id, "waiters_per_request_id")
            return
        if limit == 1:
            waiter = Waiter(link.client, request_id, keys, self._next_join)
        else:
            waiter = SharedWaiter(link.client, request_id, keys, self._next_join, limit)
        self._next_join += 1
        self._take_place(waiter)
        self._enter(waiter, link, wait_ms, lease_ms, now)

    def _take_place(self, waiter: Waiter) -> None:
        """Add a new waiter to the back of the queue for each of its keys.

        The waiter is not yet attached to a connection.
        """
        lengths, count = self.queue_lengths, len(waiter.keys)
        self._work += count
        for key in waiter.keys:
            slot = self.slots.get(key)
            if not isinstance(slot, Queue):
                queue = self.slots[key] = Queue()
                queue.holder = slot
                self._unheld += slot is None
                slot = queue
            slot.detached += 1
            length = slot.attached + slot.detached
            lengths[length] += 1
            lengths[length - 1] -= 1
        self.detached += 1
        if count > 1:
            self.waiting_sets += 1
        self.waiting.setdefault(waiter.owner, []).append(waiter)
        self.line.add(waiter)

    def _enter(self, waiter: Waiter, link: Link, wait_ms: int, lease_ms: int, now: int) -> None:
        """Attach a detached waiter, using the timeout and lease from its latest request."""
        waiter.lease_ms = lease_ms
        waiter.arrived_ns = now
        if wait_ms != c.WAIT_MS_FOREVER:
            self._set_wait(waiter, now + wait_ms * MS)
        self._take_part(waiter, link)

    def _take_part(self, waiter: Waiter, link: Link) -> None:
        """Attach a detached waiter to a connection."""
        waiter.link = link
        link.waiters[waiter.joined] = waiter
        for key in waiter.keys:
            self._queue(key).attach(waiter)
        self.attached += 1
        self.detached -= 1

    def _set_wait(self, waiter: Waiter, end_ns: int) -> None:
        waiter.wait_end_ns = end_ns
        waiter.wait_bucket = self._waits.bucket(end_ns)
        waiter.wait_bucket[waiter.joined] = waiter

    def _set_grace(self, waiter: Waiter, end_ns: int) -> None:
        waiter.grace_end_ns = end_ns
        waiter.grace_bucket = self._graces.bucket(end_ns)
        waiter.grace_bucket[waiter.joined] = waiter

    def is_held_back(self, waiter: Waiter) -> bool:
        """Whether a waiter is on hold after losing its connection in a failover.

        Other waiters can't overtake it until its client has had time to reconnect.
        """
        return waiter.link is not None and waiter.link.term != self.term

    def _attach(self, waiter: Waiter, link: Link, wait_ms: int, lease_ms: int, now: int) -> None:
        """Handle an acquire request that a client has sent again.

        The existing waiter keeps its place in the queue, and is granted its keys if they are
        available.
        """
        if waiter.link is not None:
            self._pass_over(waiter)
        waiter.forget_deadlines()
        self._enter(waiter, link, wait_ms, lease_ms, now)
        if self._can_be_granted(waiter):
            self._grant(waiter, now)
        elif wait_ms == c.WAIT_MS_TRY:
            self._time_out(waiter, now)

    def _pass_over(self, waiter: Waiter) -> None:
        """Detach a waiter. It stays in its queues, but later waiters can overtake it."""
        link = waiter.link
        assert link is not None
        del link.waiters[waiter.joined]
        waiter.link = None
        for key in waiter.keys:
            self._queue(key).detach(waiter)
        if link.term == self.term:
            self.attached -= 1
        else:
            self.held_back -= 1
        self.detached += 1

    def _detach(self, waiter: Waiter, now: int) -> None:
        self._work += len(waiter.keys)
        self._pass_over(waiter)
        self._set_grace(waiter, now + self._limits.reattach_grace_ms * MS)

    def _leave(self, waiter: Waiter) -> None:
        """Remove a waiter from all queues.

        The caller must then check whether any other waiters can now be granted their keys.
        """
        count = len(waiter.keys)
        self._work += count
        if waiter.link is not None:
            self._pass_over(waiter)
        waiter.forget_deadlines()
        self.detached -= 1
        if count > 1:
            self.waiting_sets -= 1
        if waiter is self._next_look:
            self._next_look = waiter.after
        self.line.remove(waiter)
        others = self.waiting.pop(waiter.owner)
        if len(others) > 1:
            others.remove(waiter)
            self.waiting[waiter.owner] = others
        lengths = self.queue_lengths
        for key in waiter.keys:
            queue = self._queue(key)
            queue.detached -= 1
            length = queue.attached + queue.detached
            lengths[length] += 1
            lengths[length + 1] -= 1
            if not length:
                self._settle(key, queue)

    def _wait_over(self, waiter: Waiter, now: int) -> None:
        if waiter.link is None:
            self._leave(waiter)
        elif waiter.link.term != self.term:
            self._leave(waiter)
            self._hand_on(waiter.keys, now)
        else:
            self._time_out(waiter, now)

    def _time_out(self, waiter: Waiter, now: int) -> None:
        link = waiter.link
        assert link is not None
        self._leave(waiter)
        self._reply(link, TIMED_OUT, waiter.request_id)
        self._results[waiter.op, "timed_out"] += 1
        self.wait["timed_out"].add(now - waiter.arrived_ns)
        self._hand_on(waiter.keys, now)

    # Grants

    def _can_be_granted(self, waiter: Waiter) -> bool:
        link = waiter.link
        if self._grace_until is not None or link is None or link.term != self.term:
            return False
        for key in waiter.keys:
            queue = self._queue(key)
            if queue.holder is not None and not queue.has_room_for(waiter.limit):
                return False
            if queue.first() is not waiter:
                return False
        return True

    def _hand_on(self, keys: Iterable[bytes], now: int) -> None:
        """Grant the given keys to any eligible waiters, oldest first.

        Only the first waiter for each key needs to be checked. A grant can only unblock the waiters
        behind a shared ticket for the same key, and `_grant` serves those.
        """
        firsts = {}
        for key in keys:
            slot = self.slots.get(key)
            if isinstance(slot, Queue) and slot.holder.__class__ is not tuple:
                waiter = slot.first()
                if waiter is not None:
                    firsts[waiter.joined] = waiter
        for joined in sorted(firsts):
            if self._can_be_granted(firsts[joined]):
                self._grant(firsts[joined], now)

    def _grant(self, waiter: Waiter, now: int, is_first: bool = True) -> None:
        """Grant a waiter its keys. If it is a step's first, go on with the waiters behind it."""
        link, limit = waiter.link, waiter.limit
        assert link is not None
        self._leave(waiter)
        lease = self._lease(waiter.lease_ms, now)
        if limit == 1:
            token = self._hold(waiter.keys, waiter.client, waiter.request_id, lease)
        else:
            token = self._share(waiter.keys[0], waiter.client, waiter.request_id, lease, limit)
        waited = now - waiter.arrived_ns
        waited_ms = _U32.pack(min(waited // MS, _WAITED_MS_MAX))
        self._reply(link, GRANTED, waiter.request_id, token, waited_ms)
        self._results[waiter.op, "granted"] += 1
        self.handoffs += 1
        self.wait["granted"].add(waited)
        if limit > 1 and is_first:
            self._grant_further(waiter.keys[0], GRANTS_PER_STEP - 1, now)

    def _grant_further(self, key: bytes, count: int, now: int) -> None:
        """Grant a shared key to up to `count` waiters, and leave the rest for a later turn."""
        queue = self._queue(key)
        while (waiter := queue.first()) is not None and self._can_be_granted(waiter):
            if not count or self._further >= FURTHER_GRANTS_PER_TURN:
                self.pending[key] = None
                return
            count -= 1
            self._further += 1
            self._grant(waiter, now, is_first=False)

    def _serve_pending(self, now: int) -> None:
        """Give the pending keys one step each in rotation, until this turn's grants are used up."""
        while self.pending and self._further < FURTHER_GRANTS_PER_TURN:
            key, _ = self.pending.popitem(last=False)
            before = self._further
            self._grant_further(key, GRANTS_PER_STEP, now)
            # The waiters may have left meanwhile. Finding that out counts as one grant.
            self._further = max(self._further, before + 1)
