"""Tracks pending handshakes, so that a random one can be evicted if there are too many."""

from collections.abc import Hashable, Iterator


class Crowd[T: Hashable]:
    """A set that can return a random member in constant time.

    When too many handshakes are pending, the server uses this set to evict one at random. A client
    that completes its handshake quickly will then usually get through.

    The alternatives all have drawbacks. If the oldest handshake were evicted, a flood of legitimate
    clients would push each other out before any could finish. If new connections were rejected, an
    attacker could block the server by holding connections open. A per-address limit doesn't work
    behind a proxy or NAT.
    """

    def __init__(self) -> None:
        self._members: list[T] = []
        self._places: dict[T, int] = {}

    def __len__(self) -> int:
        return len(self._members)

    def __iter__(self) -> Iterator[T]:
        return iter(self._members)

    def add(self, member: T) -> None:
        """Add a member."""
        self._places[member] = len(self._members)
        self._members.append(member)

    def remove(self, member: T) -> None:
        """Remove a member. Raise KeyError if the member isn't in the set."""
        place = self._places.pop(member)
        last = self._members.pop()
        if place < len(self._members):
            self._members[place] = last
            self._places[last] = place

    def draw(self, number: int) -> T:
        """Pick a member using the random value `number`. The newest member is never picked."""
        return self._members[number % (len(self._members) - 1)]
