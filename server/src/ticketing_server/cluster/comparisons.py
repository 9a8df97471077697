"""Compares this node's replica with those of its peers, by their checksums at the same entry."""

from collections import Counter

from ticketing_server.cluster.replica import Replica


class Comparisons:
    """Of two nodes, the one that is behind compares, so neither keeps older checksums."""

    def __init__(self) -> None:
        """Start with nothing compared."""
        self.same: Counter[int] = Counter()
        """The number of comparisons with equal checksums, by the peer's slot."""
        self.different: Counter[int] = Counter()
        self.awaited: dict[int, tuple[int, bytes]] = {}
        """Each slot's oldest report of an entry that this node has yet to apply.

        If newer reports replaced it, a node that is always behind would never compare.
        """

    def reported(self, slot: int, index: int, checksum: bytes, replica: Replica) -> None:
        """Handle a peer's last applied entry and its checksum."""
        self.awaited.setdefault(slot, (index, checksum))
        self.check(replica)

    def found_ahead(self, slot: int) -> None:
        """Count a difference, because a peer has committed entries that its leader lacks.

        Checksums would show it only if the leader's log ever grew as long as the peer's.
        """
        self.different[slot] += 1

    def forget(self, slot: int) -> None:
        """Drop a disconnected peer's report, so that the slot's next node isn't blamed for it."""
        self.awaited.pop(slot, None)

    def check(self, replica: Replica) -> None:
        """Compare the reports of the replica's last entry, and forget those of earlier ones."""
        for slot, (index, checksum) in list(self.awaited.items()):
            if index <= replica.index:
                del self.awaited[slot]
            if index == replica.index:
                counts = self.same if checksum == replica.checksum else self.different
                counts[slot] += 1
