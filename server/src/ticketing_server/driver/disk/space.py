"""Keeps enough of the disk free for the snapshot that lets a node delete its log."""

import sys
from collections.abc import Callable

from ticketing_server.storage.store import DEFAULT_SIZES

_SEGMENT_PART = 4
"""A segment may take this part of the space, because its entries may also enlarge the snapshot."""


class Space:
    """The event loop sets `reserved_bytes`. The methods may block, so other threads call them."""

    def __init__(self, free_bytes: Callable[[int], int]) -> None:
        """`free_bytes` is `RealDirectory.free_bytes`."""
        self.reserved_bytes: int | None = None
        """See `ClusterNode.reserved_bytes`."""
        self._free_bytes = free_bytes

    def left(self, wanted: int = sys.maxsize) -> int:
        """Return the free space that no snapshot needs. Above `wanted`, there may be more."""
        reserved = self.reserved_bytes or 0
        return max(0, self._free_bytes(wanted + reserved) - reserved)

    def for_segment(self) -> int:
        """See `Store.spare_bytes_max`."""
        if self.reserved_bytes is None:
            # A restarted node can't apply its log, and so replace it, until it takes new entries.
            # Likewise, only new entries end the leases of a table whose snapshot doesn't fit.
            return DEFAULT_SIZES.first
        return self.left(_SEGMENT_PART * DEFAULT_SIZES.largest) // _SEGMENT_PART
