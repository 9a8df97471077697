"""A shortcut for the usual requests: acquiring and releasing a key that nobody else wants.

This file is about speed alone, and you can skip it when you learn the rules. `LockTable` gives the
same replies, state and metrics without it, and the tests run both ways. It is the counterpart of
`fast_path.rs` in the compiled table.

A function call costs about as much as a whole request does here. The loop therefore repeats the
few steps of `_hold` and `_end` that apply, with local variables, and adds up its counts at the end.
"""

from collections.abc import Iterable
from struct import Struct
from typing import Any

from ticketing_server.protocol import constants_gen as c
from ticketing_server.protocol.wire import ACQUIRE, GRANTED, NOT_WAITED, RELEASE, RELEASED
from ticketing_server.table.batches import Run
from ticketing_server.table.deadlines import BUCKET_BITS, BUCKET_ITEMS, MS
from ticketing_server.table.python.holders import Lease, Ticket
from ticketing_server.table.python.lock_table import LockTable

_unpack_lease_ms = Struct(">4xI").unpack


class FastTable(LockTable):
    """A lock table that executes uncontended acquire and release requests inline."""

    def _execute_runs(self, runs: Iterable[Run], now: int) -> None:
        if self._has_overdue_leases or self._pause_end is not None:
            # Any key may still have an expired ticket, or grants are paused.
            super()._execute_runs(runs, now)
            return
        held = self.held
        queues = self.queues
        tokens = self._tokens
        limits = self._limits
        # Consecutive acquire requests with the same wait and lease times share one `Lease`.
        lease: Lease | None = None
        lease_operand = b""
        # Consecutive releases of tickets with the same `Lease` have the same hold time.
        # `timed` is the number of releases whose hold times have been recorded.
        ended: Any = None
        granted = released = timed = requests = 0
        # The table has room for this many grants. Beyond that, `_acquire` checks exactly.
        grants_max = limits.held_keys - len(held) - self.shared_tickets
        for link, commands in runs:
            if link.broken or link.prefix:
                commands = self._permitted(link, commands)
            client = link.client
            out = link.out
            requests += len(commands)
            gained_before = granted - released
            for op, request_id, operand, key in commands:
                if op == ACQUIRE:
                    if granted < grants_max and key not in held and not (queues and key in queues):
                        if operand != lease_operand:
                            lease_operand = operand
                            lease = None
                            (lease_ms,) = _unpack_lease_ms(operand)
                            if 0 < lease_ms <= limits.max_lease_ms and lease_ms <= c.LEASE_MS_MAX:
                                ends_ns = now + lease_ms * MS
                                bucket = self._leases.by_interval.get(ends_ns >> BUCKET_BITS)
                                if not bucket or len(bucket) >= BUCKET_ITEMS:
                                    bucket = self._leases.bucket(ends_ns)
                                lease = Lease(bucket, ends_ns, now)
                        if lease is not None:
                            if not tokens:
                                self._mint()
                                # The bucket may be full by now, so look it up again next time.
                                lease_operand = b""
                            ticket: Any = Ticket()
                            ticket.token = token = tokens.pop()
                            ticket.owner = ticket.client = client
                            ticket.request_id = request_id
                            ticket.key = key
                            ticket.lease = lease
                            held[key] = lease.bucket[token] = ticket
                            out += GRANTED, request_id, token, NOT_WAITED
                            granted += 1
                            continue
                elif op == RELEASE and not (queues and key in queues):
                    ticket = held.get(key)
                    if (
                        type(ticket) is Ticket
                        and ticket.token == operand
                        and ticket.client == client
                    ):
                        if ticket.lease is not ended:
                            if released:
                                self.hold.add(now - ended.began_ns, released - timed)
                            ended = ticket.lease
                            timed = released
                        del held[key], ended.bucket[operand]
                        out += RELEASED, request_id
                        released += 1
                        continue
                is_valid = self._execute(link, op, request_id, operand, key, now)
                grants_max = granted + limits.held_keys - len(held) - self.shared_tickets
                if not is_valid:
                    break
            if gained := granted - released - gained_before:
                self._count_tickets(client, gained)
        self.requests = requests
        if granted:
            self.grants += granted
            self._results["acquire", "granted"] += granted
        if released:
            self.hold.add(now - ended.began_ns, released - timed)
            self._ended["released"] += released
            self._results["release", "released"] += released
