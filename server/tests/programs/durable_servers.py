"""Starts either server on a data directory, and looks at it as a client or an operator would."""

from __future__ import annotations

import re
from contextlib import closing
from pathlib import Path

from ticketing_server.protocol import constants_gen as c
from ticketing_server.testing import ServerProcess

from tests.patience import WAIT_S
from tests.programs.flood import Flooder, acquire, frame, long_keys

FILLER = [acquire(1 + number, *long_keys(0, 16), wait_ms=0) for number in range(100)]
"""Requests that add 200 KB to the log, but at most one ticket to the table."""
LARGE_TABLE_SETS = 3_200
"""With this many sets of 16 keys, a snapshot is made by replaying the log."""


def durable(command: list[str], path: Path, **settings: str) -> ServerProcess:
    """Return a server that isn't started yet."""
    server = ServerProcess(data_dir=str(path), **settings)
    server.program = command
    return server


def make_table_large(server: ServerProcess) -> None:
    sets = ([b"%d/%d" % (one, key) for key in range(16)] for one in range(LARGE_TABLE_SETS))
    with closing(Flooder(server)) as client:
        ops = client.send(acquire(1 + at, *keys, wait_ms=0) for at, keys in enumerate(sets))
    assert ops == bytes([c.REPLY_GRANTED]) * LARGE_TABLE_SETS


def outrun_the_trailing_log(leader: ServerProcess) -> None:
    """Write more entries than a node keeps for its followers after a snapshot."""
    with closing(Flooder(leader)) as client:
        for _ in range(90):
            client.send(FILLER)


def answer(server: ServerProcess, key: bytes) -> int:
    """Try to acquire a key as a new client, and return the kind of the reply."""
    with closing(Flooder(server)) as client:
        return client.send([acquire(1, key, wait_ms=0)])[0]


def inspect(request_id: int, key: bytes) -> bytes:
    return frame(c.OP_INSPECT, request_id, key)


def holder_tokens(body: bytes) -> list[int]:
    """Return the tokens in the body of a `holders` reply."""
    tokens, rest = [], body[20:]
    while rest:
        tokens.append(int.from_bytes(rest[:8]))
        rest = rest[15 + rest[14] :]
    return tokens


def gauge(server: ServerProcess, name: str) -> float:
    """Return the sum of the samples whose name and labels begin with `name`."""
    pattern = rf"^ticketing_{re.escape(name)}(?:{{.*}})? (\S+)$"
    values = re.findall(pattern, server.get("/metrics", WAIT_S), re.MULTILINE)
    assert values, f"there is no metric {name}"
    return sum(map(float, values))


def contents(path: Path) -> dict[Path, bytes | None]:
    """Return everything below a folder."""
    return {found: found.read_bytes() if found.is_file() else None for found in path.rglob("*")}
