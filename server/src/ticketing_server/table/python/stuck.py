"""Finds stuck tickets, which have long kept others out, and the oldest waiter.

Only reports depend on this module, so replicas may differ, and an image has none of its state. A
cooldown refuses tries too, and a ticket doesn't know the length of its lease. So a refused try
counts only if a renewal follows.
"""

from dataclasses import dataclass
from heapq import nsmallest

from ticketing_server.table.patterns import KeyPatterns
from ticketing_server.table.python.counts import SECONDS
from ticketing_server.table.python.holders import Holders, Ticket
from ticketing_server.table.python.queues import Waiter
from ticketing_server.table.python.tickets import TicketTable
from ticketing_server.table.reports import KEY_STUCK

GIVE_UPS_APART_NS = 150 * SECONDS
"""A ticket is stuck if two waiters give up behind it at least this far apart."""
TRY_AGE_NS = 55 * 60 * SECONDS
"""It is also stuck if it refuses a try at this age, and is then renewed.

An hourly job's next try is just beyond.
"""
SUSPECTS_MAX = 10_000
_ROOM = SUSPECTS_MAX // 10
"""A sweep tries to leave room for this many new suspects."""
REPEATS_MAX = 10
"""The most tickets that are reported again each minute, so that the log has room for new ones."""
_YOUNG_NS = SECONDS
"""Younger tickets aren't noted, so that a busy key costs nothing."""
_REPEAT_AFTER_NS = 30 * SECONDS
"""This is well under a minute, so that a tick that comes early skips nothing."""
_SWEEP_EVERY_NS = 10 * SECONDS


@dataclass(slots=True)
class _Suspect:
    """A ticket that has kept a request from `key`."""

    key: bytes
    first_give_up_ns: int | None = None
    last_give_up_ns: int | None = None
    has_refused_try: bool = False
    reported_ns: int | None = None
    """When the ticket was last reported, or None if it isn't stuck."""

    def can_make_room(self, now: int) -> bool:
        """Whether the ticket isn't stuck, and no waiter has recently given up behind it."""
        last_ns = self.last_give_up_ns
        return self.reported_ns is None and (last_ns is None or now - last_ns > GIVE_UPS_APART_NS)


class WatchingTable(TicketTable):
    """A lock table that notes which tickets keep others out."""

    def __init__(self, first_token: int) -> None:
        super().__init__(first_token)
        self._suspects: dict[bytes, _Suspect] = {}
        """At most `SUSPECTS_MAX`, by token.

        Ended tickets are removed later, so that a release has nothing to do.
        """
        self._sweep_at_ns = 0

    def expect_long_holds(self, patterns: tuple[str, ...]) -> None:
        """See `Table.expect_long_holds`."""
        if patterns == self._long_held.patterns:
            return
        self._long_held = keys = KeyPatterns(patterns)
        self._suspects = {
            token: suspect for token, suspect in self._suspects.items() if suspect.key not in keys
        }
        self.line.rewind()

    def stuck(self) -> dict[int, bytes]:
        """See `Table.stuck`."""
        found = sorted(
            (int.from_bytes(token, "big"), suspect.key)
            for token, suspect in self._suspects.items()
            if suspect.reported_ns is not None and self._ticket_with_token(suspect.key, token)
        )
        return dict(found)

    def end_minute(self, now_ns: int) -> None:
        """See `Table.end_minute`."""
        self._report_contention()
        due = (
            (suspect.reported_ns, token, ticket)
            for token, suspect in self._suspects.items()
            if suspect.reported_ns is not None
            and now_ns - suspect.reported_ns >= _REPEAT_AFTER_NS
            and (ticket := self._ticket_with_token(suspect.key, token))
        )
        for _, token, ticket in nsmallest(REPEATS_MAX, due):
            self._report_suspect(ticket, self._suspects[token], now_ns)

    def oldest_arrived_ns(self) -> int | None:
        """See `Table.oldest_arrived_ns`."""
        waiter = self._oldest_waiter()
        return None if waiter is None else waiter.joined_ns

    def _oldest_waiter(self) -> Waiter | None:
        standbys: set[tuple[bytes, ...]] = set()

        def is_standby(waiter: Waiter) -> bool:
            if waiter.keys not in standbys:
                if any(key not in self._long_held for key in waiter.keys):
                    return False
                standbys.add(waiter.keys)
            return True

        return self.line.first_after(is_standby)

    def _is_stuck(self, ticket: Ticket) -> bool:
        suspect = self._suspects.get(ticket.token)
        return suspect is not None and suspect.reported_ns is not None

    def _turned_away(self, keys: tuple[bytes, ...], limit: int, now: int, *, is_try: bool) -> None:
        """Note the tickets in the way of a request that has ended without its keys."""
        least_age_ns = TRY_AGE_NS if is_try else _YOUNG_NS
        for key in keys:
            ticket = self.held.get(key)
            if type(ticket) is Holders:
                # A writer needs all readers to leave, but any free permit serves a semaphore.
                ticket = ticket.newest() if limit > 1 else ticket.oldest()
            if ticket is not None and now - ticket.lease.began_ns >= least_age_ns:
                self._blame(ticket, key, now, is_try=is_try)

    def _blame(self, ticket: Ticket, key: bytes, now: int, *, is_try: bool) -> None:
        if key in self._long_held:
            return
        self._sweep_if_due(now)
        suspect = self._suspects.get(ticket.token)
        if suspect is None:
            if len(self._suspects) >= SUSPECTS_MAX:
                return
            suspect = self._suspects[ticket.token] = _Suspect(key)
        if is_try:
            suspect.has_refused_try = True
            return
        suspect.last_give_up_ns = now
        if suspect.first_give_up_ns is None:
            suspect.first_give_up_ns = now
        elif suspect.reported_ns is None and now - suspect.first_give_up_ns >= GIVE_UPS_APART_NS:
            self._report_suspect(ticket, suspect, now)

    def _extended(self, ticket: Ticket, ends_ns: int, client: bytes, now: int) -> None:
        """Report a ticket, given as it was before, if `client` renews it after a refused try."""
        if ends_ns <= self.lease_end(ticket):
            return
        suspect = self._suspects.get(ticket.token)
        if suspect is not None and suspect.has_refused_try and suspect.reported_ns is None:
            self._report_suspect(ticket, suspect, now, client_id=int.from_bytes(client, "big"))
        self._sweep_if_due(now)

    def _report_suspect(self, ticket: Ticket, suspect: _Suspect, now: int, **more: int) -> None:
        suspect.reported_ns = now
        self._report_ticket(KEY_STUCK, ticket, now, **more, waited_for=suspect.key)

    def _sweep_if_due(self, now: int) -> None:
        if now < self._sweep_at_ns:
            return
        self._sweep_at_ns = now + _SWEEP_EVERY_NS
        self._suspects = {
            token: suspect
            for token, suspect in self._suspects.items()
            if self._ticket_with_token(suspect.key, token)
        }
        if (excess := len(self._suspects) - (SUSPECTS_MAX - _ROOM)) > 0:
            self._make_room(excess, now)

    def _make_room(self, count: int, now: int) -> None:
        """Drop up to `count` suspects: those with only tries, then those with the oldest give-ups.

        Cooldowns and healthy tickets may last for days, and must not hide a hung holder.
        """
        idle = sorted(
            (suspect.last_give_up_ns or 0, token)
            for token, suspect in self._suspects.items()
            if suspect.can_make_room(now)
        )
        for _, token in idle[:count]:
            del self._suspects[token]
