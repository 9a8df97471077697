"""Describes a pause of grants, during which a server queues requests but grants nothing."""

import math
from typing import NamedTuple

from ticketing_server.settings.values import short_duration

_WHY = {
    "restart_grace": "leases from before the restart may still be running (--restart-grace)",
    "restore": "leases from before the restore, recovery or log repair may still be running",
}


class Pause(NamedTuple):
    """The pause of grants. `left_s` is 0 if there is none."""

    reason: str
    """`restart_grace` after a start without data, and otherwise `restore`."""
    left_s: float

    @property
    def why(self) -> str:
        """The reason in words."""
        return _WHY[self.reason]

    @property
    def text(self) -> str:
        """A sentence that says why grants are paused, and for how long."""
        left = short_duration(math.ceil(self.left_s * 1_000))
        return f"Grants are paused for another {left}, because {self.why}."
