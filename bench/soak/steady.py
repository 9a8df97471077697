"""Measures the latency and memory usage of a three-node cluster under constant load.

Prints the results once a minute. Fails if the 99th percentile latency is too high in any minute, or
if a node's memory usage keeps growing.
"""

import argparse
import asyncio
import math
import sys
import time
from collections import Counter
from collections.abc import Sequence
from itertools import count
from pathlib import Path

import ticketing
import uvloop
from ticketing_server.testing import ClusterProcesses, running_cluster

from bench.soak.steal import StealMeter

CLIENTS = 8
WORKERS_PER_CLIENT = 32
P99_MS_MAX = 15.0
GROWTH_MAX = 1.1
"""The maximum ratio of a node's final memory use to its memory use after warm-up.

The first sixth of the run counts as warm-up.
"""
_MINUTE_S = 60.0


class Minute:
    """The measurements since the last report."""

    def __init__(self) -> None:
        self.latencies: Counter[int] = Counter()
        """A latency histogram with 0.1 ms buckets.

        Individual samples aren't stored, because sorting them would stall the clients.
        """

    def add(self, latency_s: float) -> None:
        """Record the latency of one request, rounded up to the next 0.1 ms."""
        self.latencies[math.ceil(latency_s * 10_000)] += 1

    def quantile_ms(self, share: float) -> float:
        """Return a latency quantile in milliseconds.

        `share` is a fraction from 0 to 1, such as 0.99 for the 99th percentile.
        """
        left = share * self.latencies.total()
        for tenths, requests in sorted(self.latencies.items()):
            left -= requests
            if left <= 0:
                return tenths / 10
        return math.inf


class Load:
    """Acquires and releases locks at a fixed rate. Each lock has a different key."""

    def __init__(self, rate: float) -> None:
        """Set up the load generator to send `rate` acquire requests per second."""
        self.minute = Minute()
        self._rate = rate
        self._keys = count()

    async def run(self, url: str) -> None:
        """Generate load against the cluster at `url` until the task is cancelled."""
        async with asyncio.TaskGroup() as tasks:
            for number in range(CLIENTS):
                tasks.create_task(self._client(url, number))

    async def _client(self, url: str, number: int) -> None:
        async with ticketing.connect(url) as client, asyncio.TaskGroup() as tasks:
            workers = CLIENTS * WORKERS_PER_CLIENT
            for place in range(WORKERS_PER_CLIENT):
                first = (place * CLIENTS + number) / workers
                tasks.create_task(self._work(client, first, workers / self._rate))

    async def _work(self, client: ticketing.Client, first: float, period_s: float) -> None:
        due_s = time.perf_counter() + first * period_s
        while True:
            await asyncio.sleep(max(0.0, due_s - time.perf_counter()))
            # Measure from the request's scheduled start time. Otherwise, a request that was sent
            # late because the server stalled would not count as slow.
            begun_s = min(due_s, time.perf_counter())
            ticket = await client.acquire(f"steady {next(self._keys)}")
            granted_s = time.perf_counter()
            self.minute.add(granted_s - begun_s)
            await ticket.release()
            self.minute.add(time.perf_counter() - granted_s)
            due_s += period_s


def memory_mib(cluster: ClusterProcesses) -> list[float]:
    """Return the resident memory of each node, in MiB."""
    found = []
    for node in cluster.nodes:
        assert node.process is not None
        status = Path(f"/proc/{node.process.pid}/status").read_text(encoding="ascii")
        (kib,) = (line.split()[1] for line in status.splitlines() if line.startswith("VmRSS"))
        found.append(int(kib) / 1024)
    return found


def problems(p99_ms: Sequence[float], memory: Sequence[Sequence[float]]) -> list[str]:
    """Describe every limit that was exceeded during a run.

    For each minute, `p99_ms` contains the 99th percentile latency, and `memory` contains the memory
    use of each node in MiB.
    """
    found = [
        f"minute {minute}: p99 of {value:.1f} ms, but the limit is {P99_MS_MAX:g} ms"
        for minute, value in enumerate(p99_ms, 1)
        if value > P99_MS_MAX
    ]
    # Memory use fluctuates as the node takes snapshots, so compare peak values rather than
    # individual samples.
    span = len(memory) // 6 + 1
    for slot, samples in enumerate(zip(*memory, strict=True)):
        before, after = max(samples[:span]), max(samples[-span:])
        if after > before * GROWTH_MAX:
            found.append(f"node {slot}: memory went from {before:.0f} to {after:.0f} MiB")
    return found


async def measure(cluster: ClusterProcesses, minutes: int, rate: float) -> list[str]:
    """Load-test a cluster, print the results every minute, and return any problems."""
    load = Load(rate)
    running = asyncio.create_task(load.run(cluster.url))
    p99_ms, memory = [], []
    steal = StealMeter()
    for minute in range(1, minutes + 1):
        done, _ = await asyncio.wait([running], timeout=_MINUTE_S)
        if done:
            running.result()
        measured, load.minute = load.minute, Minute()
        p99_ms.append(measured.quantile_ms(0.99))
        memory.append(memory_mib(cluster))
        pairs = measured.latencies.total() / 2 / _MINUTE_S
        print(
            f"minute {minute:3}: {pairs:6.0f} pairs/s, p50 {measured.quantile_ms(0.5):5.1f} ms, "
            f"p99 {p99_ms[-1]:6.1f} ms, longest {measured.quantile_ms(1):6.1f} ms, "
            f"memory {' '.join(f'{mib:.0f}' for mib in memory[-1])} MiB, steal {steal.lap()}",
            flush=True,
        )
    running.cancel()
    await asyncio.wait([running])
    return problems(p99_ms, memory)


def main() -> int:
    """Run the load test, and return 1 if it finds any problems."""
    parser = argparse.ArgumentParser(prog="bench.soak.steady", description=__doc__)
    parser.add_argument("--minutes", type=int, default=60, help="how long (60)")
    parser.add_argument("--rate", type=float, default=4000, help="pairs per second (4000)")
    chosen = parser.parse_args()
    with running_cluster() as cluster:
        found = uvloop.run(measure(cluster, chosen.minutes, chosen.rate))
    print("\n".join(found) or "steady")
    return bool(found)


if __name__ == "__main__":
    sys.exit(main())
