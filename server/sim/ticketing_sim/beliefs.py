"""Checks that no more clients ever believe they hold a key than each of them tolerates.

A program counts as a holder from the moment it receives a ticket until it releases the ticket,
hands it over or crashes. It also stops being a holder when its own clock reaches `expires_at`, even
if it is suspended at the time.
"""

from collections.abc import Callable
from dataclasses import dataclass

from ticketing_sim.schedule import fail


@dataclass(slots=True)
class Belief:
    """Records that a program believes it holds a ticket."""

    who: str
    token: int
    keys: tuple[bytes, ...]
    holds: Callable[[], bool]
    """Returns whether the program still believes that it holds the ticket."""
    limit: int = 1


class Beliefs:
    """Tracks which tickets each client believes it holds."""

    def __init__(self, lease_failed: Callable[[str], None] = fail) -> None:
        """All checks assume good clocks, and report a failure to `lease_failed`."""
        self._lease_failed = lease_failed
        self._by_key: dict[bytes, list[Belief]] = {}
        self._newest: dict[bytes, int] = {}
        self._newest_exclusive: dict[bytes, int] = {}
        self.begun = 0
        self.forced: set[int] = set()
        """The tokens of tickets that an operator has force-released.

        The holders may not yet know that they have lost these tickets.
        """

    def begin(self, belief: Belief, *, is_adopted: bool) -> None:
        """Record that a program received a ticket.

        The check fails if too many programs believe they hold one of the ticket's keys, or if a
        resource that checks tokens would reject this one.
        """
        self.begun += 1
        if belief.token in self.forced:
            return
        for key in belief.keys:
            others = [
                other
                for other in self._by_key.get(key, ())
                if other.holds() and other.token not in self.forced
            ]
            if len(others) >= min(held.limit for held in (belief, *others)):
                self._lease_failed(
                    f"{belief.who} gets {key!r} with token {belief.token}, which {others[0].who} "
                    f"believes to hold with token {others[0].token}"
                )
            # Shared tickets may reach their programs in any order.
            newest = (self._newest if belief.limit == 1 else self._newest_exclusive).get(key, 0)
            if belief.token < newest or (belief.token == newest and not is_adopted):
                self._lease_failed(f"{belief.who} gets {key!r} with {belief.token} after {newest}")
            self._newest[key] = max(self._newest.get(key, 0), belief.token)
            if belief.limit == 1:
                self._newest_exclusive[key] = belief.token
            self._by_key[key] = [*others, belief]

    def expired(self, token: int) -> None:
        """Check that no program still relies on a ticket whose lease the server has ended."""
        for belief in self.holders():
            if belief.token == token:
                self._lease_failed(
                    f"token {token} has expired, but {belief.who} still relies on it"
                )

    def holders(self) -> list[Belief]:
        """Return a `Belief` for each ticket that a program still believes it holds."""
        found = [belief for held in self._by_key.values() for belief in held if belief.holds()]
        return list({id(belief): belief for belief in found}.values())
