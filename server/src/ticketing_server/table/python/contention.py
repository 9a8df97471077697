"""Adds up the waiting on each contended key, to report the keys with the most.

Only reports depend on this module, so replicas may differ, and an image has none of its state.

A key gets a tally when one of its tickets has been in a waiter's way. A set's wait therefore
doesn't count for those of its keys that were free all along.
"""

from collections.abc import Iterable
from dataclasses import dataclass

from ticketing_server.table.python.holders import Ticket
from ticketing_server.table.python.queues import Waiter
from ticketing_server.table.python.sharing import SharingTable
from ticketing_server.table.reports import KEY_CONTENDED, ContendedKey, Event

TALLIES_MAX = 256
REPORTED_MAX = 5


@dataclass(slots=True)
class _Tally:
    """The waits for one key that have ended, with the longest hold and the longest wait."""

    floor_ns: int
    """The most waiting that the key can have had before it got this tally."""
    token: bytes = b""
    holder: bytes = b""
    held_ns: int = 0
    waiter: bytes = b""
    waited_ns: int = 0
    waits: int = 0
    gave_up: int = 0
    total_ns: int = 0


def _most_waiting(keys: Iterable[ContendedKey]) -> list[ContendedKey]:
    """Return the first keys by their waiting. Of two records for one key, the greater counts."""
    ranked: dict[bytes, ContendedKey] = {}
    for contended in sorted(keys, key=lambda it: (-it.total_wait_ns, it.key)):
        ranked.setdefault(contended.key, contended)
    return list(ranked.values())[:REPORTED_MAX]


class TallyingTable(SharingTable):
    """A lock table that knows its most contended keys."""

    def __init__(self, first_token: int) -> None:
        super().__init__(first_token)
        self._tallies: dict[bytes, _Tally] = {}
        self._floor_ns = 0
        self._last_minute: list[ContendedKey] = []

    def contended_keys(self) -> list[ContendedKey]:
        """See `Table.contended_keys`."""
        return _most_waiting(self._this_minute() + self._last_minute)

    def forget_contention(self) -> None:
        """See `Table.forget_contention`."""
        self._begin_minute([])

    def _report_contention(self) -> None:
        """Report the minute's most contended keys, and begin the next minute."""
        ranked = self._this_minute()
        for contended in ranked:
            tally = self._tallies[contended.key]
            fields = {
                "keys": (contended.key,),
                "total_wait_ns": tally.total_ns,
                "waits": tally.waits,
                "gave_up": tally.gave_up,
                "token": int.from_bytes(tally.token, "big"),
                "client_id": int.from_bytes(tally.holder, "big"),
                "held_ns": tally.held_ns,
                "waiter": int.from_bytes(tally.waiter, "big"),
                "waited_ns": tally.waited_ns,
            }
            self.events.append(Event(KEY_CONTENDED, fields))
        self._begin_minute(ranked)

    def _begin_minute(self, last_minute: list[ContendedKey]) -> None:
        self._tallies = {}
        self._floor_ns = 0
        self._last_minute = last_minute

    def _this_minute(self) -> list[ContendedKey]:
        return _most_waiting(
            ContendedKey(key, tally.waits, tally.total_ns, tally.gave_up)
            for key, tally in self._tallies.items()
            if tally.gave_up or tally.total_ns > self._slow_hold_ns
        )

    def _tally_hold(self, key: bytes, ticket: Ticket, now: int) -> None:
        """Note a ticket that has kept a waiter from `key`."""
        tally = self._tallies.get(key)
        if tally is None:
            if key in self._long_held:
                return
            if len(self._tallies) >= TALLIES_MAX:
                self._drop_lesser_half()
            tally = self._tallies[key] = _Tally(self._floor_ns)
        if (held_ns := now - ticket.lease.began_ns) >= tally.held_ns:
            tally.token, tally.holder, tally.held_ns = ticket.token, ticket.client, held_ns

    def _tally_wait(self, key: bytes, waiter: Waiter, now: int, *, gave_up: bool) -> None:
        """Count a wait that has ended, if its key has a tally."""
        if (tally := self._tallies.get(key)) is not None:
            waited_ns = now - waiter.joined_ns
            tally.waits += 1
            tally.gave_up += gave_up
            tally.total_ns += waited_ns
            if waited_ns >= tally.waited_ns:
                tally.waiter, tally.waited_ns = waiter.client, waited_ns

    def _drop_lesser_half(self) -> None:
        """Make room. A key with more than 1/128 of all waiting always keeps or regains a tally.

        A new tally starts from the median, so early keys can't keep their places without waits.
        """
        ranks = {key: tally.floor_ns + tally.total_ns for key, tally in self._tallies.items()}
        self._floor_ns = sorted(ranks.values())[TALLIES_MAX // 2]
        self._tallies = {
            key: tally for key, tally in self._tallies.items() if ranks[key] > self._floor_ns
        }
