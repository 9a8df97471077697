"""Lists all benchmarks, and defines those that compare two workloads on one server."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import ExitStack
from functools import partial
from operator import itemgetter
from typing import Any

from measure import (
    clients,
    cluster_figures,
    command,
    daemon_cluster_figures,
    daemon_figures,
    disk_figures,
    hand_off_figures,
    herd_figure,
    large_table_figures,
    load,
    redis_figures,
    servers,
    steady_figures,
)
from measure.figure import Figure, Plan, Round, rss_mb, server_cpu_us

#: The default limits are too low for 10^6 held tickets and the measured requests.
WIDE_LIMITS = ("--max-held-keys", "2000000", "--max-waiters", "2000000")


def two_loads(
    first: tuple[str, dict[str, Any]], second: tuple[str, dict[str, Any]], engine: str
) -> Callable[[Plan], Iterator[Round]]:
    """Return a function that alternates between two workloads on the same server."""

    def measure(plan: Plan) -> Iterator[Round]:
        with servers.ticketing(plan.python, "--engine", engine, *WIDE_LIMITS) as ours:
            for _ in range(plan.rounds):
                yield {
                    name: load.run(ours, seconds=plan.seconds, **options)
                    for name, options in (first, second)
                }

    return measure


def both_engines(**options: Any) -> Callable[[Plan], Iterator[Round]]:
    """Return a function that runs a workload on each lock table implementation in turn."""

    def measure(plan: Plan) -> Iterator[Round]:
        with ExitStack() as stack:
            start = stack.enter_context
            tables = {
                name: start(servers.ticketing(plan.python, "--engine", name))
                for name in ("python", "native")
            }
            for _ in range(plan.rounds):
                yield {
                    name: load.run(server, seconds=plan.seconds, **options)
                    for name, server in tables.items()
                }

    return measure


def memory_held(plan: Plan, key_bytes: str) -> Iterator[Round]:
    """Compare a server's memory usage when idle and when holding 10^5 tickets."""
    for _ in range(plan.rounds):
        with servers.ticketing(plan.python) as ours:
            idle = load.run(ours, job="hold", hold=1, connections=1, in_flight=1)
        with servers.ticketing(plan.python) as ours:
            held = load.run(ours, job="hold", hold=100_000, key_bytes=key_bytes)
        yield {"idle": idle, "held": held}


def memory_of_a_million(plan: Plan, key_bytes: str) -> Iterator[Round]:
    """Measure a fresh server's memory usage as 10^6 tickets are acquired and released."""
    for _ in range(plan.rounds):
        with servers.ticketing(plan.python) as ours:
            kib = load.run(ours, job="hold", hold=1_000_000, key_bytes=key_bytes)["server_rss_kib"]
        kib["growth"] = kib["filled"] - kib["opened"]
        yield {when: {"mb": value * 1024 / 1e6} for when, value in kib.items()}


def memory_of_distinct_keys(plan: Plan) -> Iterator[Round]:
    """Measure memory usage before and after locking 10^6 distinct keys.

    The baseline is taken after repeatedly locking a few keys. Each benchmark round uses a fresh
    server.
    """
    few = {"connections": 1, "in_flight": 64}
    for _ in range(plan.rounds):
        with servers.ticketing(plan.python) as ours:
            yield {
                "before": load.run(ours, requests=200_000, **few),
                "after": load.run(ours, requests=2_000_000, distinct_keys=True, **few),
            }


def _engine_figure(name: str, title: str, gate: float, **options: Any) -> Figure:
    return Figure(
        name,
        title,
        "python",
        "native",
        server_cpu_us,
        "µs CPU per request",
        gate,
        at_least=False,
        measure=both_engines(**options),
        needs=("engine",),
    )


def _cpu_figure(
    name: str,
    title: str,
    gate: float | None,
    first: tuple[str, dict[str, Any]],
    second: tuple[str, dict[str, Any]],
    engine: str = "auto",
) -> Figure:
    return Figure(
        name,
        title,
        first[0],
        second[0],
        server_cpu_us,
        "µs CPU per request",
        gate,
        at_least=False,
        measure=two_loads(first, second, engine),
    )


