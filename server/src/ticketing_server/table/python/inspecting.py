"""Says who holds a key, for inspect requests and for the administration."""

from itertools import islice
from struct import Struct

from ticketing_server.protocol import constants_gen as c
from ticketing_server.protocol import wire
from ticketing_server.table.deadlines import MS
from ticketing_server.table.python.expiry import TimedTable
from ticketing_server.table.python.holders import Ticket

WORK_PER_INSPECT = 16
_COUNTS = Struct(">III")
_HOLDER = Struct(">8sHIB")
_U32_MAX = 0xFFFFFFFF


def label_of(table: TimedTable, ticket: Ticket) -> bytes:
    """Return the label of the current connection of a ticket's client, if there is one."""
    link = table.links.get(ticket.client)
    return b"" if link is None else link.label


def inspect(table: TimedTable, request_id: bytes, key: bytes, now: int) -> bytes:
    """Return the reply to an inspect request."""
    queue = table.queues.get(key)
    until = table.grants_held_until
    count, tickets = table.holders_of(key)
    # The pause is rounded up, and lasts until its timer has run, so that 0 means "not paused".
    paused_ms = 0
    if until is not None:
        rounded_up_ms = -((now - until) // MS)
        paused_ms = min(max(rounded_up_ms, 1), _U32_MAX)
    fields = [_COUNTS.pack(count, queue.attached if queue else 0, paused_ms)]
    for ticket in islice(tickets, c.INSPECT_HOLDERS_MAX):
        label = label_of(table, ticket)
        remaining_ms = min(max(table.lease_end(ticket) - now, 0) // MS, _U32_MAX)
        fields += _HOLDER.pack(ticket.token, ticket.limit, remaining_ms, len(label)), label
    return wire.holders(request_id, b"".join(fields))
