"""Counts the calls that have waited long for each key, so that a backlog causes one warning."""

from ticketing._core.records import Request


class LongWaits:
    """The calls that have waited long, by their first key."""

    def __init__(self) -> None:
        self._counts: dict[bytes, int] = {}

    def begin(self, request: Request) -> bool:
        """Add a call, and return whether it is the only one for its key."""
        request.has_waited_long = True
        key = request.keys[0]
        self._counts[key] = self._counts.get(key, 0) + 1
        return self._counts[key] == 1

    def end(self, request: Request) -> None:
        """Remove a call that has its result."""
        key = request.keys[0]
        self._counts[key] -= 1
        if not self._counts[key]:
            del self._counts[key]
