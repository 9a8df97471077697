"""Tests how the lock table's CPU time and memory use scale.

The table's behaviour is covered by the model-based tests.

The timing tests compare this thread's CPU time for a small and a large workload, using the best of
several runs. The allowed ratio is high enough to tolerate a busy machine, but low enough to catch a
cost that grows with the queue length.
"""

import gc
import tracemalloc
from struct import pack

from ticketing_server.protocol.commands import CONNECT_COMMAND, DISCONNECT_COMMAND
from ticketing_server.protocol.wire import ACQUIRE_SET, Command
from ticketing_server.table.deadlines import NEVER
from ticketing_server.table.link import TableLink
from ticketing_server.table.python.expiry import WORK_PER_END, WORK_PER_TURN

from tests.table.command_rig import FOREVER, MS, CommandRig
from tests.table.cpu_cost import COST_RATIO_MAX, least_cpu


def test_distinct_keys_one_after_another_leave_nothing_behind() -> None:
    """REQ-PRESSURE-BOUND: using many distinct keys doesn't leak memory.

    The keys are acquired 64 at a time, with varying lease lengths.
    """
    bench = CommandRig()

    def some(first: int, count: int) -> None:
        for start in range(first, first + count, 64):
            keys = [b"key/%d" % number for number in range(start, start + 64)]
            bench.now += MS
            bench.apply([bench.acquire(key, lease_ms=1_000 + start % 86_000_000) for key in keys])
            bench.apply([bench.release(bench.holder(key), key) for key in keys])

    some(0, 50_000)
    gc.collect()
    tracemalloc.start()
    before = tracemalloc.get_traced_memory()[0]
    some(50_000, 150_000)
    gc.collect()
    after = tracemalloc.get_traced_memory()[0]
    tracemalloc.stop()
    assert (bench.table.held, bench.table.queues) == ({}, {})
    assert bench.table.tickets == 0
    assert after - before < 1_000_000
    some(200_000, 800_000)
    assert (bench.table.held, bench.table.queues) == ({}, {})
    bench.now += 100_000_000 * MS
    bench.apply([])
    assert bench.table.wake_at() == NEVER


def handoffs(waiting: int) -> float:
    """Return the CPU time for 200 lock hand-offs. `waiting` is the length of the queue."""
    bench = CommandRig()
    bench.apply([bench.acquire(b"k") for _ in range(waiting + 1)])

    def work() -> None:
        for _ in range(200):
            bench.apply([bench.release(bench.holder(b"k"), b"k"), bench.acquire(b"k")])

    cpu = least_cpu(work)
    assert bench.table.attached == waiting
    return cpu


def test_hand_off_costs_the_same_however_many_wait() -> None:
    """REQ-GRANT-HANDOFF: the cost of a hand-off doesn't depend on the queue's length."""
    assert handoffs(100_000) < COST_RATIO_MAX * handoffs(10)


def test_passing_detached_waiters_over_costs_the_same_however_many_there_are() -> None:
    """REQ-DETACH-PASSED: skipping detached waiters takes constant time.

    The test keeps 10^5 detached waiters at the front of the queue.
    """

    def cost(detached: int) -> float:
        bench = CommandRig()
        gone = TableLink(0, 2, b"client02")
        bench.apply([bench.acquire(b"k")])
        bench.apply([CONNECT_COMMAND] + [bench.acquire(b"k") for _ in range(detached)], gone)
        bench.apply([bench.acquire(b"k") for _ in range(10)])
        bench.apply([DISCONNECT_COMMAND], gone)
        while bench.table.wake_at() <= bench.now:
            bench.apply([])
        assert bench.table.detached == detached

        def work() -> None:
            for _ in range(200):
                bench.apply([bench.release(bench.holder(b"k"), b"k"), bench.acquire(b"k")])

        return least_cpu(work)

    assert cost(100_000) < COST_RATIO_MAX * cost(10)


def test_sets_that_cross_cost_the_same_however_many_wait() -> None:
    """REQ-GRANT-SET: the cost of a multi-key grant doesn't depend on the queue's length.

    The requests in this test have overlapping keys.
    """

    def cost(waiting: int) -> float:
        bench = CommandRig()
        keys = tuple(b"%02d" % number for number in range(16))
        operand = pack(">II", FOREVER, 30_000)

        def acquire() -> Command:
            bench.next_id += 1
            chosen = keys[bench.next_id % 8 : bench.next_id % 8 + 9]
            return (ACQUIRE_SET, bench.next_id.to_bytes(8, "big"), operand, chosen)

        bench.apply([acquire() for _ in range(waiting + 1)])

        def work() -> None:
            for _ in range(50):
                token = next(ticket.token for key in keys if (ticket := bench.table.ticket_of(key)))
                key = next(key for key in keys if bench.table.ticket_of(key))
                bench.apply([bench.release(token, key), acquire()])

        return least_cpu(work)

    assert cost(20_000) < COST_RATIO_MAX * cost(10)


def test_many_distinct_durations_cost_little_more_than_one() -> None:
    """Performance barely depends on how many distinct timeouts and lease lengths are in use.

    This test compares 10^5 distinct durations with a single one. The benchmarks measure the exact
    overhead.
    """

    def cost(lengths: int) -> float:
        bench = CommandRig()
        keys = [b"%06d" % number for number in range(1000)]
        count = iter(range(10**9))

        def work() -> None:
            bench.now += MS
            commands = []
            for key in keys:
                extra = next(count) * 7919 % lengths
                commands.append(bench.acquire(key, 1_000 + extra, 30_000 + extra))
            bench.apply(commands)
            bench.apply([bench.release(bench.holder(key), key) for key in keys])

        return least_cpu(work, 100)

    assert cost(100_000) < COST_RATIO_MAX * cost(1)


def test_tickets_that_all_end_at_once_are_all_told() -> None:
    """REQ-LEASE-TELLS: if 50,000 leases expire at once, each expiry is reported.

    The notifications are sent in token order, in several batches.
    """
    bench = CommandRig()
    bench.apply([bench.acquire(b"%d" % number, lease_ms=500) for number in range(50_000)])
    bench.now += 500 * MS - 1
    assert bench.apply([]) == b""
    bench.now += 1
    data = b""
    while bench.table.held:
        assert bench.table.wake_at() <= bench.now
        told = bench.apply([])
        assert 0 < len(told) // 12 <= WORK_PER_TURN // WORK_PER_END
        data += told
    tokens = [data[at + 3 : at + 11] for at in range(0, len(data), 12)]
    assert tokens == sorted(tokens)
    assert len(set(tokens)) == 50_000
    assert bench.table.dirty == [bench.link]
    assert bench.table.wake_at() == NEVER
