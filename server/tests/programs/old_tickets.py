"""Gives a server tickets that are an hour old, so that a test can make them stuck at once."""

from pathlib import Path

from ticketing_server.cluster.entries import TICK, encode_noop
from ticketing_server.cluster.replica import Replica
from ticketing_server.protocol import constants_gen as c
from ticketing_server.protocol.limits import Limits
from ticketing_server.raft.messages import BATCH, NOOP, Entry
from ticketing_server.table import batches
from ticketing_server.table.link import TableLink

from tests.plain_client import PlainClient
from tests.programs.durable_servers import write_snapshot
from tests.programs.flood import HOUR_MS, acquire, frame
from tests.programs.servers import Server


def write_old_requests(path: Path, requests: list[bytes], slots: int = 1) -> Replica:
    """Create a data directory in which one client sent these requests an hour ago."""
    replica, link = Replica(), TableLink(1, 1, b"a client", protocol=c.PROTOCOL_VERSION)
    runs = [batches.connect(link), batches.frames(link, b"".join(requests), [])]
    replica.apply(Entry(1, 1, NOOP, 0, encode_noop(Limits(), 0, 0)))
    replica.apply(Entry(2, 1, BATCH, 0, batches.encode(runs)))
    replica.apply(Entry(3, 1, BATCH, HOUR_MS * 10**6, TICK))
    write_snapshot(path, replica, index=replica.index, slots=slots)
    return replica


def write_old_tickets(path: Path, *keys: bytes, slots: int = 1) -> dict[bytes, int]:
    """Create a data directory in which each key has been held for an hour. Return the tokens."""
    requests = [patient_acquire(at, key) for at, key in enumerate(keys)]
    return write_old_requests(path, requests, slots).table.tokens(list(keys))


def patient_acquire(request_id: int, key: bytes, limit: int = 1) -> bytes:
    """Return a request whose wait and lease are two hours long."""
    times = (2 * HOUR_MS).to_bytes(4) * 2
    if limit == 1:
        return frame(c.OP_ACQUIRE, request_id, times + key)
    return frame(c.OP_ACQUIRE_LIMITED, request_id, times + limit.to_bytes(2) + key)


def renewal(token: int, key: bytes) -> bytes:
    return frame(c.OP_EXTEND, 2, token.to_bytes(8) + (3 * HOUR_MS).to_bytes(4) + key)


def keep_others_out(server: Server, tokens: dict[bytes, int]) -> PlainClient:
    """Let each ticket refuse a try, and then renew it. Return the client that has renewed."""
    holder = PlainClient(server.address, label="worker-3;go/1", client_id=7)
    for key, token in tokens.items():
        replies = holder.ask([acquire(1, key, wait_ms=0), renewal(token, key)])
        assert [op for op, _ in replies] == [c.REPLY_TIMED_OUT, c.REPLY_EXTENDED]
    return holder
