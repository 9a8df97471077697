"""Gives a server tickets that are an hour old, so that a test can make them stuck at once."""

from pathlib import Path

from ticketing_server.cluster.entries import TICK, encode_noop
from ticketing_server.cluster.replica import Replica
from ticketing_server.protocol import constants_gen as c
from ticketing_server.protocol.limits import Limits
from ticketing_server.raft.messages import BATCH, NOOP, Entry
from ticketing_server.table import batches
from ticketing_server.table.link import Link

from tests.plain_client import PlainClient
from tests.programs.durable_servers import write_snapshot
from tests.programs.flood import HOUR_MS, acquire, frame
from tests.programs.servers import Server


def write_old_tickets(path: Path, *keys: bytes, slots: int = 1) -> dict[bytes, int]:
    """Create a data directory in which each key has been held for an hour. Return the tokens."""
    replica, link = Replica(), Link(1, 1, b"a client")
    times = bytes(4) + (2 * HOUR_MS).to_bytes(4)
    requests = b"".join(frame(c.OP_ACQUIRE, at, times + key) for at, key in enumerate(keys))
    runs = [batches.connect(link), batches.frames(link, requests, [])]
    replica.apply(Entry(1, 1, NOOP, 0, encode_noop(Limits(), 0, 0)))
    replica.apply(Entry(2, 1, BATCH, 0, batches.encode(runs)))
    replica.apply(Entry(3, 1, BATCH, HOUR_MS * 10**6, TICK))
    write_snapshot(path, replica, index=replica.index, slots=slots)
    return replica.table.tokens(list(keys))


def keep_others_out(server: Server, tokens: dict[bytes, int]) -> PlainClient:
    """Let each ticket refuse a try, and then renew it. Return the client that has renewed."""
    holder = PlainClient(server.address, label="worker-3;go/1", client_id=7)
    for key, token in tokens.items():
        renewal = frame(c.OP_EXTEND, 2, token.to_bytes(8) + (3 * HOUR_MS).to_bytes(4) + key)
        replies = holder.ask([acquire(1, key, wait_ms=0), renewal])
        assert [op for op, _ in replies] == [c.REPLY_TIMED_OUT, c.REPLY_EXTENDED]
    return holder
