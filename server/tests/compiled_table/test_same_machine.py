"""Tests that the compiled lock table behaves exactly like the Python one.

Both tables get the same log entries. After each entry, their replies, events, metrics, checksums
and serialised state must match.

To try new seeds, run this file as a script and pass the number of seconds to run for.
"""

import sys
import time
from collections import Counter
from itertools import chain
from pathlib import Path
from random import Random
from struct import pack
from weakref import ref

import pytest
from ticketing_server.cluster.entries import encode_noop
from ticketing_server.cluster.replica import Replica
from ticketing_server.protocol import constants_gen as c
from ticketing_server.protocol import wire
from ticketing_server.protocol.commands import INTERNAL
from ticketing_server.protocol.limits import Limits
from ticketing_server.raft.messages import BATCH, NOOP, Entry
from ticketing_server.table.batches import (
    COMMANDS,
    FRAMES,
    TurnRun,
    connect,
    decode,
    detach,
    encode,
    frames,
)
from ticketing_server.table.compiled import CompiledTable
from ticketing_server.table.interface import Table
from ticketing_server.table.link import TableLink
from ticketing_server.table.python.table import PythonTable
from ticketing_server.table.reports import Event

from tests.compiled_table.table_traffic import FOREVER, KEYS, MANY_KEYS, Traffic, frame
from tests.table.sample_images import IMAGES, with_one_bit_flipped
from tests.table.table_pair import encoded

pytest.importorskip("ticketing_engine", reason="the package ticketing-engine isn't installed")
pytestmark = pytest.mark.usefixtures("fast_path")

RECORDED = sorted((Path(__file__).parents[3] / "conformance" / "golden").glob("*.txt"))
"""Transcripts of client traffic from the conformance harness's identity suite."""
STEP = 4_096
AFTER = (-1, 5, 1 << 64)
"""Pagination cursors to test.

Real cursors come from a URL, so they may be out of range.
"""


def comparable(events: list[Event]) -> list[Event]:
    """Remove what depends on the order in which the waiters of one connection or cancel leave."""
    kept = []
    for name, fields in events:
        if name.startswith("waiter_") and fields["reason"] != "timed_out":
            del fields["waiters"]
            if fields.get("by") == "waiter":
                continue
        kept.append(Event(name, fields))
    return sorted(kept, key=lambda it: repr(it) * it.name.startswith("waiter_"))


class Pair:
    """Two replicas: one with the Python lock table and one with the compiled table."""

    def __init__(self) -> None:
        self.python, self.native = Replica(), Replica(CompiledTable)
        self.holders: set[bytes] = set()

    def apply(self, entry: Entry) -> list[tuple[int, bytes]]:
        """Apply an entry to both replicas and return the replies.

        An invalid entry changes neither replica.
        """
        self.compare_costs(entry)
        outcomes = []
        for replica in (self.python, self.native):
            replies: list[tuple[int, bytes]] = []
            replica.table.report_slow_holds(29)
            replica.table.expect_long_holds(("a*",))
            try:
                replica.apply(entry, None, replies)
            except ValueError:
                outcomes.append(None)
            else:
                table = replica.table
                events = comparable(table.take_events())
                outcomes.append((replies, events, table.take_refused(), table.work))
        assert outcomes[0] == outcomes[1]
        assert self.python.checksum == self.native.checksum
        assert self.python.dump() == self.native.dump()
        assert self.python.table.counts() == self.native.table.counts()
        self.compare_tickets_by_client()
        return [] if outcomes[0] is None else outcomes[0][0]

    def compare_tickets_by_client(self) -> None:
        """Check both tables' counts against the tickets, also for clients that have lost theirs."""
        counted = Counter(ticket.client for ticket in self.python.table.all_tickets())
        self.holders.update(counted)
        for replica in (self.python, self.native):
            assert all(replica.table.tickets_of(it) == counted[it] for it in self.holders)

    def add(self, payload: bytes, kind: int = BATCH) -> list[tuple[int, bytes]]:
        """Apply a payload as the next log entry in term 1, 1 ms after the previous entry."""
        last = self.python
        return self.apply(
            Entry(last.index + 1, term=1, kind=kind, stamp=last.stamp + 1_000_000, payload=payload)
        )

    def compare_costs(self, entry: Entry) -> None:
        """Check that both tables estimate the same cost for each request in a log entry."""
        python, native = self.python.table, self.native.table
        try:
            runs = decode(entry.payload, entry.term, python.connections, python.version)
        except ValueError:
            return
        for link, commands in runs:
            for command in commands:
                op, _, _, tail = command
                if op not in INTERNAL:
                    kind = COMMANDS if isinstance(tail, tuple) else FRAMES
                    run = TurnRun(link, kind, encoded(command), [command])
                    assert native.fit_to_budget(run, 1) == python.fit_to_budget(run, 1)

    def compare_reports(self) -> None:
        """Compare the data that the replicas expose for inspection."""
        assert shown(self.python.table) == shown(self.native.table)
        assert self.python.table.oldest_began_ns() == self.native.table.oldest_began_ns()

    def end_minute(self) -> None:
        """Compare what the tables report once a minute."""
        python, native = self.python.table, self.native.table
        for table in (python, native):
            table.end_minute(self.python.stamp)
        assert python.take_events() == native.take_events()

    def swap(self) -> None:
        """Reload each replica from the other's serialised state."""
        python, native = self.python.dump(), self.native.dump()
        self.python, self.native = Replica.load(native), Replica.load(python, CompiledTable)


