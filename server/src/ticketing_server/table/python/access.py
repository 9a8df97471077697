"""Finds the keys that a command names, and checks them against a connection's prefix."""

from collections.abc import Iterable, Sequence
from typing import Any

from ticketing_server.protocol import constants_gen as c
from ticketing_server.protocol.commands import FORBIDDEN, INTERNAL
from ticketing_server.protocol.wire import (
    ACQUIRE_LIMITED,
    EXTEND,
    LEASE_BYTES,
    LIMIT_BYTES,
    Command,
    error,
)
from ticketing_server.table.link import TableLink

_KEY_AT = {EXTEND: LEASE_BYTES, ACQUIRE_LIMITED: LIMIT_BYTES}
_ESCAPES = {byte: f"%{byte:02X}" for byte in range(256) if not 0x20 <= byte <= 0x7E}


def keys_named(op: int, tail: Any) -> tuple[bytes, ...]:
    """Return the keys in a command's tail."""
    return tail if isinstance(tail, tuple) else (tail[_KEY_AT.get(op, 0) :],)


def is_outside(keys: Iterable[bytes], prefix: bytes) -> bool:
    """Whether any of the keys doesn't begin with the prefix."""
    return not all(key.startswith(prefix) for key in keys)


def permitted(link: TableLink, commands: Sequence[Command]) -> Sequence[Command]:
    """Drop the requests of a broken connection, and mark those outside its prefix."""
    if link.broken:
        commands = [command for command in commands if command[0] in INTERNAL]
    return restrict(commands, link.prefix) if link.prefix else commands


def restrict(commands: Iterable[Command], prefix: bytes) -> list[Command]:
    """Replace each request that names a key outside the prefix with a `FORBIDDEN` command."""
    allowed = []
    for command in commands:
        op, request_id, operand, tail = command
        if isinstance(tail, tuple):
            is_allowed = not is_outside(tail, prefix)
        else:
            is_allowed = tail.startswith(prefix, _KEY_AT.get(op, 0)) or op in INTERNAL
        allowed.append(command if is_allowed else (FORBIDDEN, request_id, operand, (op, tail)))
    return allowed


def forbidden(request_id: bytes, prefix: bytes) -> bytes:
    """Return the reply to a request that concerns a key outside the prefix."""
    shown = prefix.decode("latin-1").translate(_ESCAPES)
    # This text is part of the replicas' checksum, so it must not change.
    text = f"this secret may use only keys that begin with {shown}"
    return error(c.ERROR_FORBIDDEN, text, request_id)
