"""Measures how long a herd of clients takes to come back after the leader is killed."""

import json
import os
import resource
from collections.abc import Iterator
from functools import partial
from operator import itemgetter
from signal import SIGKILL
from statistics import median
from typing import Any

from bench.soak.herd import describe_losses, go_clients
from measure import clusters, release_build
from measure.figure import OURS, Figure, Plan, Round, in_turns
from measure.servers import BenchError

CLIENTS = 9990
PYTHON = "Python nodes"
ROUNDS_MAX = 3


def fail_over(plan: Plan, program: str, clients: int = CLIENTS) -> dict[str, float]:
    """Kill a new cluster's leader while each client holds a ticket. Return when they were back."""
    with clusters.ticketing(plan.python, plan.disk, program=program) as cluster:
        url = f"ticketing://{','.join(cluster.addresses)}"
        with go_clients(url, "", f"-clients={clients}", secret=clusters.SECRET) as herd:
            assert herd.stdout is not None
            print(file=herd.stdin, flush=True)
            os.kill(cluster.pids[cluster.leader], SIGKILL)
            result = json.load(herd.stdout)
    return summarise(result, program, clients)


def summarise(result: dict[str, Any], program: str, clients: int) -> dict[str, float]:
    """Return a round's figures. Only the Python nodes, which have no `program`, may lose leases."""
    back, lost = result["back_s"], result["lost"]
    # A client that is back can still lose its lease, and then counts twice.
    if not back or len(back) + lost < clients or (program and lost):
        counts = f"{len(back)} of {clients} came back, and {describe_losses(result['losses'])}"
        raise BenchError(f"with {program or PYTHON}, {counts}")
    return {"half_s": median(back), "last_s": max(back), "lost": lost}


def _measure(plan: Plan) -> Iterator[Round]:
    _, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (hard, hard))
    sides = {
        PYTHON: partial(fail_over, plan, ""),
        OURS: partial(fail_over, plan, release_build.program()),
    }
    yield from in_turns(sides, min(plan.rounds, ROUNDS_MAX))


FIGURE = Figure(
    "herd",
    f"three `ticketingd`, {CLIENTS:,} clients",
    PYTHON,
    itemgetter("last_s"),
    "s",
    5,
    at_least=False,
    measure=_measure,
    needs=("go", "ticketingd"),
    on_disk=True,
    is_absolute=True,
    table="herd",
)