def shown(table: Table) -> dict[str, object]:
    """Return the results of all of a table's queries."""
    keys = sorted(chain(*table.scan_keys(7)))
    asked = [(key, after) for key in keys for after in AFTER]
    records = list(map(table.key, keys))
    clients = [record.ticket.client for record in records if record and record.ticket]
    cursors = [(key, ticket.token) for key in keys for ticket in table.holders(key, 0, 40)[::13]]
    return {
        "stuck": table.stuck(),
        "contended": table.contended_keys(),
        "oldest waiter": table.oldest_waiter(),
        "oldest arrival": table.oldest_arrived_ns(),
        "keys": dict(zip(keys, records, strict=True)),
        "shared": table.shared([*keys, b"nobody's"]),
        "holders": [table.holders(key, after, 50) for key, after in asked + cursors],
        "tickets": [table.ticket(key, token + near) for key, token in cursors for near in (0, 1)],
        "lengths": table.count_waiters([*keys, b"nobody's"]),
        "tokens": table.tokens([*keys, b"nobody's"]),
        "tokens of a client": table.tokens(keys, clients[:1]),
        "waiters": [w for after in (0, 9) for part in table.scan_waiters(7, after) for w in part],
        "queues": [table.queue(key, after, 50) for key, after in asked],
        "of keys": [list(chain(*table.scan_waiters(50, after, key))) for key, after in asked[:30]],
    }


def run(seed: int, entries: int, keys: list[bytes]) -> None:
    """Apply the log generated from this seed to both replicas."""
    traffic, pair = Traffic(seed, keys), Pair()
    for number in range(entries):
        is_full = keys is MANY_KEYS and number % 10 == 9
        entry = traffic.all_keys() if is_full else traffic.next_entry()
        index = pair.python.index
        traffic.answered(pair.apply(entry))
        if pair.python.index == index:
            traffic.index -= 1
        chance = traffic.random.random()
        if chance < 0.05:
            pair.compare_reports()
        if chance < 0.03:
            pair.end_minute()
        if chance < 0.01:
            pair.swap()


@pytest.mark.parametrize("seed", range(24))
def test_both_tables_do_the_same(seed: int) -> None:
    run(seed, 300, KEYS)


@pytest.mark.parametrize("seed", range(8))
def test_both_leave_the_same_leases_for_the_next_turn(seed: int) -> None:
    run(seed, 100, MANY_KEYS)


