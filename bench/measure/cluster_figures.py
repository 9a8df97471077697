"""Benchmarks for servers that write to disk: clusters and a standalone durable server.

The nodes and the load share all cores. Both clusters of a row stay up for all its rounds, and one
is idle while the other is measured.
"""

from __future__ import annotations

import os
from collections.abc import Iterator
from contextlib import nullcontext
from functools import partial
from itertools import count
from typing import Any

from measure import clusters, load, other_servers, servers
from measure.figure import (
    OURS,
    Figure,
    Gate,
    Plan,
    Round,
    in_turns,
    p50_ms,
    p99_ms,
    requests_per_s,
    server_cpu_us,
)
from tools import released

RELEASE = "e7edcf54"


def beside_etcd(
    plan: Plan, *, slower: bool = False, tls: bool = False, length: float = 1, **options: Any
) -> Iterator[Round]:
    """Load etcd and Ticketing in turns. Each run lasts `length` times the plan's seconds."""
    prefix = load.SLOWER_DISK if slower else ()

    def run(cluster: clusters.Cluster, seeds: Iterator[int]) -> dict[str, Any]:
        return load.go_load(cluster, plan.seconds * length, seed=next(seeds), **options)

    with (
        clusters.certificates() if tls else nullcontext() as files,
        clusters.etcd(load.build_etcd(), plan.disk, prefix, files) as peer,
        clusters.ticketing(
            plan.python, plan.disk, prefix=prefix, program=plan.program, tls=files
        ) as ours,
    ):
        sides = {each.protocol: partial(run, each, count(1)) for each in (peer, ours)}
        yield from in_turns(sides, plan.rounds)


def beside_release(plan: Plan) -> Iterator[Round]:
    """Load a released cluster and today's in turns. Each has its own compiled table."""
    checkout = released.export(RELEASE)
    table = checkout.with_name(f"{RELEASE}-table")
    if not (table / "ticketing_engine").exists():
        other_servers.install_table(plan.python, checkout, table)
    imports = f"PYTHONPATH={checkout / 'server' / 'src'}{os.pathsep}{table}"
    start = partial(clusters.ticketing, plan.python, plan.disk, "--engine", "native")
    with start(prefix=("env", imports)) as old, start() as ours:
        sides = {
            name: partial(load.cluster_pairs, cluster, in_flight=16, seconds=plan.seconds)
            for name, cluster in ((RELEASE, old), (OURS, ours))
        }
        yield from in_turns(sides, plan.rounds)


def both_engines(plan: Plan, **options: Any) -> Iterator[Round]:
    """Run the same workload on two clusters, one per lock table implementation."""
    for _ in range(plan.rounds):
        runs = {}
        for name in ("python", "native"):
            with clusters.ticketing(plan.python, plan.disk, "--engine", name) as cluster:
                runs[name] = load.cluster_pairs(cluster, seconds=plan.seconds, **options)
        yield runs


def durable(plan: Plan) -> Iterator[Round]:
    """Run the same workload on an in-memory server and a durable server."""
    options: dict[str, Any] = {"connections": 64, "in_flight": 16, "seconds": plan.seconds}
    for _ in range(plan.rounds):
        with servers.ticketing(plan.python) as memory:
            first = load.run(memory, **options)
        with servers.folder_on(plan.disk) as folder:
            data = ("--data-dir", str(folder / "data"))
            with servers.ticketing(plan.python, *data) as on_disk:
                second = load.run(on_disk, **options)
        yield {"memory": first, "durable": second}


def _etcd_figure(name: str, title: str, gate: float | None, table: str, **options: Any) -> Figure:
    return Figure(
        name,
        title,
        "etcd",
        OURS,
        requests_per_s,
        "per second",
        gate,
        at_least=True,
        measure=partial(beside_etcd, **options),
        needs=("go", "etcd"),
        on_disk=True,
        table=table,
    )


def _callers_figure(
    callers: int, gate: float | None, *, slower: bool = False, tls: bool = False
) -> Figure:
    name = f"cluster-{'tls-' * tls}{'slow-' * slower}{callers}"
    title = f"{callers} caller{'s' * (callers > 1)}{', TLS' * tls}{', slower disk' * slower}"
    table = "python-cluster" if slower or tls else "cluster"
    return _etcd_figure(name, title, gate, table, callers=callers, slower=slower, tls=tls)


def _engines_figure(name: str, key_bytes: str) -> Figure:
    keys = f"keys of {key_bytes.replace('-', ' to ')} bytes"
    return Figure(
        name,
        f"3 nodes, fsync, 64 × 16 in flight, {keys}: Python → compiled table",
        "python",
        "native",
        server_cpu_us,
        "µs CPU per request",
        0.7,
        at_least=False,
        measure=partial(both_engines, in_flight=16, key_bytes=key_bytes),
        needs=("engine",),
        on_disk=True,
    )


FIGURES: tuple[Figure, ...] = (
    _callers_figure(1, 0.9),
    _callers_figure(8, 2.5),
    _callers_figure(64, 3.2),
    *(_callers_figure(callers, None, tls=True) for callers in (1, 8, 64)),
    _callers_figure(1, 1.0, slower=True),
    _callers_figure(8, 2.1, slower=True),
    _callers_figure(64, 3.8, slower=True),
    Figure(
        "cluster-random",
        "500 requests a second at random, slower disk",
        "etcd",
        OURS,
        p50_ms,
        "ms",
        0.8,
        at_least=False,
        measure=partial(beside_etcd, slower=True, length=3, job="arrivals", rate=500, callers=64),
        needs=("go", "etcd"),
        on_disk=True,
        also=Gate(p99_ms, 0.5, at_least=False),
        table="arrivals",
    ),
    _etcd_figure(
        "cluster-hand-offs",
        "three nodes, released at once",
        3.8,
        "python-contended",
        job="contended",
        callers=8,
    ),
    Figure(
        "cluster-pipelined",
        "three nodes, 64 × 16",
        RELEASE,
        OURS,
        requests_per_s,
        "per second",
        1,
        at_least=True,
        measure=beside_release,
        needs=("engine",),
        on_disk=True,
        table="pipelined",
    ),
    _engines_figure("cluster-engines", "10"),
    _engines_figure("cluster-engines-mixed", "8-40"),
    Figure(
        "cluster-contended",
        "3 nodes, fsync, 1 × 64 in flight on 32 contended keys",
        "python",
        "native",
        requests_per_s,
        "requests/s",
        None,
        at_least=True,
        measure=partial(both_engines, job="contended", keys=32, connections=1, in_flight=64),
        needs=("engine",),
        on_disk=True,
    ),
    Figure(
        "durable",
        "1 server, 64 × 16 in flight",
        "memory",
        "durable",
        requests_per_s,
        "requests/s",
        None,
        at_least=True,
        measure=durable,
        on_disk=True,
    ),
)
