"""Compares `ticketingd --data-dir` with other single servers that sync before they reply.

These servers may use both cores, because some of them sync on a second thread.
"""

import os
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager
from functools import partial
from operator import itemgetter
from typing import Any

from ticketing_server.testing import ServerProcess

from measure import load, redis_servers, release_build, servers
from measure.figure import BEST, OURS, Figure, Gate, Plan, Round, in_turns, requests_per_s
from measure.servers import Running

PYTHON = "compiled table"


@contextmanager
def _durable(plan: Plan, name: str) -> Iterator[Running]:
    with servers.folder_on(plan.disk) as folder, closing(ServerProcess()) as server:
        if name == PYTHON:
            servers.configure(server, plan.python, ["--engine=native"])
        else:
            server.program = [release_build.program()]
        server.arguments = [*server.arguments, f"--data-dir={folder}"]
        server.start()
        yield Running("ticketing", server.address[1], server.pid)


def _run(plan: Plan, server: Running, in_flight: int) -> dict[str, Any]:
    # A run must be long enough to include its share of new segments and snapshots.
    measured = load.run(server, seconds=2 * plan.seconds, warmup=0.2, in_flight=in_flight)
    os.sync()
    return measured | {"mb": servers.peak_mb(server.pid)}


def _compare(plan: Plan, in_flight: int, *, with_redis: bool) -> Iterator[Round]:
    with ExitStack() as stack:
        starts = {PYTHON: _durable(plan, PYTHON)}
        if with_redis:
            starts = {it.name: redis_servers.running(it, plan.disk) for it in redis_servers.KINDS}
        starts[OURS] = _durable(plan, OURS)
        running = {name: stack.enter_context(start) for name, start in starts.items()}
        sides = {name: partial(_run, plan, it, in_flight) for name, it in running.items()}
        yield from in_turns(sides, plan.rounds)


def _figure(name: str, in_flight: int, gate: float, peer: str) -> Figure:
    return Figure(
        name,
        f"`ticketingd --data-dir`, 50 × {in_flight}",
        BEST,
        requests_per_s,
        "per second",
        gate,
        at_least=True,
        measure=partial(_compare, in_flight=in_flight, with_redis=peer == "redis"),
        needs=("ticketingd", peer),
        on_disk=True,
        also=Gate(itemgetter("mb"), 10.0, at_least=False, is_absolute=True, unit="MB"),
        table="disk",
    )


FIGURES = (
    _figure("ticketingd-disk", 64, 3, "compiled_table"),
    _figure("ticketingd-disk-one", 1, 1, "redis"),
)
