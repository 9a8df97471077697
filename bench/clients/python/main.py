"""Benchmark the Python client against redis-py, with asyncio or with one blocking thread.

The first argument is `asyncio` or `blocking`. See ../README.md for the others, and for the output.
"""

import asyncio
import sys
import time
from collections.abc import Awaitable, Callable

import redis.asyncio
import redis.utils
import ticketing
import ticketing.sync

LEASE_S = 60
STYLE, URL, REDIS_PORT, ROUNDS, SECONDS, CALLERS, UNLOCK, WORK = sys.argv[1:]
WORK_S = float(WORK)
CONDITION = ("IFEQ",) if UNLOCK == "DELEX" else ()
PEER = "redis-py+hiredis" if redis.utils.HIREDIS_AVAILABLE else "redis-py"


class Run:
    """One measurement, which starts when it is created."""

    def __init__(self) -> None:
        self.times: list[float] = []
        self._cpu, self._start = time.process_time(), time.monotonic()
        self._until = self._start + float(SECONDS)

    def count(self, began: float) -> bool:
        """Record a pair that has just ended, and return whether there is time for another."""
        ended = time.monotonic()
        self.times.append(ended - began)
        return ended < self._until

    def report(self, side: str, number: int) -> None:
        """Print the results, unless this is round 0, which is a warm-up."""
        seconds, cpu = time.monotonic() - self._start, time.process_time() - self._cpu
        pairs, times = len(self.times), sorted(self.times)
        spans = (cpu / pairs, times[pairs // 2], times[pairs * 99 // 100])
        if number > 0:
            print(side, round(pairs / seconds), *(f"{span * 1e6:.1f}" for span in spans))


def work() -> None:
    if WORK_S:
        until = time.monotonic() + WORK_S
        while time.monotonic() < until:
            pass


def check(key: str, taken: object, deleted: object) -> None:
    if not taken or deleted != 1:
        raise AssertionError(f"{key} was not free, or was not deleted")


async def with_asyncio() -> None:
    peer = redis.asyncio.Redis(host="127.0.0.1", port=int(REDIS_PORT))
    async with ticketing.connect(URL) as client, peer:

        async def ours(key: str) -> None:
            work()
            ticket = await client.acquire(key, lease=LEASE_S)
            work()
            await ticket.release()

        async def theirs(key: str) -> None:
            work()
            taken = await peer.set(key, key, nx=True, px=LEASE_S * 1000)
            work()
            check(key, taken, await peer.execute_command(UNLOCK, key, *CONDITION, key))

        async def call(run: Run, pair: Callable[[str], Awaitable[None]], key: str) -> None:
            goes_on = True
            while goes_on:
                began = time.monotonic()
                await pair(key)
                goes_on = run.count(began)

        for number in range(int(ROUNDS) + 1):
            for side, pair in (("ticketing", ours), (PEER, theirs)):
                run = Run()
                await asyncio.gather(*(call(run, pair, f"orders/{n}") for n in range(int(CALLERS))))
                run.report(side, number)


def blocking(key: str = "orders/0") -> None:
    if CALLERS != "1":
        sys.exit(f"the blocking program has one caller (got {CALLERS})")
    peer = redis.Redis(host="127.0.0.1", port=int(REDIS_PORT))
    with ticketing.sync.connect(URL) as client, peer:

        def ours() -> None:
            work()
            ticket = client.acquire(key, lease=LEASE_S)
            work()
            ticket.release()

        def theirs() -> None:
            work()
            taken = peer.set(key, key, nx=True, px=LEASE_S * 1000)
            work()
            check(key, taken, peer.execute_command(UNLOCK, key, *CONDITION, key))

        for number in range(int(ROUNDS) + 1):
            for side, pair in (("ticketing", ours), (PEER, theirs)):
                run, goes_on = Run(), True
                while goes_on:
                    began = time.monotonic()
                    pair()
                    goes_on = run.count(began)
                run.report(side, number)


if STYLE == "blocking":
    blocking()
else:
    asyncio.run(with_asyncio())