def test_both_expire_a_large_table_in_the_same_order() -> None:
    """The compiled table spreads this many deadlines over several heaps."""
    count, draw = 40_000, Random(1)
    replicas = Replica(), Replica(CompiledTable)
    link = TableLink(1, 1, b"a client")

    def apply(payload: bytes, kind: int = BATCH) -> None:
        entry = Entry(
            replicas[0].index + 1,
            term=1,
            kind=kind,
            stamp=replicas[0].stamp + 1_000_000,
            payload=payload,
        )
        for replica in replicas:
            replica.apply(entry)
            replica.table.forget_events()
        assert replicas[0].checksum == replicas[1].checksum

    def send(requests: list[bytes]) -> None:
        for first in range(0, len(requests), 500):
            apply(encode([frames(link, b"".join(requests[first : first + 500]), [])]))

    def lease(least_ms: int) -> bytes:
        return pack(">I", least_ms + draw.randrange(300))

    apply(encode_noop(Limits(), failover_grace_ms=0, token_floor=0), NOOP)
    apply(encode([connect(link)]))
    tickets = [(pack(">Q", 1 + number), b"%d" % number) for number in range(count)]
    send([frame(wire.ACQUIRE, 1, bytes(4) + lease(300), key) for _, key in tickets])
    for least_ms in (300, 400):
        draw.shuffle(tickets)
        send([frame(wire.EXTEND, 1, token, lease(least_ms) + key) for token, key in tickets])
    send([frame(wire.RELEASE, 1, token, key) for token, key in tickets[::2]])
    assert replicas[0].table.counts().tickets == count // 2
    assert replicas[0].dump() == replicas[1].dump()
    while replicas[0].table.counts().tickets:
        apply(b"")
    assert replicas[0].dump() == replicas[1].dump()


def test_both_keep_a_long_queue_in_order() -> None:
    """Waiters leave, are detached and come back at all positions in the queue."""
    draw, pair = Random(1), Pair()
    pair.add(encode_noop(Limits(), failover_grace_ms=0, token_floor=0), NOOP)
    for number in range(1, 6):
        link = TableLink(1, number, b"a client")
        pair.add(encode([connect(link)]))
        for request_id in draw.choices(range(1, 100), k=150):
            acquire = frame(wire.ACQUIRE, request_id, pack(">II", FOREVER, 20), b"k")
            cancel = frame(wire.CANCEL, 0, pack(">Q", request_id), b"k")
            pair.add(encode([frames(link, draw.choice((acquire, acquire, acquire, cancel)), [])]))
        pair.compare_reports()
        pair.add(encode([detach(link)]))
    assert pair.python.table.counts().attached + pair.python.table.counts().held_back > 40


def test_both_refuse_the_same_damaged_images() -> None:
    def loaded(table_type: type[Table], image: bytes) -> bytes | None:
        try:
            return b"".join(table_type.load(image).pieces())
        except ValueError:
            return None

    for image in with_one_bit_flipped(IMAGES[1]):
        assert loaded(PythonTable, image) == loaded(CompiledTable, image)


def random_bytes(draw: Random) -> bytes:
    """Return random bytes.

    They usually start with a frame header, so that the parser accepts some of the inputs.
    """
    body = bytes(draw.choices(draw.choice((range(256), range(3))), k=draw.randrange(8, 25)))
    header = pack(">BH", draw.choice(b"AAAMMQSRXCPH\3"), len(body))
    return body if draw.random() < 0.1 else header + body


def run_random_bytes(seed: int, entries: int) -> int:
    """Apply random payloads to both tables, and return how many produced a reply."""
    draw, pair, answered = Random(seed), Pair(), 0
    version = 2 - seed % 2
    pair.add(encode_noop(Limits(), failover_grace_ms=0, token_floor=0, version=version), NOOP)
    for number in range(1, entries):
        data = b"".join(random_bytes(draw) for _ in range(draw.choice((1, 1, 3))))
        part, pongs = data[: draw.randrange(2 * len(data))], []
        link = TableLink(1, number, b"client %d" % (number % 3), protocol=draw.choice((4, 5)))
        commands, used, bad = wire.split(part, pongs, link.protocol if version > 1 else 4)
        read = pair.native.table.read_run(link, part)
        expected = None if bad or pongs else (len(commands), used)
        assert (read and (read.requests, len(read.body))) == expected
        kind = draw.choice((FRAMES, FRAMES, COMMANDS, draw.randrange(6)))
        payload = encode([connect(link), frames(link, data, [])._replace(kind=kind), detach(link)])
        answered += bool(pair.add(data if draw.random() < 0.05 else payload))
    return answered


