"""Finds stuck tickets: those that are still renewed although they have long kept others out.

Only reports depend on this module, so replicas may differ, and an image has none of its state. A
ticket doesn't know the length of its lease, so a renewal is what tells a live holder from a
cooldown.
"""

from dataclasses import dataclass
from itertools import islice

from ticketing_server.table.patterns import KeyPatterns
from ticketing_server.table.python.counts import SECONDS
from ticketing_server.table.python.holders import Holders, Ticket
from ticketing_server.table.python.tickets import TicketTable
from ticketing_server.table.reports import KEY_STUCK

GIVE_UPS_APART_NS = 150 * SECONDS
"""A ticket is overdue if two waiters give up behind it at least this far apart."""
TRY_AGE_NS = 55 * 60 * SECONDS
"""It is also overdue if it refuses a try at this age. An hourly job's next try is just beyond."""
SUSPECTS_MAX = 10_000
STANDBYS_MAX = 10_000
"""The search for the oldest waiter ends after this many standbys."""
_YOUNG_NS = SECONDS
"""Younger tickets aren't noted, so that a busy key costs nothing."""
_REPORT_EVERY_NS = 60 * SECONDS
_SWEEP_EVERY_NS = 10 * SECONDS


@dataclass(slots=True)
class _Suspect:
    """A ticket that has kept a request from `key`, first at `first_ns`."""

    key: bytes
    first_ns: int
    is_overdue: bool = False
    is_renewed: bool = False
    reported_ns: int | None = None
    """When the ticket was last reported, or None if it isn't stuck."""


class WatchingTable(TicketTable):
    """A lock table that notes which tickets keep others out."""

    def __init__(self, first_token: int) -> None:
        super().__init__(first_token)
        self._long_held = KeyPatterns(())
        self._suspects: dict[bytes, _Suspect] = {}
        """At most `SUSPECTS_MAX`, by token.

        Ended tickets are removed later, so that a release has nothing to do.
        """
        self._sweep_at_ns = 0

    def expect_long_holds(self, patterns: tuple[str, ...]) -> None:
        """See `Table.expect_long_holds`."""
        self._long_held = keys = KeyPatterns(patterns)
        self._suspects = {
            token: suspect for token, suspect in self._suspects.items() if suspect.key not in keys
        }

    def stuck(self) -> dict[int, bytes]:
        """See `Table.stuck`."""
        found = sorted(
            (int.from_bytes(token, "big"), suspect.key)
            for token, suspect in self._suspects.items()
            if suspect.reported_ns is not None and self._ticket_with_token(suspect.key, token)
        )
        return dict(found)

    def oldest_arrived_ns(self) -> int | None:
        """See `Table.oldest_arrived_ns`."""
        standbys: set[tuple[bytes, ...]] = set()
        for waiter in islice(self.line, STANDBYS_MAX):
            if waiter.keys not in standbys:
                if any(key not in self._long_held for key in waiter.keys):
                    return waiter.arrived_ns
                standbys.add(waiter.keys)
        return None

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
            suspect = self._suspects[ticket.token] = _Suspect(key, now)
        if is_try or now - suspect.first_ns >= GIVE_UPS_APART_NS:
            suspect.is_overdue = True

    def _extended(self, ticket: Ticket, ends_ns: int, client: bytes, now: int) -> None:
        """Report an overdue ticket, given as it was before, if `client` has renewed it."""
        if ends_ns <= self.lease_end(ticket):
            return
        if (suspect := self._suspects.get(ticket.token)) is not None:
            suspect.is_renewed = True
            is_due = suspect.reported_ns is None or now - suspect.reported_ns >= _REPORT_EVERY_NS
            if suspect.is_overdue and is_due:
                suspect.reported_ns = now
                more = {"client_id": int.from_bytes(client, "big"), "waited_for": suspect.key}
                self._report_ticket(KEY_STUCK, ticket, now, **more)
        self._sweep_if_due(now)

    def _sweep_if_due(self, now: int) -> None:
        if now < self._sweep_at_ns:
            return
        self._sweep_at_ns = now + _SWEEP_EVERY_NS
        # Cooldowns may last for days, and must not leave the live holders without room.
        is_full = len(self._suspects) >= SUSPECTS_MAX
        self._suspects = {
            token: suspect
            for token, suspect in self._suspects.items()
            if (suspect.is_renewed or not is_full) and self._ticket_with_token(suspect.key, token)
        }
