"""The format of a batch of requests, as it is stored in a log entry.

Requests are grouped into **runs** of consecutive commands from one connection. Each run has a
connection number, a kind and a body.
"""

from collections.abc import Callable, Iterable, Sequence
from functools import partial
from struct import Struct, error
from typing import NamedTuple

from ticketing_server.protocol import constants_gen as c
from ticketing_server.protocol import wire
from ticketing_server.protocol.commands import (
    CONNECT_COMMAND,
    DISCONNECT_COMMAND,
    FORCE_RELEASE,
    decode_commands,
    encode_commands,
)
from ticketing_server.protocol.limits import SHARING_VERSION, TABLE_VERSION
from ticketing_server.protocol.wire import Command
from ticketing_server.table.link import TableLink

FRAMES = 0
"""The `TurnRun` kind for version 4 and 5 requests.

The body contains the frames exactly as they were received, including any pings.
"""
CONNECT = 1
"""The `TurnRun` kind for a new connection.

The body contains the client id and a flag. If the flag is set, the client's waiters are removed
from their queues when the client disconnects. From `SHARING_VERSION` on, the label and the prefix
may follow, each after a byte with its length.
"""
DETACH = 2
"""The `TurnRun` kind for a closed connection. The body is empty."""
COMMANDS = 3
"""The `TurnRun` kind for version 3 requests, encoded by `encode_commands`."""
FORCED = 4
"""The `TurnRun` kind for a forced release. The body contains the token and the key."""

OPERATOR = bytes(8)
"""The client id used for forced releases."""
_RUN = Struct(">QBI")
_CONNECT = Struct(">8s?")
RUN_BYTES = _RUN.size
"""The size of an encoded `TurnRun` header, in bytes."""

type Run = tuple[TableLink, Sequence[Command]]
"""A run in parsed form only."""


class TurnRun(NamedTuple):
    """A run: a sequence of consecutive commands from one connection.

    Holds both the encoded form, for the log, and the parsed commands.
    """

    link: TableLink
    kind: int
    body: bytes
    commands: list[Command]
    """The parsed commands.

    This list may be empty when the compiled lock table is in use, because that table parses `body`
    directly.
    """
    requests: int = 1
    """The number of commands in `body`."""


new_run: Callable[[tuple[TableLink, int, bytes, list[Command], int]], TurnRun] = partial(
    tuple.__new__, TurnRun
)
"""Creates a `TurnRun` faster than the constructor does."""


def encode(runs: Iterable[TurnRun]) -> bytes:
    """Encode runs of commands as the payload of a BATCH entry."""
    pack = _RUN.pack
    return b"".join([pack(link.number, kind, len(body)) + body for link, kind, body, _, _ in runs])


def connect(link: TableLink, table_version: int = TABLE_VERSION) -> TurnRun:
    """Return a `TurnRun` that records a new connection in a term of this table version.

    Raise ValueError if the link has a prefix that such a table would ignore.
    """
    body = _CONNECT.pack(link.client, link.leaves)
    if table_version < SHARING_VERSION:
        if link.prefix:
            raise ValueError(f"a prefix needs table version {SHARING_VERSION}")
    elif link.label or link.prefix:
        body += label_and_prefix(link)
    return TurnRun(link, CONNECT, body, [CONNECT_COMMAND])


def label_and_prefix(link: TableLink) -> bytes:
    """Encode a link's label and prefix, for a run or an image."""
    return b"%c%b%c%b" % (len(link.label), link.label, len(link.prefix), link.prefix)


def _read_connect(body: bytes, term: int, number: int, table_version: int) -> TableLink:
    client, leaves = _CONNECT.unpack_from(body)
    link = TableLink(term, number, client, leaves=leaves)
    if more := body[_CONNECT.size :]:
        link.label = more[1 : 1 + more[0]]
        link.prefix = more[2 + more[0] :]
        fits = len(link.label) <= c.LABEL_BYTES_MAX and len(link.prefix) <= c.KEY_BYTES_MAX
        if table_version < SHARING_VERSION or not fits or more != label_and_prefix(link):
            raise ValueError(f"the label and prefix of connection {number} can't be read")
    return link


