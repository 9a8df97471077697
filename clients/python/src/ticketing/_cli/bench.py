"""The `bench` subcommand, which measures how fast a server grants and releases keys."""

import asyncio
import json
import math
import os
import time
from collections import Counter
from contextlib import suppress

import ticketing
from ticketing._cli.calls import ending_signals
from ticketing._cli.holder import OPTIONS
from ticketing._cli.outcomes import Exit, report, say, say_warning
from ticketing._cli.own_keys import needs_prefix, own_key, prefixes_in
from ticketing._cli.requests import BenchRequest
from ticketing._host import log
from ticketing.errors import AuthError, TicketingError

_PROGRESS_S = 1.0
_BUSY = 0.9
"""If this process uses more than this fraction of a CPU core, it may be the bottleneck."""


class Latencies:
    """A latency histogram whose memory use is independent of the benchmark duration.

    Each bucket is 1 % wider than the one before, so percentiles are accurate to within 1 %.
    """

    _WIDTH = math.log(1.01)

    def __init__(self) -> None:
        self._buckets: Counter[int] = Counter()
        self.count = 0

    def add(self, seconds: float) -> None:
        """Record a latency."""
        self._buckets[round(math.log(max(seconds, 1e-9)) / self._WIDTH)] += 1
        self.count += 1

    def percentile_s(self, percent: float) -> float:
        """Return the latency at the given percentile, or 0 if nothing has been recorded."""
        rest = math.ceil(self.count * percent / 100)
        for bucket in sorted(self._buckets):
            rest -= self._buckets[bucket]
            if rest <= 0:
                return math.exp(bucket * self._WIDTH)
        return 0.0


class _Bench:
    def __init__(self, request: BenchRequest) -> None:
        self._request = request
        self._latencies = Latencies()
        self._began_s = 0.0

    async def run(self) -> None:
        """Connect, run the benchmark for the requested duration, and print the results."""
        request = self._request
        async with ticketing.Client(OPTIONS) as client:
            # The random name keeps this run's keys from colliding with anyone else's.
            name = f"ticketing-bench/{os.urandom(8).hex()}/"
            prefix = await _prefix(client, name) if request.prefix is None else request.prefix
            count = request.keys or request.callers
            keys = [own_key(prefix, f"{name}{number}") for number in range(count)]
            self._began_s, cpu_began_s = time.perf_counter(), time.process_time()
            ends_s = self._began_s + request.duration
            async with asyncio.TaskGroup() as callers:
                callers.create_task(self._show_progress(ends_s))
                for number in range(request.callers):
                    key = keys[number % len(keys)]
                    callers.create_task(self._acquire_and_release(client, key, ends_s))
            took_s = time.perf_counter() - self._began_s
            cpu_share = (time.process_time() - cpu_began_s) / took_s
        self._print(took_s, len(keys))
        if cpu_share > _BUSY:
            say(
                f"this measurement used {cpu_share:.0%} of a CPU core, so the server may be faster;"
                " run several at the same time to find out"
            )

    async def _acquire_and_release(
        self, client: ticketing.Client, key: bytes, ends_s: float
    ) -> None:
        while (asked_s := time.perf_counter()) < ends_s:
            ticket = await client.acquire(key)
            self._latencies.add(time.perf_counter() - asked_s)
            await ticket.release()

    async def _show_progress(self, ends_s: float) -> None:
        shown_s, shown = self._began_s, 0
        while shown_s + _PROGRESS_S < ends_s:
            await asyncio.sleep(_PROGRESS_S)
            now_s, count = time.perf_counter(), self._latencies.count
            pairs_per_s = (count - shown) / (now_s - shown_s)
            say(f"after {now_s - self._began_s:.0f} s: {pairs_per_s:,.0f} pairs per second")
            shown_s, shown = now_s, count

    def _print(self, took_s: float, keys: int) -> None:
        request, latencies = self._request, self._latencies
        pairs_per_s = latencies.count / took_s
        p50_ms, p99_ms = (latencies.percentile_s(percent) * 1_000 for percent in (50, 99))
        if request.as_json:
            figures = {
                "callers": request.callers,
                "keys": keys,
                "seconds": round(took_s, 3),
                "pairs": latencies.count,
                "pairs_per_second": round(pairs_per_s, 1),
                "acquire_p50_ms": round(p50_ms, 3),
                "acquire_p99_ms": round(p99_ms, 3),
            }
            print(json.dumps(figures))
            return
        print(f"callers: {request.callers}, keys: {keys}, time: {took_s:.1f} s")
        print(f"acquired and released: {latencies.count:,} times, {pairs_per_s:,.0f} per second")
        print(f"time to acquire: p50 {p50_ms:.3g} ms, p99 {p99_ms:.3g} ms")


async def _prefix(client: ticketing.Client, name: str) -> bytes:
    """Return the prefix that the client's secret is restricted to, which may be empty."""
    try:
        await client.inspect(name)
    except AuthError as refusal:
        for prefix in prefixes_in(refusal):
            with suppress(AuthError):
                await client.inspect(own_key(prefix, name))
                return prefix
        raise needs_prefix(refusal) from None
    return b""


def _say_news(level: str, text: str) -> None:
    """Print the client's warnings, except those about waiting: the contention is deliberate."""
    if not text.startswith("still waiting for"):
        say_warning(level, text)


def bench(request: BenchRequest) -> int:
    """Benchmark the server and return the exit code, or -N if interrupted by signal N."""
    log.sink = _say_news
    return asyncio.run(_until_signal(request))


async def _until_signal(request: BenchRequest) -> int:
    loop = asyncio.get_running_loop()
    task = asyncio.create_task(_Bench(request).run())
    received: list[int] = []

    def interrupt(number: int) -> None:
        received.append(number)
        task.cancel()

    with suppress(NotImplementedError):  # On Windows, Ctrl-C cancels everything anyway.
        for number in ending_signals():
            loop.add_signal_handler(number, interrupt, number)
    try:
        await task
    except asyncio.CancelledError:
        if not received:
            raise
        return -received[0]
    except (TicketingError, BaseExceptionGroup) as error:
        reason: BaseException = error
        while isinstance(reason, BaseExceptionGroup):  # The errors of all callers.
            reason = reason.exceptions[0]
        if not isinstance(reason, TicketingError):
            raise
        return report(reason)
    return Exit.OK
