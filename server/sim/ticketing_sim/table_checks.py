"""Checks a lock table's invariants after each simulation step.

Simulated lock tables are small, so each check can examine the whole table. The checks compare the
table before and after a step, and verify that the changes are consistent with the step's commands.
They can't detect a violation that appears and disappears within one step.
"""

from collections.abc import Iterable

from ticketing_server.protocol import wire
from ticketing_server.protocol.commands import DISCONNECT, FORCE_RELEASE, RELEASE_KEYS
from ticketing_server.table.batches import Run

from ticketing_sim.beliefs import Beliefs
from ticketing_sim.schedule import Broken
from ticketing_sim.table_view import ATTACHED, DETACHED, HELD_BACK, Owner, SeenWaiter, View


class Asked:
    """The changes requested by one step's commands."""

    def __init__(self) -> None:
        self.acquired: set[tuple[bytes, bytes]] = set()
        """The client id and request id of each acquire."""
        self.cancelled: set[tuple[bytes, bytes]] = set()
        """The client id and request id of each cancelled acquire."""
        self.released: set[int] = set()
        """The tokens in all release commands, including forced releases."""
        self.ended_links: set[tuple[int, int]] = set()
        self.began_term = False


def asked_by(runs: Iterable[Run]) -> Asked:
    """Return the changes requested by one step's commands."""
    asked = Asked()
    for link, commands in runs:
        for op, request_id, operand, _ in commands:
            if op in (wire.ACQUIRE, wire.ACQUIRE_SET, wire.ACQUIRE_LIMITED):
                asked.acquired.add((link.client, request_id))
            elif op == wire.CANCEL:
                asked.cancelled.add((link.client, operand))
            elif op in (wire.RELEASE, RELEASE_KEYS, FORCE_RELEASE):
                asked.released.add(int.from_bytes(operand, "big"))
            elif op == DISCONNECT:
                asked.ended_links.add((link.term, link.number))
    return asked


class TableChecks:
    """Checks one lock table after each step."""

    def __init__(self, beliefs: Beliefs) -> None:
        self._beliefs = beliefs
        self.before: View | None = None
        self.granted: dict[int, Owner] = {}
        """The owner of every token granted so far."""
        self.ended: set[int] = set()
        self.highest = 0
        """The highest token granted so far."""

    def after(self, seen: View, now_ns: int, asked: Asked) -> None:
        """Check the table after a step that happened at `now_ns`."""
        _is_whole(seen)
        _grants_who_can_be(seen)
        before = self.before
        self.before = seen
        if before is None:
            before = View({}, {}, {}, 0, True)
        for ticket in seen.tickets.values():
            if ticket.deadline_ns <= now_ns and not asked.began_term:
                raise Broken(f"{ticket} is there after its end, at {now_ns}")
        self._tickets(before, seen, now_ns, asked)
        _waiters(before, seen, now_ns, asked)
        if seen.next_token < before.next_token:
            raise Broken(f"the next token falls from {before.next_token} to {seen.next_token}")

    def _tickets(self, before: View, seen: View, now_ns: int, asked: Asked) -> None:
        for token, ticket in seen.tickets.items():
            if token in before.tickets:
                was = before.tickets[token]
                if (was.owner, was.limit) != (ticket.owner, ticket.limit):
                    raise Broken(f"{ticket} was {was}")
                continue
            if token in self.granted:
                raise Broken(f"token {token} is given twice: {ticket}, {self.granted[token]}")
            if token < before.next_token:
                raise Broken(f"token {token} is given, and the next one was {before.next_token}")
            if ticket.began_ns != now_ns:
                raise Broken(f"{ticket} is given at {now_ns}")
            self.granted[token] = ticket.owner
            _passes_nobody(before, seen, ticket.owner, asked)
        new = seen.tickets.keys() - before.tickets.keys()
        if new:
            if min(new) <= self.highest:
                raise Broken(f"token {min(new)} is given after {self.highest}")
            self.highest = max(new)
        for token, ticket in before.tickets.items():
            if token not in seen.tickets:
                self.ended.add(token)
                owner = ticket.owner[:2]
                is_asked = token in asked.released or owner in asked.cancelled
                if not is_asked and ticket.deadline_ns > now_ns:
                    raise Broken(f"{ticket} is gone at {now_ns}, and nobody asked for it")
                if not is_asked:
                    self._beliefs.expired(token)