def detach(link: TableLink) -> TurnRun:
    """Return a `TurnRun` that records a disconnection."""
    return TurnRun(link, DETACH, b"", [DISCONNECT_COMMAND])


def force_release(token: bytes, key: bytes) -> TurnRun:
    """Return a `TurnRun` that releases a ticket on behalf of an operator."""
    link = TableLink(0, 0, OPERATOR)
    return TurnRun(link, FORCED, token + key, [(FORCE_RELEASE, b"", token, key)])


def frames(link: TableLink, received: bytes, commands: list[Command]) -> TurnRun:
    """Wrap complete version 4 or 5 frames in a `TurnRun`."""
    return TurnRun(link, FRAMES, received, commands, len(commands))


def commands_of_version_3(link: TableLink, commands: list[Command]) -> TurnRun:
    """Wrap version 3 requests in a `TurnRun`."""
    return TurnRun(link, COMMANDS, encode_commands(commands), commands, len(commands))


def cut(run: TurnRun, requests: int) -> tuple[TurnRun, TurnRun]:
    """Split `run` into two parts.

    `requests` is the number of requests in the first part, and must be less than the total.
    """
    link, kind, body, commands, total = run
    left = requests
    at = 0
    while left:
        left -= body[at] != c.OP_PING
        at += wire.HEADER_BYTES + (body[at + 1] << 8 | body[at + 2])
    return (
        TurnRun(link, kind, body[:at], commands[:requests], requests),
        TurnRun(link, kind, body[at:], commands[requests:], total - requests),
    )


def decode(
    payload: bytes, term: int, known: dict[int, TableLink], table_version: int = TABLE_VERSION
) -> list[Run]:
    """Decode a BATCH payload, raising `ValueError` if it is invalid.

    `known` maps connection numbers to the connections that were open after the previous entry.
    Commands from any other connection are ignored, unless that connection was opened earlier in the
    same BATCH.
    """
    runs: list[Run] = []
    begun: dict[int, TableLink] = {}
    ended: set[int] = set()
    at = 0
    try:
        while at < len(payload):
            number, kind, length = _RUN.unpack_from(payload, at)
            at += _RUN.size
            body = payload[at : at + length]
            if len(body) != length:
                raise ValueError(f"a run of {length} bytes extends past the end of the entry")
            at += length
            if number in ended:
                raise ValueError(f"connection {number} continues after it has ended")
            if kind == CONNECT:
                if number in begun or number in known:
                    raise ValueError(f"connection {number} begins twice")
                begun[number] = _read_connect(body, term, number, table_version)
            elif kind == DETACH:
                ended.add(number)
            link = begun.get(number) or known.get(number)
            if kind == FORCED:
                link = TableLink(term, number, OPERATOR)
            if link is not None:
                runs.append((link, commands_in(kind, body, table_version)))
    except (error, IndexError) as problem:
        raise ValueError(f"a run can't be read: {problem}") from None
    return runs


def commands_in(kind: int, body: bytes, table_version: int = TABLE_VERSION) -> list[Command]:
    """Decode the commands in the body of a `TurnRun`."""
    if kind == FRAMES:
        uniform = wire.split_uniform(body)
        if uniform is not None:
            return uniform
        protocol = c.PROTOCOL_VERSION_MIN
        if table_version >= SHARING_VERSION:
            protocol = wire.SHARING_PROTOCOL
        commands, used, bad = wire.split(body, [], protocol)
        if bad is not None or used != len(body):
            raise ValueError(f"the frames of a run are unreadable from byte {used}")
        return commands
    if kind == COMMANDS:
        return decode_commands(body)
    if kind == CONNECT:
        return [CONNECT_COMMAND]
    if kind == DETACH:
        return [DISCONNECT_COMMAND]
    if kind == FORCED:
        return [(FORCE_RELEASE, b"", body[:8], body[8:])]
    raise ValueError(f"unknown kind of run: {kind}")
