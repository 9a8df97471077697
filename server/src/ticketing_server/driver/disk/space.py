"""Keeps enough of the disk free for the snapshot that lets a node delete its log."""

from __future__ import annotations

from collections.abc import Callable

from ticketing_server.storage.store import DEFAULT_SIZES

_SEGMENT_PART = 4
"""A segment may take this part of the space, because its entries may also enlarge the snapshot."""


class Space:
    """The event loop sets `reserved_bytes`. The methods may block, so other threads call them."""

    def __init__(self, free_bytes: Callable[[], int]) -> None:
        """`free_bytes` returns the free space on the disk."""
        self.reserved_bytes: int | None = None
        """See `ClusterNode.reserved_bytes`."""
        self._free_bytes = free_bytes

    def left(self) -> int:
        """Return the free space that no snapshot needs."""
        return max(0, self._free_bytes() - (self.reserved_bytes or 0))

    def for_segment(self) -> int:
        """See `Store.room`."""
        if self.reserved_bytes is None:
            # A restarted node can't apply its log, and so replace it, until it takes new entries.
            return DEFAULT_SIZES.first
        return self.left() // _SEGMENT_PART
