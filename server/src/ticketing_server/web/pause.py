"""Describes a pause of grants, during which a server queues requests but grants nothing."""

from __future__ import annotations

import math
from typing import NamedTuple

_WHY = {
    "restart_grace": "leases from before the restart may still be running (--restart-grace)",
    "restore": "leases from before the restore or recovery may still be running",
}
_UNITS = (("d", 86_400), ("h", 3_600), ("min", 60), ("s", 1))


class Pause(NamedTuple):
    """The pause of grants. `left_s` is 0 if there is none."""

    reason: str
    """`restart_grace` after a start without data, and `restore` after a restore or recovery."""
    left_s: float

    @property
    def why(self) -> str:
        """The reason in words."""
        return _WHY[self.reason]

    @property
    def text(self) -> str:
        """A sentence that says why grants are paused, and for how long."""
        left = math.ceil(self.left_s)
        parts = list[str]()
        for name, size in _UNITS:
            whole, left = divmod(left, size)
            if whole or parts:
                parts.append(f"{whole} {name}" if whole else "")
        return f"Grants are paused for another {' '.join(parts[:2]).strip()}, because {self.why}."
