"""A shortcut for the usual requests: acquiring and releasing a key that nobody else wants.

This file is about speed alone, and you can skip it when you learn the rules. `LockTable._acquire`
and `_release` give the same replies, state and metrics, and the tests run both ways. It is the
counterpart of `fast_path.rs` in the compiled table.

A function call costs about as much as a whole request does here. The loop therefore repeats the
few steps of `_hold` and `_end` that apply, with local variables, and adds up its counts at the end.
"""

from collections.abc import Callable, Iterable
from struct import Struct
from typing import Any

from ticketing_server.protocol import constants_gen as c
from ticketing_server.protocol.wire import ACQUIRE, GRANTED, NOT_WAITED, RELEASE, RELEASED
from ticketing_server.table.batches import Run
from ticketing_server.table.deadlines import BUCKET_BITS, BUCKET_ITEMS, MS
from ticketing_server.table.link import TableLink
from ticketing_server.table.python.access import permitted
from ticketing_server.table.python.holders import Lease, Ticket
from ticketing_server.table.python.tickets import TicketTable

_unpack_lease_ms = Struct(">4xI").unpack

type Execute = Callable[[TableLink, int, bytes, bytes, Any, int], bool]
"""The type of `LockTable._execute`."""


def execute_runs(table: TicketTable, runs: Iterable[Run], now: int, otherwise: Execute) -> None:
    """Answer uncontended acquires and releases, and pass each other command to `otherwise`.

    No lease may be overdue, and grants must not be paused.
    """
    held = table.held
    queues = table.queues
    tokens = table._tokens
    limits = table._limits
    # Consecutive acquire requests with the same wait and lease times share one `Lease`.
    lease: Lease | None = None
    lease_operand = b""
    # Consecutive releases of tickets with the same `Lease` have the same hold time.
    # `timed` is the number of releases whose hold times have been recorded.
    ended: Any = None
    granted = released = timed = requests = 0
    # The table has room for this many grants. Beyond that, `_acquire` checks exactly.
    grants_max = limits.held_keys - len(held) - table.shared_tickets
    for link, commands in runs:
        if link.broken or link.prefix:
            commands = permitted(link, commands)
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
                            bucket = table._leases.by_interval.get(ends_ns >> BUCKET_BITS)
                            if not bucket or len(bucket) >= BUCKET_ITEMS:
                                bucket = table._leases.bucket(ends_ns)
                            lease = Lease(bucket, ends_ns, now)
                    if lease is not None:
                        if not tokens:
                            table._mint()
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
                if type(ticket) is Ticket and ticket.token == operand and ticket.client == client:
                    if ticket.lease is not ended:
                        if released:
                            table.hold.add(now - ended.began_ns, released - timed)
                        ended = ticket.lease
                        timed = released
                    del held[key], ended.bucket[operand]
                    out += RELEASED, request_id
                    released += 1
                    continue
            is_valid = otherwise(link, op, request_id, operand, key, now)
            grants_max = granted + limits.held_keys - len(held) - table.shared_tickets
            if not is_valid:
                break
        if gained := granted - released - gained_before:
            table._count_tickets(client, gained)
    table.requests = requests
    if granted:
        table.grants += granted
        table._results["acquire", "granted"] += granted
    if released:
        table.hold.add(now - ended.began_ns, released - timed)
        table._ended["released"] += released
        table._results["release", "released"] += released
