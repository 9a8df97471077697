"""Compares clusters of both servers with etcd.

The nodes and the load share all cores. Both clusters of a row stay up for all its rounds, and one
is idle while the other is measured.
"""

from collections.abc import Iterator
from contextlib import nullcontext
from functools import partial
from itertools import count
from typing import Any

from measure import clusters, load, release_build
from measure.figure import Figure, Gate, Plan, Round, in_turns, p50_ms, p99_ms, requests_per_s

#: A run lasts this many times the plan's seconds. Shorter runs give unsteady rates.
LENGTH = 5


def beside_etcd(
    plan: Plan,
    program: str = "",
    *,
    slower: bool = False,
    tls: bool = False,
    **options: Any,
) -> Iterator[Round]:
    """Load etcd and Ticketing in turns. Without a `program`, the nodes are Python nodes."""
    prefix = load.SLOWER_DISK if slower else ()

    def run(cluster: clusters.Cluster, seeds: Iterator[int]) -> dict[str, Any]:
        return load.go_load(cluster, plan.seconds * LENGTH, seed=next(seeds), **options)

    with (
        clusters.certificates() if tls else nullcontext() as files,
        clusters.etcd(load.build_etcd(), plan.disk, prefix, files) as peer,
        clusters.ticketing(
            plan.python, plan.disk, prefix=prefix, program=program, tls=files
        ) as ours,
    ):
        sides = {each.protocol: partial(run, each, count(1)) for each in (peer, ours)}
        yield from in_turns(sides, plan.rounds)


def _ticketingd_beside_etcd(plan: Plan, **options: Any) -> Iterator[Round]:
    return beside_etcd(plan, release_build.program(), **options)


def _callers(callers: int) -> str:
    return f"{callers} caller{'s' * (callers > 1)}"


def _python_figure(callers: int, gate: float) -> Figure:
    return Figure(
        f"cluster-{callers}",
        _callers(callers),
        "etcd",
        requests_per_s,
        "per second",
        gate,
        at_least=True,
        measure=partial(beside_etcd, callers=callers),
        needs=("go", "etcd"),
        on_disk=True,
        table="cluster",
    )


def _ticketingd_figure(name: str, title: str, gate: float, table: str, **options: Any) -> Figure:
    return Figure(
        f"ticketingd-cluster-{name}",
        f"three `ticketingd`, {title}",
        "etcd",
        requests_per_s,
        "per second",
        gate,
        at_least=True,
        measure=partial(_ticketingd_beside_etcd, **options),
        needs=("go", "etcd", "ticketingd"),
        on_disk=True,
        table=table,
    )


def _callers_figures(
    gates: dict[int, float], *, slower: bool = False, tls: bool = False
) -> Iterator[Figure]:
    """Yield a row of ticketingd for each number of callers in `gates`."""
    table = "ticketingd-cluster" if slower or tls else "plain-cluster"
    for callers, gate in gates.items():
        name = f"{'tls-' * tls}{'slow-' * slower}{callers}"
        title = f"{_callers(callers)}{', TLS' * tls}{', slower disk' * slower}"
        yield _ticketingd_figure(name, title, gate, table, callers=callers, slower=slower, tls=tls)


FIGURES = (
    _python_figure(1, 0.9),
    _python_figure(8, 2.5),
    _python_figure(64, 3.2),
    *_callers_figures({1: 2.5, 8: 6, 64: 8}, tls=True),
    *_callers_figures({1: 2.5, 8: 6, 64: 8}),
    *_callers_figures({1: 1.3, 8: 2.1, 64: 4.2}, slower=True),
    Figure(
        "ticketingd-cluster-random",
        "three `ticketingd`, 500 requests a second at random, slower disk",
        "etcd",
        p50_ms,
        "ms",
        0.7,
        at_least=False,
        measure=partial(_ticketingd_beside_etcd, slower=True, job="arrivals", rate=500, callers=64),
        needs=("go", "etcd", "ticketingd"),
        on_disk=True,
        also=Gate(p99_ms, 0.5, at_least=False),
        table="ticketingd-cluster-arrivals",
    ),
    _ticketingd_figure("hand-offs", "released at once", 8, "contended", job="contended", callers=8),
)
