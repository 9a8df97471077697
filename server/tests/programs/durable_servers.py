"""Starts either server on a data directory, and looks at it as a client or an operator would."""

import struct
from contextlib import closing
from pathlib import Path

from ticketing_server.cluster import snapshot_file
from ticketing_server.cluster.replica import Replica
from ticketing_server.driver.disk.real_directory import RealDirectory
from ticketing_server.protocol import constants_gen as c
from ticketing_server.raft.configuration import Configuration
from ticketing_server.raft.messages import HardState, Snapshot
from ticketing_server.raft.saves import Save
from ticketing_server.storage.store import Store

from tests.plain_client import PlainClient
from tests.programs.flood import CLIENT_IDS, HOUR_MS, acquire, flooder, frame, long_keys
from tests.programs.servers import Server

FILLER = [acquire(1 + number, *long_keys(0, 16), wait_ms=0) for number in range(100)]
"""Requests that add 200 KB to the log, but at most one ticket to the table."""
LARGE_TABLE_SETS = 3_200
"""With this many sets of 16 keys, the Python server replays its log for a snapshot, and ticketingd
copies its table in several steps."""
LONG_QUEUE = 10_100
"""With this many waiters, both servers replay their log for a snapshot."""
KEEPS_WAITERS = {"reattach_grace": "1h"}


def durable(program: list[str], path: Path, **settings: str) -> Server:
    """Return a server that isn't started yet."""
    return Server(program, data_dir=str(path), **settings)


def write_snapshot(
    path: Path, replica: Replica, index: int = 1, slot: int = 0, slots: int = 1
) -> None:
    """Create the directory of a node that is its cluster's only voter, and has only a snapshot."""
    with closing(RealDirectory(path)) as directory:
        store, _, _, identity = Store.open(directory, iter(range(slot + 1, 1_000)))
        configuration = Configuration(bytes([slot]) * 16, ((slot, identity.node_id),), slots)
        snapshot = Snapshot(index=index, term=1, stamp=replica.stamp, configuration=configuration)
        file = snapshot_file.encode(snapshot, replica.dump())
        store.write(
            [Save(number=1, hard_state=HardState(1), snapshot=snapshot, entries=())], install=file
        )


def write_lone_voter(path: Path, slot: int) -> None:
    """Create a node's data directory for a cluster whose other two slots are empty."""
    replica = Replica()
    replica.index = 1
    write_snapshot(path, replica, slot=slot, slots=3)


def make_table_large(server: Server) -> None:
    sets = ([b"%d/%d" % (one, key) for key in range(16)] for one in range(LARGE_TABLE_SETS))
    with flooder(server) as client:
        ops = client.execute(acquire(1 + at, *keys, wait_ms=0) for at, keys in enumerate(sets))
    assert ops == bytes([c.REPLY_GRANTED]) * LARGE_TABLE_SETS


def make_queue_long(server: Server, waiters: int = LONG_QUEUE) -> None:
    """Add one ticket and its waiters, which stay if the server has `KEEPS_WAITERS`."""
    with flooder(server) as client:
        client.hold(b"queue", lease_ms=HOUR_MS)
        client.socket.sendall(b"".join(acquire(1_000 + at, b"queue") for at in range(waiters)))
        assert client.execute([inspect(1, b"queue")]) == bytes([c.REPLY_HOLDERS])


def outrun_the_trailing_log(leader: Server) -> None:
    """Write more entries than a node keeps for its followers after a snapshot."""
    with flooder(leader) as client:
        for _ in range(90):
            client.execute(FILLER)


def tear_log(path: Path) -> None:
    """Leave the bytes of an interrupted write behind a stopped server's last record."""
    with max(path.glob("wal-*")).open("r+b") as segment:
        segment.seek(len(segment.read().rstrip(b"\0")) + 100)
        segment.write(b"torn")


def answer(server: Server, key: bytes) -> int:
    """Try to acquire a key as a new client, and return the kind of the reply."""
    with flooder(server) as client:
        return client.execute([acquire(1, key, wait_ms=0)])[0]


def inspect(request_id: int, key: bytes) -> bytes:
    return frame(c.OP_INSPECT, request_id, key)


def holder_tokens(body: bytes) -> list[int]:
    """Return the tokens in the body of a `holders` reply."""
    tokens, rest = [], body[20:]
    while rest:
        tokens.append(int.from_bytes(rest[:8]))
        rest = rest[15 + rest[14] :]
    return tokens


def contents(path: Path) -> dict[Path, bytes | None]:
    """Return everything below a folder."""
    return {found: found.read_bytes() if found.is_file() else None for found in path.rglob("*")}


def extend(server: Server, key: bytes, token: int) -> int:
    with PlainClient(server.address, client_id=next(CLIENT_IDS)) as client:
        client.send(c.OP_EXTEND, struct.pack("!QQI", 1, token, 1_000) + key)
        kind = client.read_frame()[0]
        client.ping()
    return kind
