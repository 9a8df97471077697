"""Tests that `--max-memory` bounds ticketingd's memory, and that freed memory is returned."""

import platform
import random
import re
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, suppress

import pytest
from ticketing_conformance.polling import WAIT_S, eventually
from ticketing_server.protocol import constants_gen as c

from tests.programs.flood import (
    PlainClient,
    acquire,
    cancel,
    flooder,
    frame,
    long_keys,
    memory_bytes,
    share,
)
from tests.programs.marks import only_ticketingd
from tests.programs.servers import PYTHON, Server, gauge, run

pytestmark = [
    pytest.mark.slow,
    pytest.mark.skipif(platform.libc_ver()[0] != "glibc", reason="it reads /proc, and needs glibc"),
    only_ticketingd("The figures are its own; tests/settings has the Python server's."),
]

MIB = 2**20
MILLION = 1_000_000
CAP = ("sh", "-c", f'ulimit -v {128 * 1024} && exec "$0" "$@"')
type Start = Callable[..., Server]
type Connect = Callable[[Server], PlainClient]


@pytest.fixture
def start(program: list[str], stack: ExitStack) -> Start:
    def start(before: tuple[str, ...] = (), **settings: str) -> Server:
        command = PYTHON if "engine" in settings else [*before, *program]
        return stack.enter_context(Server(command, keepalive="1h", **settings))

    return start


@pytest.fixture
def connect(stack: ExitStack) -> Connect:
    return lambda server: stack.enter_context(flooder(server))


