"""What must hold for each core by itself, so that a mistake of all cores is found too."""

from ticketing_conformance.lockstep.faults import Faults
from ticketing_conformance.lockstep.ledger import Call, Ledger, Ticket
from ticketing_conformance.lockstep.lines import NS_PER_MS, require
from ticketing_conformance.lockstep.service import Service

_LEAST_RUNNING_MS = 250
"""The time that a stalled call must have run for before it blames a healthy server."""
_UNNOTICED_MS = 100
"""A timer that is at most this late counts as no stall, because Ruby and C measure only that."""


class Invariants:
    """Holds what the program sees against what the servers did. Each check raises Violation."""

    def __init__(self, ledger: Ledger, service: Service, faults: Faults) -> None:
        self._ledger = ledger
        self._service = service
        self._locks = service.locks
        self._faults = faults

    def check_outcome(self, call: Call, outcome: str, now_ns: int) -> None:
        """Check a call that has just ended. `outcome` is as the replayer wrote it."""
        took_ms = (now_ns - call.called_ns) / NS_PER_MS
        require(not call.outcome, f"{call.verb} ends twice")
        if call.is_late:
            require(outcome.startswith("lost"), f"{call.verb} hides the loss of its ticket")
        if outcome.startswith("timeout"):
            require(took_ms >= call.wait_ms, "a wait ends early")
        if not call.stalled_ns:
            is_in_time = call.limit_ms is None or took_ms <= call.limit_ms + 1
            require(is_in_time, f"{call.verb} outlasts its limit")
        elif outcome in ("timeout", "connection") and not self._may_blame_server(call):
            ran_ms = took_ms - call.stalled_ns / NS_PER_MS
            timers_ms = filter(None, (call.wait_ms, call.limit_ms))
            is_unnoticed = any(0 <= took_ms - it <= _UNNOTICED_MS for it in timers_ms)
            is_fair = ran_ms >= _LEAST_RUNNING_MS or is_unnoticed
            require(is_fair, f"{call.verb} blames the server for a stall")

    def _may_blame_server(self, call: Call) -> bool:
        # Only `open` gives up after one broken connection.
        return self._faults.has_delayed or (call.verb == "open" and self._faults.has_cut)

    def check_ticket(self, ticket: Ticket) -> None:
        """Check a ticket at which the program has just looked."""
        if ticket.state == "held":
            end_ns = self._locks.lease_end_ns[ticket.token]
            require(ticket.expires_ns <= end_ns, "a ticket outlives its lease on the server")
        if ticket.state == "lost":
            require(ticket.token in self._ledger.lost_tokens, "a ticket is lost without an event")

    def check_at_rest(self, now_ns: int, *, is_closed: bool) -> None:
        """Check the client once all faults have ended, and every limit has passed."""
        pending, held = self._ledger.pending_calls(), self._ledger.held_tickets()
        for call in pending:
            require(call.verb == "acquire" and call.limit_ms is None, f"{call.verb} never ends")
        for ticket in held:
            require(now_ns < ticket.expires_ns, "an expired ticket counts as held")
        if self._faults.has_refused or is_closed:
            return
        for ticket in held:
            require(ticket.token in self._locks.held, "a ticket counts as held after its end")
        waiters = sum(waiter.connection.is_served for waiter in self._locks.waiters.values())
        require(waiters == len(pending), "the server's queue differs from the waiting calls")

    def check_closed(self, now_ns: int, spared: list[Ticket], *, must_clean_up: bool) -> None:
        """Check the client once `close` has had its time. It must not release `spared`."""
        require(not self._ledger.pending_calls(), "a call outlasts close")
        require(not self._service.connections, "a connection outlasts close")
        if self._faults.has_refused or not must_clean_up:
            return
        left_alone = {int(reference.partition(":")[0]) for reference in self._ledger.references}
        for ticket in spared:
            is_kept = ticket.token in self._locks.held or ticket.expires_ns <= now_ns
            require(is_kept, "close frees a key whose work may be running")
            left_alone.add(ticket.token)
        for ticket in self._ledger.tickets.values():
            if ticket.state == "lost" and ticket.expires_ns < now_ns:
                left_alone.add(ticket.token)
        require(self._locks.held.keys() <= left_alone, "close leaves a ticket on the server")
        require(not self._locks.waiters, "close leaves a waiter on the server")
