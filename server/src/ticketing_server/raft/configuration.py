"""Cluster membership: the voters and their slots.

Each REMOVE or ADD entry changes one voter. A configuration takes effect as soon as its entry is
appended to the log, and is rolled back if that entry is later removed. `History` tracks these
changes.
"""

from collections.abc import Iterable, Sequence
from typing import NamedTuple

from ticketing_server.protocol import formats_gen as formats

_MEMBER = formats.MEMBER_HEAD
CLUSTER_ID_BYTES = formats.CLUSTER_ID_BYTES


class Configuration(NamedTuple):
    """The cluster's voters. Empty if the node hasn't joined a cluster yet."""

    cluster_id: bytes = b""
    members: tuple[tuple[int, int], ...] = ()
    """Pairs of slot and node id, sorted by slot."""
    slots: int = 0
    """The number of member slots in the cluster.

    While a member is being replaced, its slot is vacant from the REMOVE entry until the ADD entry.
    """

    @property
    def voters(self) -> frozenset[int]:
        """The node ids of all voters."""
        return frozenset(node for _, node in self.members)

    @property
    def majority(self) -> int:
        """The number of voters needed for a majority."""
        return len(self.members) // 2 + 1

    def holder(self, slot: int) -> int | None:
        """Return the node id in a slot, or None if it is vacant."""
        return dict(self.members).get(slot)

    def without(self, slot: int, node: int) -> Configuration:
        """Return a copy with `node` removed from `slot`.

        The copy is unchanged if the node isn't in that slot.
        """
        members = tuple(member for member in self.members if member != (slot, node))
        return self._replace(members=members)

    def with_member(self, slot: int, node: int) -> Configuration:
        """Return a copy with a new member. Raise `ValueError` if the slot or node is in use."""
        if self.holder(slot) is not None or node in self.voters:
            raise ValueError(f"slot {slot} or node {node} is already in the configuration")
        return self._replace(members=tuple(sorted((*self.members, (slot, node)))))


def encode_member(slot: int, node: int) -> bytes:
    """Return the payload of a REMOVE or ADD entry."""
    return _MEMBER.pack(slot, node)


def decode_member(payload: bytes) -> tuple[int, int]:
    """Decode a REMOVE or ADD payload into a slot and a node id.

    Raise `ValueError` if the payload is invalid.
    """
    if len(payload) != _MEMBER.size:
        raise ValueError(f"a member must have {_MEMBER.size} bytes (got {len(payload)})")
    slot, node = _MEMBER.unpack(payload)
    return slot, node


def encode_founding(configuration: Configuration, version: int = 1) -> bytes:
    """Encode the payload for a cluster's first log entry.

    `version` is the state machine's first version. It is left out if it is 1, as in the stored logs
    of that version. Raise `ValueError` if a slot is vacant or the cluster id is missing.
    """
    if [slot for slot, _ in configuration.members] != list(range(configuration.slots)):
        raise ValueError(
            f"members {configuration.members} don't fill slots 0 to {configuration.slots - 1}"
        )
    if len(configuration.cluster_id) != CLUSTER_ID_BYTES:
        raise ValueError(
            f"a cluster id must have {CLUSTER_ID_BYTES} bytes (got {len(configuration.cluster_id)})"
        )
    members = b"".join(_MEMBER.pack(*member) for member in configuration.members)
    return configuration.cluster_id + members + (bytes((version,)) if version > 1 else b"")


def founding_version(payload: bytes) -> int:
    """Return the state machine's version from a cluster's first log entry."""
    return payload[-1] if _has_version(payload) else 1


def _has_version(payload: bytes) -> bool:
    return len(payload) > CLUSTER_ID_BYTES and (len(payload) - CLUSTER_ID_BYTES) % _MEMBER.size == 1


def decode_founding(payload: bytes) -> Configuration:
    """Decode the configuration from a cluster's first log entry.

    Raise `ValueError` if the payload is invalid.
    """
    if _has_version(payload):
        payload = payload[:-1]
    if len(payload) < CLUSTER_ID_BYTES or (len(payload) - CLUSTER_ID_BYTES) % _MEMBER.size:
        raise ValueError(
            f"a founding entry of {len(payload)} bytes doesn't contain a whole number of members"
        )
    members = tuple(sorted(_MEMBER.iter_unpack(payload[CLUSTER_ID_BYTES:])))
    return Configuration(payload[:CLUSTER_ID_BYTES], members, len(members))


class History:
    """The configurations in a log, each with the index of the entry that introduced it."""

    def __init__(self, base_index: int, base: Configuration) -> None:
        """Start from a snapshot's configuration, or from an empty one."""
        self.now = base
        """The current configuration, even if it isn't committed yet."""
        self.voters = base.voters
        """The voters in the current configuration, cached for speed."""
        self.changed_at = base_index
        """The index of the entry that introduced the current configuration."""
        self._steps: list[tuple[int, Configuration]] = [(base_index, base)]

    @property
    def steps(self) -> Sequence[tuple[int, Configuration]]:
        """The stored configurations, oldest first, each with the index at which it begins."""
        return self._steps

    def _settle(self) -> None:
        self.changed_at, self.now = self._steps[-1]
        self.voters = self.now.voters

    def was_member(self, node: int) -> bool:
        """Return whether a node is a voter in any of the stored configurations."""
        return any(node in configuration.voters for _, configuration in self._steps)

    def at(self, index: int) -> Configuration:
        """Return the configuration in effect after entry `index`.

        `index` must not precede the oldest stored configuration.
        """
        return next(
            configuration for begun, configuration in reversed(self._steps) if begun <= index
        )

    def push(self, index: int, configuration: Configuration) -> None:
        """Add the configuration that the entry at `index` introduces."""
        self._steps.append((index, configuration))
        self._settle()

    def truncate(self, index: int) -> None:
        """Undo the configuration changes made at or after `index`."""
        while len(self._steps) > 1 and self._steps[-1][0] >= index:
            self._steps.pop()
        self._settle()

    def compact(self, index: int) -> None:
        """Drop the configurations that were superseded at or before entry `index`."""
        configuration = self.at(index)
        self._steps = [(index, configuration), *(step for step in self._steps if step[0] > index)]
        self._settle()


def majority_of(values: Iterable[int], majority: int) -> int:
    """Return the largest n such that at least `majority` of the values are n or greater."""
    return sorted(values, reverse=True)[majority - 1]
