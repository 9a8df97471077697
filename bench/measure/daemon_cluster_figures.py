"""Compares three `ticketingd` with etcd, and measures their memory while a follower is down."""

from __future__ import annotations

import os
from collections.abc import Iterator
from dataclasses import replace
from functools import partial
from operator import itemgetter
from signal import SIGKILL, SIGSTOP, Signals
from typing import Any

from measure import cluster_figures, clusters, daemon, load
from measure.daemon_figures import resident_mb
from measure.figure import OURS, Figure, Gate, Plan, Round, p99_ms

LOAD: dict[str, Any] = {"connections": 50, "in_flight": 64}
#: The tables of these rows begin with this name, and so do the rows themselves.
NAME = "ticketingd-cluster"


def _memory(plan: Plan, signal: Signals) -> Iterator[Round]:
    """Measure each node's peak under load, after a follower has got `signal`."""
    for _ in range(plan.rounds):
        with clusters.ticketing(plan.python, plan.disk, program=daemon.program()) as whole:
            slots = sorted(range(clusters.NODES), key=lambda slot: slot != whole.leader)
            os.kill(whole.pids[slots.pop()], signal)
            addresses, pids = (
                tuple(whole.addresses[slot] for slot in slots),
                tuple(whole.pids[slot] for slot in slots),
            )
            idle = resident_mb(pids[0], "VmRSS")
            rest = replace(whole, addresses=addresses, pids=pids, leader=0)
            run = load.cluster_pairs(rest, seconds=3 * plan.seconds, **LOAD)
            leader, *followers = (resident_mb(pid, "VmHWM")["mb"] for pid in pids)
        peaks = {"leader_mb": leader, "follower_mb": max(followers), "mb": max(leader, *followers)}
        yield {"start": idle, OURS: run | peaks}


def _like(name: str, gate: float, table: str = NAME, also: Gate | None = None) -> Figure:
    """Return the row of the Python nodes with this name, for ticketingd and with its own goals."""
    [row] = (row for row in cluster_figures.FIGURES if row.name == f"cluster-{name}")
    return replace(
        row,
        name=f"{NAME}-{name}",
        title=f"three `ticketingd`, {row.title.removeprefix('three nodes, ')}",
        gate=gate,
        also=also,
        measure=lambda plan: row.measure(replace(plan, program=daemon.program())),
        needs=(*row.needs, "ticketingd"),
        table=table,
    )


def _memory_figure(suffix: str, title: str, signal: Signals) -> Figure:
    return Figure(
        f"{NAME}-memory{suffix}",
        title,
        "start",
        OURS,
        itemgetter("mb"),
        "MB",
        10.0,
        at_least=False,
        measure=partial(_memory, signal=signal),
        needs=("ticketingd",),
        on_disk=True,
        is_absolute=True,
        table=f"{NAME}-memory",
    )


FIGURES = (
    *(
        _like(f"{tls}{callers}", gate)
        for tls in ("tls-", "")
        for callers, gate in ((1, 2.5), (8, 6), (64, 8))
    ),
    _like("slow-1", 1.3),
    _like("slow-8", 2.1),
    _like("slow-64", 4.2),
    _like("random", 0.7, f"{NAME}-arrivals", Gate(p99_ms, 0.5, at_least=False)),
    _like("hand-offs", 8, "contended"),
    _memory_figure("-killed", "a follower is killed", SIGKILL),
    _memory_figure("-frozen", "a follower is frozen", SIGSTOP),
)