def _is_whole(seen: View) -> None:
    for ticket in seen.tickets.values():
        for key in ticket.owner[2]:
            if ticket.token not in seen.holders.get(key, ()):
                raise Broken(f"{ticket} is half held: {key!r} is {seen.holders.get(key)}'s")
    for key, tokens in seen.holders.items():
        for token in tokens:
            if key not in seen.tickets[token].owner[2]:
                raise Broken(f"{key!r} is held by {seen.tickets[token]}")
            if len(tokens) > seen.tickets[token].limit:
                raise Broken(
                    f"{key!r} has {len(tokens)} holders, too many for {seen.tickets[token]}"
                )
    owners = [waiter.owner for waiter in seen.waiters.values()]
    owners += [ticket.owner for ticket in seen.tickets.values()]
    if len(set(owners)) != len(owners):
        raise Broken(f"an owner is there twice: {sorted(owners)}")


def _grants_who_can_be(seen: View) -> None:
    """Check that the table has granted every queued request that it can."""
    if not seen.is_free_to_grant:
        return
    taken = set(seen.pending)
    for waiter in seen.waiters.values():
        if waiter.state != DETACHED:
            is_first = waiter.state == ATTACHED and taken.isdisjoint(waiter.keys)
            if is_first and all(seen.has_room(key, waiter.limit) for key in waiter.keys):
                raise Broken(f"{waiter} could be granted, and waits")
            taken.update(waiter.keys)


def _stayed(before: View, seen: View) -> Iterable[SeenWaiter]:
    """Yield the waiters that stayed queued throughout the step without being detached."""
    for joined, waiter in seen.waiters.items():
        was = before.waiters.get(joined)
        if was is None or DETACHED in (was.state, waiter.state):
            continue
        if was.link == waiter.link and was.arrived_ns == waiter.arrived_ns:
            yield waiter


def _passes_nobody(before: View, seen: View, owner: Owner, asked: Asked) -> None:
    """Check that a new ticket's owner didn't jump the queue for any of its keys."""
    places = [waiter for waiter in before.waiters.values() if waiter.owner == owner]
    if places and places[0].state == HELD_BACK and owner[:2] not in asked.acquired:
        raise Broken(f"{places[0]} is granted before it came back")
    joined = places[0].joined if places else None
    for waiter in _stayed(before, seen):
        is_before = joined is None or waiter.joined < joined
        if is_before and not set(waiter.keys).isdisjoint(owner[2]):
            raise Broken(f"{owner} is granted and passes {waiter}")


def _waiters(before: View, seen: View, now_ns: int, asked: Asked) -> None:
    """Check that no waiter disappeared without a valid reason."""
    granted = {
        ticket.owner for token, ticket in seen.tickets.items() if token not in before.tickets
    }
    for joined, waiter in before.waiters.items():
        now = seen.waiters.get(joined)
        if now is not None:
            if (now.owner, now.limit) != (waiter.owner, waiter.limit):
                raise Broken(f"{waiter} became {now}")
            continue
        owner = waiter.owner[:2]
        ends = [end for end in (waiter.wait_end_ns, waiter.grace_end_ns) if end is not None]
        is_told = owner in asked.cancelled or owner in asked.acquired
        is_gone = waiter.link in asked.ended_links or (waiter.leaves and waiter.state == HELD_BACK)
        is_granted = waiter.owner in granted or waiter.keys == () or _was_granted(seen, before)
        if not (is_told or is_gone or is_granted or any(end <= now_ns for end in ends)):
            raise Broken(f"{waiter} is lost at {now_ns}")


def _was_granted(seen: View, before: View) -> bool:
    """Return whether any ticket was granted and then removed within this one step."""
    return seen.next_token - before.next_token > len(seen.tickets.keys() - before.tickets.keys())
