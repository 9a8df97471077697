"""Loads three `ticketingd` and one Redis for long, while both hold many other locks."""

from collections.abc import Iterator
from functools import partial
from operator import itemgetter
from typing import Any

from measure import clusters, load, redis_servers, release_build, servers
from measure.figure import BEST, OURS, Figure, Gate, Plan, Round, in_turns, requests_per_s

#: A run lasts this many times the plan's seconds, so that it includes its snapshots.
LENGTH = 20
ROUNDS_MAX = 3
#: For each number of other locks, the least ratio to Redis, and the most MB of a node.
GOALS = {0: (1.5, 10), 100_000: (1.5, 45), 1_000_000: (1, 300)}


def _load(held: int) -> dict[str, Any]:
    return {"connections": 50, "in_flight": 64, "hold": held, "lease_ms": 600_000}


def run(plan: Plan, program: str, held: int) -> dict[str, Any]:
    """Load a new cluster. The result includes the peak memory of its largest node."""
    limit = f"--max-held-keys={2 * max(GOALS)}"
    with clusters.ticketing(plan.python, plan.disk, limit, program=program) as cluster:
        measured = load.cluster_pairs(cluster, seconds=LENGTH * plan.seconds, **_load(held))
        return measured | {"mb": max(map(servers.peak_mb, cluster.pids))}


def _beside_redis(plan: Plan, held: int) -> Iterator[Round]:
    kind = redis_servers.faster(**_load(held))
    with redis_servers.running(kind) as peer:
        sides = {
            kind.name: partial(load.run, peer, seconds=LENGTH * plan.seconds, **_load(held)),
            OURS: partial(run, plan, release_build.program(), held),
        }
        yield from in_turns(sides, min(plan.rounds, ROUNDS_MAX))


FIGURES = tuple(
    Figure(
        f"steady-{held}",
        f"{held:,} other locks",
        BEST,
        requests_per_s,
        "per second",
        ratio,
        at_least=True,
        measure=partial(_beside_redis, held=held),
        needs=("ticketingd", "redis"),
        on_disk=True,
        also=Gate(itemgetter("mb"), most_mb, at_least=False, is_absolute=True, unit="MB"),
        table="steady",
    )
    for held, (ratio, most_mb) in GOALS.items()
)
