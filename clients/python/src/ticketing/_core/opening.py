"""Opens the client's first connection."""

from typing import Any

from ticketing._core.deadlines import NS_PER_MS
from ticketing._core.effects import Effect, Log, Settled
from ticketing._core.link import Link
from ticketing._core.settings import CoreSettings
from ticketing.errors import AuthError, ClosedError, TicketingError


class Opening:
    """Tracks the client's initial attempt to connect, and reports the result."""

    def __init__(self, settings: CoreSettings, link: Link, effects: list[Effect]) -> None:
        self._settings = settings
        self._link = link
        self._effects = effects
        self._waiter: Any = None
        self._began_ns = 0
        self.failure = ""
        """Why the latest round of attempts failed."""

    def begin(self, waiter: Any, now_ns: int) -> None:
        """Start connecting. If all endpoints fail, retry until `connect_for` has elapsed."""
        self._waiter = waiter
        self._began_ns = now_ns
        self._link.start(now_ns)

    @property
    def is_under_way(self) -> bool:
        """Whether a caller is still waiting for the first connection."""
        return self._waiter is not None

    def should_give_up(self, error: TicketingError) -> bool:
        """Return whether to give up on the initial connection after this error."""
        relay_wait_ms = self._settings.relay_wait_ms if self._link.has_met_follower else 0
        until_ns = self._began_ns + max(self._settings.connect_for_ms, relay_wait_ms) * NS_PER_MS
        return isinstance(error, AuthError) or self._link.next_round_is_late(until_ns)

    def abandon(self) -> None:
        """Stop opening, and log the latest failure, which a caller's own timeout would hide."""
        if self.is_under_way and self.failure:
            self._effects.append(Log("warning", self.failure))
        self.settle(ClosedError("the client is closed"))

    def settle(self, error: TicketingError | None = None) -> None:
        """Complete the call that opens the client, if that call is still pending."""
        if self._waiter is not None:
            self._effects.append(Settled(self._waiter, None, error))
            self._waiter = None
