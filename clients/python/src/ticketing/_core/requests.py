"""Keeps track of unanswered requests."""

import itertools
from typing import Any

from ticketing._core.deadlines import Deadlines
from ticketing._core.effects import Effect, Settled
from ticketing._core.link import Link
from ticketing._core.outbox import Outbox
from ticketing._core.records import ALWAYS_RESENT, Request
from ticketing._core.waits import LongWaits
from ticketing._wire.frames import Malformed
from ticketing.errors import TicketingError


class RequestTable:
    """All unanswered requests, ordered by id."""

    def __init__(
        self, link: Link, outbox: Outbox, deadlines: Deadlines, effects: list[Effect]
    ) -> None:
        self.link = link
        self._outbox = outbox
        self._deadlines = deadlines
        self._effects = effects
        self.take_id = itertools.count(1).__next__
        """Returns the next request id. Numbering continues across connections."""
        self.pending: dict[int, Request] = {}
        self.long_waits = LongWaits()
        self._newest_cleanup_id = 0

    @property
    def has_pending_cleanup(self) -> bool:
        """Whether a release or cancel request is unanswered."""
        # The newest one is answered last, so remembering it saves a search for each reply.
        if self._newest_cleanup_id not in self.pending:
            newest_first = reversed(self.pending.values())
            self._newest_cleanup_id = next((r.id for r in newest_first if r.op in ALWAYS_RESENT), 0)
        return self._newest_cleanup_id != 0

    def issue(self, request: Request, now_ns: int) -> None:
        """Send a request now, or as soon as the client is connected."""
        self.pending[request.id] = request
        if self.link.ready:
            request.queued_ns = now_ns
            self._outbox.items.append(request)
        else:
            self.link.start(now_ns)

    def resend_pending(self, now_ns: int) -> None:
        """After reconnecting, resend all unanswered requests except abandoned ones."""
        outgoing = self._outbox.items
        for request in self.pending.values():
            request.queued_ns = now_ns
            outgoing.append(request)

    def drop_abandoned(self) -> None:
        """Discard abandoned requests after a disconnect, as their replies can no longer arrive."""
        self.pending = {
            request_id: request
            for request_id, request in self.pending.items()
            if not request.settled or request.op in ALWAYS_RESENT
        }

    def match(self, request_id: int, ops: frozenset[int]) -> Request:
        """Return the request matching a reply, or raise Malformed if there is none."""
        request = self.pending.get(request_id)
        if request is None or request.sent_serial != self.link.serial or request.op not in ops:
            raise Malformed("state", f"unexpected reply to request {request_id}")
        return request

    def take_pending(self, request_id: int, ops: frozenset[int]) -> Request:
        """Remove and return the request matching a reply, or raise Malformed if there is none."""
        request = self.match(request_id, ops)
        del self.pending[request_id]
        self.link.has_replied = True
        if request.due_ns is not None:
            self._deadlines.set(request, None)
        return request

    def settle(self, request: Request, value: Any, error: TicketingError | None = None) -> None:
        """Deliver a result or an error to the caller, unless the call has already completed."""
        if request.settled:
            return
        request.settled = True
        if request.has_waited_long:
            self.long_waits.end(request)
        if request.due_ns is not None:
            self._deadlines.set(request, None)
        if request.waiter is not None:
            self._effects.append(Settled(request.waiter, value, error))
            request.waiter = None

    def withdraw(self, request: Request) -> None:
        """Remove an abandoned request, unless the server could still reply to it."""
        if not request.send_count or request.sent_serial != self.link.serial or not self.link.ready:
            self.pending.pop(request.id, None)
