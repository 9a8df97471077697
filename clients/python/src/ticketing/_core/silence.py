"""Decides what to do about a connection on which nothing arrives."""

import enum

from ticketing._core.deadlines import NS_PER_S
from ticketing._wire import constants_gen as c


class SilenceAction(enum.Enum):
    """What the link must do now."""

    WAIT = "wait"
    PING = "send a keep-alive ping"
    SCOUT = "ask another node who leads"
    DEAD = "give up the connection"


class Silence:
    """Watches one connection, from its welcome onwards."""

    def __init__(
        self, keepalive_s: int, now_ns: int, *, is_leader: bool, is_reconnect: bool = False
    ) -> None:
        self._keepalive_ns = keepalive_s * NS_PER_S
        self._early_ns = self._keepalive_ns // c.CLIENT_EARLY_PING_DIVISOR
        self._is_leader = is_leader
        self.received_ns = now_ns
        self._reconnected_ns = now_ns if is_reconnect else None
        """The time of the welcome, if the client was served before."""
        self._sent_ns = now_ns
        self.pinged_ns: int | None = None
        """When the unanswered keep-alive ping was queued, if there is one."""
        self.is_scouting = False
        self._asked_ns: int | None = None
        """When a leader was sent the first request after it last spoke. A ping clears it."""
        self._due_ns = now_ns
        self._grace_until_ns = 0
        self._grace_silence_ns: int | None = None
        """The beginning of the silence for which a late timer has already been allowed for."""

    def on_write(self, now_ns: int) -> bool:
        """Record a write. Return whether the next deadline may have become earlier."""
        self._sent_ns = now_ns
        if self._asked_ns is None:
            if self._is_leader:
                self._asked_ns = now_ns
            return self._is_leader
        if self._asked_ns <= self.received_ns:
            self._asked_ns = now_ns
        return False

    def next_due_ns(self) -> int:
        """Return when to call `poll`. Received bytes only postpone it, so they need no timer."""
        times = (self._dead_ns(), self._ping_ns(), self._early_ping_ns(), self._scout_ns())
        self._due_ns = max(min(due for due in times if due is not None), self._grace_until_ns)
        return self._due_ns

    def poll(self, now_ns: int, *, awaits_reply: bool) -> SilenceAction:
        """Return what is due. `awaits_reply` says whether any request is unanswered."""

        def has_passed(due_ns: int | None) -> bool:
            return due_ns is not None and due_ns <= now_ns

        is_dead = has_passed(self._dead_ns())
        if is_dead or has_passed(self._scout_ns()):
            if self._allow_for_stall(now_ns):
                return SilenceAction.WAIT
            self.is_scouting = True
            return SilenceAction.DEAD if is_dead else SilenceAction.SCOUT
        is_early = has_passed(self._early_ping_ns())
        if has_passed(self._ping_ns()) or (is_early and awaits_reply):
            self.pinged_ns = self._sent_ns = now_ns
            self._asked_ns = None
            return SilenceAction.PING
        if is_early:
            self._asked_ns = None
        return SilenceAction.WAIT

    def _allow_for_stall(self, now_ns: int) -> bool:
        """Allow for a timer so late that the client was stopped, with bytes perhaps unread."""
        is_late = self._is_leader and now_ns - self._due_ns > self._early_ns
        if not is_late or self._grace_silence_ns == self.received_ns:
            return False
        self._grace_silence_ns = self.received_ns
        self._grace_until_ns = now_ns + self._early_ns
        return True

    def _dead_ns(self) -> int | None:
        # A client that couldn't run sends its ping late, and the server still needs time to answer.
        if self.pinged_ns is None:
            return None
        silent_ns = self.received_ns + c.SILENCE_KEEPALIVES * self._keepalive_ns
        return max(silent_ns, self.pinged_ns + self._keepalive_ns)

    def _ping_ns(self) -> int | None:
        if self.pinged_ns is not None:
            return None
        return min(self.received_ns, self._sent_ns) + self._keepalive_ns

    def _early_ping_ns(self) -> int | None:
        if self.pinged_ns is not None or self._asked_ns is None:
            return None
        return max(self._asked_ns, self.received_ns) + self._early_ns

    def _scout_ns(self) -> int | None:
        if self.pinged_ns is None or self.is_scouting or not self._is_leader:
            return None
        if self.received_ns == self._reconnected_ns:  # a new leader is busy with returning clients
            return None
        return max(self.pinged_ns, self.received_ns) + self._keepalive_ns // c.CLIENT_SCOUT_DIVISOR
