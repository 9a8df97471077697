"""Chooses the requests that the table's limits would admit, but for which the memory has no room.

A leader refuses them before it logs them, so its peers' tables never depend on its memory.
"""

from ticketing_server.dispatcher.load import Load
from ticketing_server.protocol import wire
from ticketing_server.protocol.constants_gen import WAIT_MS_TRY
from ticketing_server.protocol.wire import Command
from ticketing_server.table.interface import Table
from ticketing_server.table.link import Link
from ticketing_server.table.python.access import is_outside, keys_named

OP_NAMES = {
    wire.ACQUIRE: "acquire",
    wire.ACQUIRE_SET: "acquire_set",
    wire.ACQUIRE_LIMITED: "acquire_limited",
}


def adds_too_much(
    table: Table, link: Link, command: Command, load: Load, has_too_many_keys: bool
) -> bool:
    """Return whether to refuse a request. A resent request adds nothing, so it always passes."""
    op, request_id, operand, tail = command
    if not (op == wire.ACQUIRE_SET or (load is Load.HEAVY and op in OP_NAMES)):
        return False
    keys = keys_named(op, tail)
    # The reply must not reveal whether another team's key is in use.
    if is_outside(keys, link.prefix):
        return False
    are_new = [table.key(key) is None for key in keys]
    if op == wire.ACQUIRE:
        return any(are_new)
    would_wait = int.from_bytes(operand[:4]) != WAIT_MS_TRY and not all(are_new)
    if load is Load.HEAVY or (load is Load.CROWDED and would_wait):
        return not table.knows_request(link.client, request_id, keys[0])
    return has_too_many_keys and any(are_new)