@pytest.mark.parametrize(
    ("engine", "count", "is_shuffled"),
    [("", MILLION, False), ("", MILLION // 4, True), ("native", MILLION // 4, True)],
    ids=["ticketingd", "ticketingd-shuffled", "native-shuffled"],
)
def test_memory_is_returned_although_a_few_tickets_remain(
    start: Start, connect: Connect, engine: str, count: int, is_shuffled: bool
) -> None:
    if engine:
        pytest.importorskip("ticketing_engine")
    server = start(engine=engine) if engine else start()
    client, numbers = connect(server), list(range(count))
    most_bytes = memory_bytes(server) + 12 * MIB
    assert client.execute(acquire(n, b"%d" % n) for n in numbers) == b"A" * count
    assert client.execute(acquire(count + n, b"%d" % n) for n in numbers) == b""
    assert memory_bytes(server) > 3 * most_bytes / 2
    staying = {0, 1, count // 3, count // 2, count - 2, count - 1}
    if is_shuffled:
        random.Random(1).shuffle(numbers)
    for first in (count, 0):
        client.execute(cancel(first + n, b"%d" % n) for n in numbers if n not in staying)
    assert gauge(server, "tickets") == len(staying)
    give_up_s = time.monotonic() + WAIT_S
    while memory_bytes(server) >= most_bytes:
        assert time.monotonic() < give_up_s, memory_bytes(server)
        client.execute([acquire(0, b"0")])
        time.sleep(0.05)


def wait_for_sets(client: PlainClient) -> bytes:
    """Wait for 16 long keys at a time. Each set has a key of the one before it."""
    sets = (long_keys(n, 15) + long_keys(n - 1, 1) for n in range(1, 30_000))
    return client.execute(acquire(n, *keys) for n, keys in enumerate(sets))


def share_keys(client: PlainClient) -> bytes:
    return client.execute(share(10**6 + n, *long_keys(-n - 1, 1)) for n in range(30_000))


def leave_long_queues_behind(client: PlainClient) -> bytes:
    """Make the queues of 16 keys long, and then leave one waiter in them."""

    def requests() -> Iterator[bytes]:
        for n in range(1, 2000):
            keys = [b"gate", *(b"%d/%d" % (n, place) for place in range(15))]
            yield from (acquire(100 * n + place, *keys) for place in range(33))
            yield from (cancel(100 * n + place, b"gate") for place in range(32))

    return client.execute([acquire(0, b"gate"), *requests()])


def test_a_full_table_fits(start: Start, connect: Connect) -> None:
    server = start(CAP, max_memory="128MiB")
    holder, attacker = connect(server), connect(server)
    assert holder.execute([acquire(1, b"quiet")]) == b"A"
    assert b"B" in wait_for_sets(attacker)
    assert b"B" in share_keys(attacker)
    assert connect(server).execute([acquire(1, b"new", wait_ms=0)]) == b"B"
    assert holder.execute([acquire(1, b"quiet"), cancel(1, b"quiet"), acquire(2, b"new")]) == b"ACA"
    assert "warning settings" not in server.log


def test_waiting_is_no_way_around_the_limit_on_held_keys(start: Start, connect: Connect) -> None:
    server = start(max_memory="128MiB", max_held_keys="16", max_waiters="100")
    client = connect(server)
    held = {0: long_keys(0, 16)}
    client.execute([acquire(0, *held[0])])
    for n in range(1, 200):
        # The new set waits for one key of a ticket, and gets 15 free keys when that ticket ends.
        oldest = min(held)
        gates = held.pop(oldest)[1:3]
        for number, gate in enumerate(gates, 2 * n):
            if not client.execute([acquire(number, gate, *long_keys(number, 15))]):
                held[number] = long_keys(number, 15)
        client.execute([cancel(oldest, gates[0])])
    assert 16 < gauge(server, "held_keys") <= 16 + 100 + 2 * 16
    assert "resource=waiters limit=100" in server.log


def test_queues_that_were_long_cost_no_more(start: Start, connect: Connect) -> None:
    server = start()
    before = memory_bytes(server)
    leave_long_queues_behind(connect(server))
    assert memory_bytes(server) - before < 7680 * gauge(server, 'waiters{state="attached"}')


def test_clients_that_never_read_are_closed(start: Start, connect: Connect) -> None:
    server = start(CAP, max_memory="128MiB")
    holder = connect(server)
    assert holder.execute(share(n, b"k") for n in range(16)) == b"A" * 16
    deaf = [connect(server) for _ in range(100)]
    for client in deaf:
        with suppress(ConnectionError):
            client.socket.sendall(frame(c.OP_INSPECT, 1, b"k") * 5000)
    eventually(lambda: gauge(server, 'connections_closed_total{reason="slow_reader"}') >= 90)
    assert holder.execute([acquire(20, b"another key")]) == b"A"
    eventually(lambda: gauge(server, "tickets") == 17, "the new ticket is counted")
    assert f"limit_reached resource=buffered_bytes limit={4 * MIB}" in server.log
    assert "the server's buffers are full" in server.log


def check(program: list[str], words: str, before: tuple[str, ...] = ()) -> str:
    done = run([*before, *program], "--listen=127.0.0.1:0", *words.split())
    return done.stdout + done.stderr


@pytest.mark.parametrize(
    ("words", "text"),
    [
        ("", "could make the server use 11GiB, but ulimit -v allows only 128MiB; set --max-mem"),
        ("--max-memory=1GiB", "--max-memory is 1GiB, but ulimit -v allows only 128MiB"),
        ("--max-memory=512", 'must be at least 128MiB (got "512", which is 512 bytes)'),
        ("--max-memory=lots", 'must be a size such as 512MiB or 1GiB (got "lots")'),
        ("--max-memory=128MiB --max-waiters=9000", "--max-waiters 9000 could need more memory"),
        ("--max-memory=128MiB --max-handshakes=9000", "--max-handshakes 9000 could need more"),
    ],
)
def test_messages_at_the_start(program: list[str], words: str, text: str) -> None:
    assert text in check(program, f"--check {words}", CAP)


@pytest.mark.parametrize(
    ("words", "derived"),
    [
        ("--max-memory=1GiB", [8700, 40_000, 400_000]),
        ("--max-memory=1GiB --max-connections=10", [55_000, 550_000]),
        ("--max-memory=1GiB --max-waiters=1000000", [8700, 400_000]),
        ("--max-memory=4GiB", [10_000, 340_000, MILLION]),
        ("--max-memory=999999999999999TiB", [10_000, MILLION, MILLION]),
    ],
)
def test_only_unset_limits_are_derived(program: list[str], words: str, derived: list[int]) -> None:
    rows = re.findall(r" (\d+) +max-memory\n", check(program, f"--print-settings {words}"))
    assert [int(limit) for limit in rows] == derived
