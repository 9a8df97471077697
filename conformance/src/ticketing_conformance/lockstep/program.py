"""The steps in which the program calls its client. `steps.KINDS` says what each does."""

from collections.abc import Collection

from ticketing_conformance.lockstep.driver import Driver
from ticketing_conformance.lockstep.invariants import Invariants
from ticketing_conformance.lockstep.ledger import Call, Ledger, Ticket
from ticketing_conformance.lockstep.lines import NS_PER_MS, Effect
from ticketing_conformance.streams import the_spec

_HAND_OFF_NS = 5 * NS_PER_MS
"""How long after its grant a call can still be cancelled, because its caller hasn't run yet."""


def by_age[T](items: Collection[T], age: int) -> T | None:
    """Return the newest item for age 0, the one before it for 1, and so on around."""
    return list(items)[-1 - age % len(items)] if items else None


class Program:
    """Makes calls, and records their outcomes. A step without a subject does nothing."""

    def __init__(
        self, driver: Driver, ledger: Ledger, invariants: Invariants, reply_timeout_ms: int
    ) -> None:
        self._driver = driver
        self._ledger = ledger
        self._invariants = invariants
        self._reply_timeout_ms = reply_timeout_ms
        driver.on_effects = self._record

    def open(self) -> None:
        self._call("open", limit_ms=None)

    def close(self) -> None:
        self._call("close", limit_ms=the_spec().constant("client_close_timeout_ms"))

    def acquire(self, keys: str, lease: int, renew: int, wait: int | str, limit: int | str) -> None:
        constant = the_spec().constant
        if isinstance(wait, str):
            wait_ms, limit_ms = constant("wait_ms_forever"), None
        elif wait == 0:
            wait_ms, limit_ms = 0, self._reply_timeout_ms
        else:
            late_ms = constant("client_wait_overrun_ms") + constant("client_cancel_reply_ms")
            wait_ms, limit_ms = wait, wait + late_ms
        holders = constant("holder_limit_shared") if limit == "shared" else limit
        arguments = (keys, lease, renew, wait_ms, holders)
        self._call("acquire", *arguments, limit_ms=limit_ms, wait_ms=wait_ms)

    def adopt(self, age: int, lease: int, renew: int) -> None:
        if reference := by_age(self._ledger.references, age):
            self._call("adopt", reference, lease, renew, limit_ms=self._reply_timeout_ms)

    def ping(self) -> None:
        self._call("ping", limit_ms=self._reply_timeout_ms)

    def inspect(self) -> None:
        self._call("inspect", "a", limit_ms=self._reply_timeout_ms)

    def release(self, age: int) -> None:
        self._call_on_ticket("release", age)

    def extend(self, age: int, lease: int) -> None:
        self._call_on_ticket("extend", age, lease)

    def hand_over(self, age: int) -> None:
        self._call_on_ticket("hand_over", age)

    def cancel(self, age: int) -> None:
        calls = [call for call in self._ledger.calls.values() if self._can_cancel(call)]
        if call := by_age(calls, age):
            call.outcome = "cancelled"
            self._ledger.tickets.pop(call.id, None)
            self._driver.tell("cancel", call.id)

    def look_at_tickets(self) -> None:
        """Ask for the state and the expiry of each ticket that seems to be held."""
        for ticket in self._ledger.held_tickets():
            self._driver.tell("look", ticket.id)

    def _can_cancel(self, call: Call) -> bool:
        if ticket := self._ledger.tickets.get(call.id):
            is_new = self._driver.now_ns - ticket.granted_ns < _HAND_OFF_NS
            return is_new and ticket.state == "held" and not ticket.is_used
        return not call.outcome and call.verb not in ("open", "close", "release")

    def _call_on_ticket(self, verb: str, age: int, *arguments: object) -> None:
        if ticket := by_age(self._ledger.tickets.values(), age):
            ticket.is_used = True
            self._driver.tell("look", ticket.id)
            has_expired = ticket.state == "held" and ticket.expires_ns <= self._driver.now_ns
            is_late = has_expired or ticket.state == "lost"
            joined = ticket.release if verb == "release" else None
            if joined and joined.outcome:
                joined = None
            # A release ends with the one that it joins, whose limit a stall may have prolonged.
            limit_ms = None if joined and joined.stalled_ns else self._reply_timeout_ms
            call = self._call(verb, ticket.id, *arguments, limit_ms=limit_ms, is_late=is_late)
            if verb == "release":
                ticket.release = joined or call

    def _call(
        self,
        verb: str,
        *arguments: object,
        limit_ms: int | None,
        wait_ms: int = 0,
        is_late: bool = False,
    ) -> Call | None:
        is_opening = any(call.verb == "open" for call in self._ledger.pending_calls())
        if is_opening and verb != "close":
            return None  # The program doesn't have its client yet.
        call_id = str(len(self._ledger.calls) + 1)
        now_ns = self._driver.now_ns
        self._ledger.calls[call_id] = Call(call_id, verb, now_ns, limit_ms, wait_ms, is_late)
        self._driver.tell(verb, call_id, *arguments)
        return self._ledger.calls[call_id]

    def _record(self, effects: list[Effect]) -> None:
        have_tickets_changed = False
        for effect in effects:
            match effect:
                case ["done", call_id, *outcome]:
                    self._end(self._ledger.calls[call_id], outcome)
                case ["is", ticket_id, state, expires_ns]:
                    ticket = self._ledger.tickets[ticket_id]
                    ticket.state, ticket.expires_ns = state, int(expires_ns)
                    self._invariants.check_ticket(ticket)
                case ["event", "lost", token, _]:
                    self._ledger.lost_tokens.add(int(token))
                    have_tickets_changed = True
                case ["event", "granted" | "extended"]:
                    have_tickets_changed = True
        if have_tickets_changed:
            self.look_at_tickets()

    def _end(self, call: Call, outcome: list[str]) -> None:
        now_ns = self._driver.now_ns
        self._invariants.check_outcome(call, " ".join(outcome), now_ns)
        call.outcome = outcome[0]
        match outcome:
            case ["ticket", token]:
                self._ledger.tickets[call.id] = Ticket(call.id, int(token), now_ns)
            case ["reference", reference]:
                self._ledger.references.append(reference)
