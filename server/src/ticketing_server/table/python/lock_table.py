"""Executes commands: `_execute` has one method for each, and `fast_path` is their shortcut.

The lock table has no clock, does no I/O and uses no random numbers. Its state depends only on the
commands and times that it is given, so replicas with the same input have the same state. Limits and
grace periods are part of this input (`configure`, `begin_term`).

`apply` takes a sequence of runs. A run is a `TableLink` and the commands that were read from its
connection. All runs in a call share one timestamp. Deadlines that have passed by then are handled
before the runs. Replies are appended to the link's `out` list. If a command from one link causes a
reply to another link, the other link is added to `dirty`.

A **link** represents a connection in the table. It contains the connection's term, number and
client id, and specifies whether the waiters are detached or removed when the connection ends.

Some commands are internal and never appear in frames:

- `CONNECT`: the link becomes its client's current connection. If one of the client's tickets
  ends, the notification is sent to this link.
- `DISCONNECT`: the link has ended. Its waiters are detached, or removed if `link.leaves` is true.
  Its tickets remain. Links from earlier terms have already ended, so the command has no effect on
  them.
- `RELEASE_KEYS`: a release request from a version 3 client. The operand is the token, and the tail
  is a tuple of *all* the ticket's keys. If the ticket holds some of the given keys, but they aren't
  exactly the ticket's keys, the reply is `wire.OTHER_KEYS` and nothing changes.
- `FORCE_RELEASE`: a release by an operator. The operand is the token, and the tail is one of the
  ticket's keys.
- `FORBIDDEN`: takes the place of a request that names a key outside the link's prefix. The tail is
  the request's op and tail.

Version 3 sessions use the table as follows: each connection has a `TableLink` with `leaves=True`
and a random client id. Acquire requests become `ACQUIRE` or `ACQUIRE_SET` commands, and release
requests become `RELEASE_KEYS`. The session translates the version 4 replies in `link.out` and
omits `dropped` frames.

When a **term** begins, the table removes all connections (`begin_term`). Waiters that were attached
are now **held back**: they can't be overtaken, but they can't be granted either. A waiter is
reattached when its client resends the acquire request. At the end of the failover grace period, the
waiters that are still held back are detached. No lease ends before then. Version 3 clients can't
reattach to their waiters, so these waiters are removed. All of this is done in small steps (see
`expiry`), so the number of waiters doesn't affect how quickly a term begins.
"""

from collections.abc import Iterable, Iterator, Sequence
from struct import Struct
from typing import Any

from ticketing_server.protocol import constants_gen as c
from ticketing_server.protocol.commands import (
    CONNECT,
    DISCONNECT,
    FORBIDDEN,
    RELEASE_KEYS,
)
from ticketing_server.protocol.wire import (
    ACQUIRE,
    ACQUIRE_LIMITED,
    ACQUIRE_SET,
    BOUNDS,
    CANCEL,
    CANCELLED,
    EXTEND,
    EXTENDED,
    GRANTED,
    INSPECT,
    LEASE_BYTES,
    LIMIT_BYTES,
    NOT_HELD,
    NOT_WAITED,
    OTHER_KEYS,
    RELEASE,
    RELEASED,
    TIMED_OUT,
)
from ticketing_server.table.batches import Run
from ticketing_server.table.deadlines import MS
from ticketing_server.table.interface import Replies
from ticketing_server.table.link import TableLink
from ticketing_server.table.python import fast_path
from ticketing_server.table.python.access import is_outside, keys_named, permitted
from ticketing_server.table.python.expiry import TimedTable
from ticketing_server.table.python.holders import Ticket
from ticketing_server.table.python.inspecting import WORK_PER_INSPECT, inspect

_U32 = Struct(">I")
_WAIT_AND_LEASE = Struct(">II")


def _op_name(op: int, tail: Any) -> str:
    """Return the name under which a request is counted."""
    if op == RELEASE_KEYS:
        return "release" if len(tail) == 1 else "release_set"
    return "acquire" if op == ACQUIRE_SET and len(tail) == 1 else BOUNDS[op][0]