@pytest.mark.parametrize("seed", range(8))
def test_both_do_the_same_with_random_bytes(seed: int) -> None:
    assert run_random_bytes(seed, 500) > 10


def recorded_frames(path: Path, direction: str, begin: int = 0) -> list[bytes]:
    """Return all frames sent in one direction, across every connection in a transcript."""
    found = []
    for line in path.read_text(encoding="ascii").splitlines():
        name, _, value = line.partition(":")
        data = bytes.fromhex(value)[begin:] if name == direction else b""
        while data:
            end = wire.HEADER_BYTES + int.from_bytes(data[1:3], "big")
            found.append(data[:end])
            data = data[end:]
    return found


def test_both_do_the_same_with_the_traffic_of_the_conformance_suite() -> None:
    answers = set()
    for path in RECORDED:
        # Make the tables issue the same tokens as in the transcript, so that the recorded release
        # and extend requests refer to existing tickets.
        replies = recorded_frames(path, "down", c.GREETING_BYTES)
        token = next((reply[11:19] for reply in replies if reply[0] == c.REPLY_GRANTED), b"")
        pair = Pair()
        pair.add(
            encode_noop(Limits(), failover_grace_ms=0, token_floor=int.from_bytes(token, "big")),
            NOOP,
        )
        for number, sent in enumerate(recorded_frames(path, "up"), 1):
            if sent[0] == c.OP_HELLO:
                link = TableLink(1, number, sent[4:12])
                pair.add(encode([connect(link)]))
            else:
                answers |= {data[0] for _, data in pair.add(encode([frames(link, sent, [])]))}
        pair.compare_reports()
    assert answers >= {c.REPLY_GRANTED, c.REPLY_RELEASED, c.REPLY_EXTENDED, c.REPLY_CANCELLED}


@pytest.mark.parametrize("table_type", [PythonTable, CompiledTable])
def test_a_replaced_table_is_freed_at_once(table_type: type[Table]) -> None:
    """A lock table is freed as soon as it is replaced, without garbage collection.

    The server exempts old objects from garbage collection. If the table were part of a reference
    cycle, the server would leak a table every time it loaded a snapshot.
    """
    table = Replica(table_type).table
    assert not any(shown(table).values())
    replaced = ref(table)
    del table
    assert replaced() is None


def test_a_scan_does_not_copy_all_keys_first() -> None:
    """A scan does not copy the keys first, because copying a large table is too slow.

    The test acquires a key after the scan has begun. If the scan used a copy, it would miss that
    key.
    """
    replica = Replica(CompiledTable)
    replica.apply(
        Entry(
            index=1,
            term=1,
            kind=NOOP,
            stamp=0,
            payload=encode_noop(Limits(), failover_grace_ms=0, token_floor=0),
        )
    )
    link = TableLink(1, 1, b"client 1")
    replica.apply(Entry(index=2, term=1, kind=BATCH, stamp=0, payload=encode([connect(link)])))

    def acquire(*keys: bytes) -> None:
        operand = pack(">II", FOREVER, 60_000)
        body = b"".join(frame(wire.ACQUIRE, replica.index, operand, key) for key in keys)
        payload = encode([frames(link, body, [])])
        replica.apply(Entry(index=replica.index + 1, term=1, kind=BATCH, stamp=0, payload=payload))

    acquire(*(b"%d" % number for number in range(STEP)))
    acquire(*(b"%d" % number for number in range(STEP, 2 * STEP)))
    scan = replica.table.scan_keys(STEP)
    assert len(next(scan)) == STEP
    acquire(b"later")
    assert any(b"later" in part for part in scan)


def soak(seconds: float) -> None:
    """Compare the two tables on random logs until the given number of seconds has passed."""
    end_s, turns = time.monotonic() + seconds, 0
    while time.monotonic() < end_s:
        seed = Random().getrandbits(32)
        print(f"{turns:,} turns were equal; the next seed is {seed}", flush=True)
        run(seed, 3_000, KEYS)
        run(seed, 200, MANY_KEYS)
        run_random_bytes(seed, 800)
        turns += 4_000
    print(f"{turns:,} turns were equal, in {time.process_time():.0f} s of processor time")


if __name__ == "__main__":
    soak(float(sys.argv[1]))