def _waiters(in_flight: int) -> dict[str, Any]:
    """Return the options for a workload where all callers compete for the same ten keys.

    The warm-up is long enough for 10^5 callers to join the queues.
    """
    return {
        "job": "contended",
        "keys": 10,
        "in_flight": in_flight,
        "wait_ms": 600_000,
        "warmup": 5,
    }


def _memory_figures(suffix: str, key_bytes: str) -> tuple[Figure, ...]:
    keys = f"keys of {key_bytes.replace('-', ' to ')} bytes"
    return (
        Figure(
            f"memory-held{suffix}",
            f"RSS idle → 10^5 tickets held, {keys}",
            "idle",
            "held",
            rss_mb("filled"),
            "MB",
            50.0,
            at_least=False,
            measure=partial(memory_held, key_bytes=key_bytes),
            is_absolute=True,
        ),
        Figure(
            f"memory-million{suffix}",
            f"RSS idle → its growth with 10^6 tickets (MB equal bytes per ticket), {keys}",
            "opened",
            "growth",
            itemgetter("mb"),
            "MB",
            150.0,
            at_least=False,
            measure=partial(memory_of_a_million, key_bytes=key_bytes),
            is_absolute=True,
        ),
        Figure(
            f"memory-returned{suffix}",
            f"RSS before → after 10^6 tickets were held and released, {keys}",
            "opened",
            "emptied",
            itemgetter("mb"),
            "MB",
            1.2,
            at_least=False,
            measure=partial(memory_of_a_million, key_bytes=key_bytes),
        ),
    )


FIGURES: tuple[Figure, ...] = (
    *steady_figures.FIGURES,
    *large_table_figures.FIGURES,
    *redis_figures.FIGURES,
    *daemon_figures.FIGURES,
    *disk_figures.FIGURES,
    *cluster_figures.FIGURES,
    *daemon_cluster_figures.FIGURES,
    herd_figure.FIGURE,
    *clients.figures(),
    command.FIGURE,
    _cpu_figure(
        "contended",
        "uncontended → contended: 320 keys, 10 waiters each",
        2.0,
        ("uncontended", {}),
        ("contended", {"job": "contended", "keys": 320}),
    ),
    _cpu_figure(
        "contended-mixed",
        "the same, keys of 8 to 40 bytes",
        2.0,
        ("uncontended", {"key_bytes": "8-40"}),
        ("contended", {"job": "contended", "keys": 320, "key_bytes": "8-40"}),
    ),
    *(
        _cpu_figure(
            name,
            f"{table}, hand-offs of a lock → of a semaphore with limit 3",
            2.0,
            ("lock", {"job": "contended", "keys": 320}),
            ("semaphore", {"job": "contended", "keys": 320, "limit": 3}),
            engine,
        )
        for name, table, engine in (
            ("semaphore", "default table", "auto"),
            ("semaphore-python", "Python table", "python"),
        )
    ),
    _engine_figure("engines", "lock table in Python → compiled, 50 × 64", 0.5, in_flight=64),
    _engine_figure(
        "engines-contended",
        "the same, contended: 320 keys, 10 waiters each",
        0.25,
        job="contended",
        keys=320,
    ),
    _cpu_figure(
        "queue-growth",
        "10 keys with 10 → 10^4 waiters each",
        1.5,
        ("10 waiters", _waiters(2)),
        ("10^4 waiters", _waiters(2000)),
    ),
    _cpu_figure(
        "key-growth",
        "10^3 → 10^6 other keys held",
        1.5,
        ("10^3 keys", {"hold": 1000, "lease_ms": 3_600_000}),
        ("10^6 keys", {"hold": 1_000_000, "lease_ms": 3_600_000}),
    ),
    _cpu_figure(
        "lease-spread",
        "1 → 10^5 different leases and waits in use",
        1.5,
        ("one", {}),
        ("10^5", {"lease_spread": 100_000}),
    ),
    *_memory_figures("", "10"),
    *_memory_figures("-mixed", "8-40"),
    Figure(
        "memory-distinct",
        "RSS before → after 10^6 distinct keys, at most 64 held",
        "before",
        "after",
        rss_mb("emptied"),
        "MB",
        1.1,
        at_least=False,
        measure=memory_of_distinct_keys,
    ),
    *hand_off_figures.FIGURES,
)