class LockTable(TimedTable):
    """The complete lock table.

    `first_token` must be greater than any previously issued token.
    """

    def answer(self, now_ns: int, runs: Sequence[Run]) -> Replies:
        """Call `apply`, and take the replies from the links."""
        dirty = self.dirty
        for link, _ in runs:
            if not link.dirty:
                link.dirty = True
                dirty.append(link)
        self.apply(now_ns, runs)
        replies = []
        for link in dirty:
            link.dirty = False
            if out := link.out:
                replies.append((link.number, b"".join(out)))
                out.clear()
        dirty.clear()
        return replies

    def apply(self, now_ns: int, runs: Iterable[Run]) -> None:
        """Process expired deadlines, then execute the commands in `runs` in order."""
        self._work = self._further_grants = self.requests = 0
        if now_ns >= self.wake_at():
            self.advance(now_ns)
        if self._has_overdue_leases or self._pause_end is not None:
            # Any key may still have an expired ticket, or grants are paused.
            self._execute_runs(runs, now_ns)
        else:
            # Uncontended acquires and releases end in the fast path, and never reach `_execute`.
            fast_path.execute_runs(self, runs, now_ns, self._execute)

    def _execute_runs(self, runs: Iterable[Run], now: int) -> None:
        for link, sent in runs:
            commands = permitted(link, sent)
            self.requests += len(commands)
            for op, request_id, operand, tail in commands:
                if not self._execute(link, op, request_id, operand, tail, now):
                    break

    def _execute(
        self, link: TableLink, op: int, request_id: bytes, operand: bytes, tail: Any, now: int
    ) -> bool:
        """Execute one command.

        Return False if the rest of the connection's batch must be ignored.
        """
        if self._has_overdue_leases and op not in (CONNECT, DISCONNECT, FORBIDDEN):
            self._end_overdue_for(link, op, request_id, operand, keys_named(op, tail), now)
        if op == ACQUIRE:
            return self._acquire(link, request_id, operand, (tail,), 1, now)
        if op == ACQUIRE_SET:
            return self._acquire(link, request_id, operand, tail, 1, now)
        if op == RELEASE:
            self._release(link, request_id, operand, tail, now)
        elif op == EXTEND:
            return self._extend(link, request_id, operand, tail, now)
        elif op == CANCEL:
            self._cancel(link, request_id, operand, tail, now)
        elif op == ACQUIRE_LIMITED:
            limit = tail[0] << 8 | tail[1]
            return self._acquire(link, request_id, operand, (tail[LIMIT_BYTES:],), limit, now)
        elif op == RELEASE_KEYS:
            self._release_keys(link, request_id, operand, tail, now)
        elif op == CONNECT:
            self.links[link.client] = link
            self.connections[link.number] = link
        elif op == DISCONNECT:
            self._disconnect(link, now)
        elif op == INSPECT:
            self._work += WORK_PER_INSPECT
            link.out.append(inspect(self, request_id, tail, now))
            self._results["inspect", "holders"] += 1
        elif op == FORBIDDEN:
            self._forbid(link, _op_name(*tail), request_id, keys_named(*tail))
        else:
            self._force_release(operand, tail, now)
        return True

    def _end_overdue_for(
        self,
        link: TableLink,
        op: int,
        request_id: bytes,
        operand: bytes,
        keys: tuple[bytes, ...],
        now: int,
    ) -> None:
        """Call `_end_overdue`, after removing a command's own shared ticket if it has expired."""
        own: Ticket | None = None
        if op in (ACQUIRE, ACQUIRE_SET, ACQUIRE_LIMITED):
            own = self._ticket_of_request(keys[0], link.client, request_id)
        elif op == CANCEL:
            own = self._ticket_of_request(keys[0], link.client, operand)
        elif op != INSPECT:
            own = self._ticket_with_token(keys[0], operand)
        if own is not None and own.limit > 1 and self.lease_end(own) <= now:
            self._lease_over(own, now)
        self._end_overdue(keys, now)

    def _acquire(
        self,
        link: TableLink,
        request_id: bytes,
        operand: bytes,
        keys: tuple[bytes, ...],
        limit: int,
        now: int,
    ) -> bool:
        """Grant, queue or refuse a request. `fast_path` repeats the grant of a single free key."""
        op = "acquire_limited" if limit > 1 else "acquire" if len(keys) == 1 else "acquire_set"
        wait_ms, lease_ms = _WAIT_AND_LEASE.unpack(operand)
        if not c.LEASE_MS_MIN <= lease_ms <= c.LEASE_MS_MAX:
            return self._refuse_lease(link, op, request_id, lease_ms)
        held = self._ticket_of_request(keys[0], link.client, request_id)
        if held is not None and held.keys == keys:
            self._restart_lease(held, lease_ms, now)
            link.out += GRANTED, request_id, held.token, NOT_WAITED
            self._results[op, "granted"] += 1
            return True
        for waiter in self.waiting.get(link.client + request_id, ()):
            if waiter.keys == keys:
                self._attach(waiter, link, wait_ms, lease_ms, now)
                return True
        if lease_ms > self._limits.max_lease_ms:
            # Check the lease limit last, so that it isn't applied to resent requests. The limit may
            # have been lowered since they were first accepted.
            return self._refuse_lease(link, op, request_id, lease_ms)
        is_free = self._are_free(keys, limit)
        # A shared request is refused even if it would wait, because its grant adds a held key.
        if (is_free or limit > 1) and self.held_keys + len(keys) > self._limits.held_keys:
            self._overloaded(link, op, request_id, "held_keys", self._limits.held_keys)
        elif is_free:
            token = self._hold(link.client, request_id, keys, limit, lease_ms, now)
            link.out += GRANTED, request_id, token, NOT_WAITED
            self._results[op, "granted"] += 1
        elif wait_ms == c.WAIT_MS_TRY:
            link.out += TIMED_OUT, request_id
            self._results[op, "timed_out"] += 1
            self._turned_away(keys, limit, now, is_try=True)
        else:
            self._join(link, op, request_id, keys, wait_ms, lease_ms, limit, now)
        return True

    def _release(
        self, link: TableLink, request_id: bytes, token: bytes, key: bytes, now: int
    ) -> None:
        ticket = self._ticket_with_token(key, token)
        if ticket is None:
            link.out += NOT_HELD, request_id
            self._results["release", "not_held"] += 1
            return
        if link.prefix and is_outside(ticket.keys, link.prefix):
            self._forbid(link, "release", request_id, (key,))
            return
        link.out += RELEASED, request_id
        self._results["release", "released"] += 1
        if key not in self.queues and self._suits_fast_path(ticket, link):
            # The release of an uncontended key is exempt from the work budget, which `_end` charges
            # for each key. The budget is part of the rules, so both tables must agree on this.
            self._work -= 1
        self._end_by(link, ticket, now)

    def _suits_fast_path(self, ticket: Ticket, link: TableLink) -> bool:
        """Whether a client has this ticket for a single exclusive key, and no lease is overdue."""
        return (
            type(ticket) is Ticket and ticket.client == link.client and not self._has_overdue_leases
        )

    def _release_keys(
        self, link: TableLink, request_id: bytes, token: bytes, keys: tuple[bytes, ...], now: int
    ) -> None:
        op = "release" if len(keys) == 1 else "release_set"
        ticket = self._ticket_with_token(keys[0], token)
        if ticket is not None and ticket.keys == keys:
            link.out += RELEASED, request_id
            self._results[op, "released"] += 1
            self._end_by(link, ticket, now)
        elif any(self._ticket_with_token(key, token) for key in keys):
            link.out += OTHER_KEYS, request_id
            self._results[op, "error"] += 1
        else:
            link.out += NOT_HELD, request_id
            self._results[op, "not_held"] += 1

    def _extend(
        self, link: TableLink, request_id: bytes, token: bytes, tail: bytes, now: int
    ) -> bool:
        (lease_ms,) = _U32.unpack_from(tail)
        if not c.LEASE_MS_MIN <= lease_ms <= self._limits.max_lease_ms:
            return self._refuse_lease(link, "extend", request_id, lease_ms)
        key = tail[LEASE_BYTES:]
        ticket = self._ticket_with_token(key, token)
        if ticket is None:
            link.out += NOT_HELD, request_id
            self._results["extend", "not_held"] += 1
            if self._pause_end is None and int.from_bytes(token, "big") < self.oldest_token:
                self._report_old_token(link, token, key)
            return True
        if link.prefix and is_outside(ticket.keys, link.prefix):
            self._forbid(link, "extend", request_id, (key,))
            return True
        ends_ns = max(self.lease_end(ticket), now + lease_ms * MS)
        self._replace(ticket, ends_ns, ticket.lease.began_ns, link.client)
        link.out += EXTENDED, request_id, _U32.pack((ends_ns - now) // MS)
        self._results["extend", "extended"] += 1
        if self._suspects:
            self._extended(ticket, ends_ns, link.client, now)
        return True

    def _cancel(
        self, link: TableLink, request_id: bytes, acquire_id: bytes, key: bytes, now: int
    ) -> None:
        if link.prefix and is_outside(self._keys_to_cancel(link, acquire_id, key), link.prefix):
            self._forbid(link, "cancel", request_id, (key,))
            return
        link.out += CANCELLED, request_id
        self._results["cancel", "cancelled"] += 1
        freed: set[bytes] = set()
        for waiter in list(self.waiting.get(link.client + acquire_id, ())):
            if key in waiter.keys:
                self.wait["cancelled"].add(now - waiter.arrived_ns)
                self._give_up(waiter, "cancelled", now)
                freed.update(waiter.keys)
        ticket = self._ticket_of_request(key, link.client, acquire_id)
        if ticket is not None:
            self._end_by(link, ticket, now, tuple(freed))
        else:
            # Remove all cancelled waiters before granting the freed keys, so that no key goes to a
            # cancelled waiter.
            self._hand_on(freed, now)

    def _keys_to_cancel(self, link: TableLink, acquire_id: bytes, key: bytes) -> Iterator[bytes]:
        """Yield the keys of the waiters and the ticket that a cancel request would remove."""
        for waiter in self.waiting.get(link.client + acquire_id, ()):
            if key in waiter.keys:
                yield from waiter.keys
        held = self._ticket_of_request(key, link.client, acquire_id)
        if held is not None:
            yield from held.keys

    def _disconnect(self, link: TableLink, now: int) -> None:
        """Remove a connection, and detach or remove its waiters."""
        if link.term != self.term:
            return
        if self.connections.get(link.number) is link:
            del self.connections[link.number]
        if self.links.get(link.client) is link:
            del self.links[link.client]
        self._end_link(link, now)

    def _force_release(self, token: bytes, key: bytes, now: int) -> None:
        ticket = self._ticket_with_token(key, token)
        if ticket is not None:
            self._report_ticket("force_released", ticket, now)
            self._end(ticket, "operator", now)
            self._send_dropped(ticket, c.DROP_OPERATOR)
            self._hand_on(ticket.keys, now)
