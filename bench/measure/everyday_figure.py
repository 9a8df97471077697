"""Compares `ticketingd` with the locks that people would choose instead, through Go clients.

All systems stay up for all rounds, and the others are idle while one is measured.
"""

import os
from collections.abc import Callable, Iterator, Sequence
from contextlib import AbstractContextManager, ExitStack, closing, contextmanager
from dataclasses import dataclass
from functools import partial
from operator import itemgetter
from typing import Any

from ticketing_server.testing import ServerProcess

from measure import clusters, load, postgresql, redis_servers, release_build, zookeeper
from measure.clusters import Cluster
from measure.figure import BEST, OURS, Figure, Plan, Round, in_turns, longest_ms, requests_per_s

#: A run lasts this many times the plan's seconds.
LENGTH = 2
#: The loads in which each caller has its own key, with the number of callers.
OWN_KEYS = {"1 caller": 1, "8 callers": 8, "64 callers": 64}
ONE_KEY = "8 on one key"
LONGEST_WAIT = "its longest wait, ms"


@dataclass(frozen=True, slots=True)
class System:
    """A way to lock, which has one row in the table."""

    name: str
    title: str
    survives: str
    """The failures of servers that a held lock outlasts."""
    needs: str
    """As in `Figure.needs`."""
    start: Callable[[Plan], AbstractContextManager[Cluster]]


def _three_ticketingd(plan: Plan) -> AbstractContextManager[Cluster]:
    return clusters.ticketing(plan.python, plan.disk, program=release_build.program())


@contextmanager
def _ticketingd_in_memory(_plan: Plan) -> Iterator[Cluster]:
    with closing(ServerProcess(env=clusters.SECRETS)) as server:
        server.program = [release_build.program()]
        server.start()
        yield Cluster(OURS, (f"127.0.0.1:{server.address[1]}",), (server.pid,), leader=0)


def _etcd(plan: Plan) -> AbstractContextManager[Cluster]:
    return clusters.etcd(load.build_etcd(), plan.disk)


@contextmanager
def _warm_zookeeper(plan: Plan) -> Iterator[Cluster]:
    with zookeeper.running(plan.disk) as cluster:
        # The JVM needs this time to compile the code for both kinds of load.
        load.go_load(cluster, 25 * plan.seconds, callers=64)
        load.go_load(cluster, 5 * plan.seconds, callers=8, job="contended")
        yield cluster


@contextmanager
def _redlock(plan: Plan, *, is_synced: bool) -> Iterator[Cluster]:
    start = partial(redis_servers.running, redis_servers.REDIS, plan.disk if is_synced else None)
    with ExitStack() as stack:
        nodes = [stack.enter_context(start()) for _ in range(clusters.NODES)]
        for node in nodes:  # Like the other systems, they may use every core.
            os.sched_setaffinity(node.pid, os.sched_getaffinity(0))
        addresses = tuple(f"127.0.0.1:{node.port}" for node in nodes)
        yield Cluster("redsync", addresses, tuple(node.pid for node in nodes), leader=0)


_DURABLE = "one node down, and any restarts"
SYSTEMS = (
    System(OURS, "three `ticketingd`", _DURABLE, "ticketingd", _three_ticketingd),
    System("etcd", "three etcd", _DURABLE, "etcd", _etcd),
    System("zookeeper", "three ZooKeeper", _DURABLE, "zookeeper", _warm_zookeeper),
    System(
        "redlock", "Redlock on three Redis", _DURABLE, "redis", partial(_redlock, is_synced=True)
    ),
    System(
        "redlock-in-memory",
        "Redlock without a disk",
        "one node down, but not every restart",
        "redis",
        partial(_redlock, is_synced=False),
    ),
    System(
        "ticketingd-in-memory",
        "one `ticketingd` in memory",
        "no restart",
        "ticketingd",
        _ticketingd_in_memory,
    ),
    System(
        "postgresql",
        "PostgreSQL's advisory locks",
        "no restart, and no broken connection",
        "postgresql",
        lambda _plan: postgresql.running(),
    ),
)


def _run(cluster: Cluster, seconds: float) -> dict[str, Any]:
    """Return the pairs of lock and unlock per second for each load, and the longest wait."""
    own_keys = {
        name: requests_per_s(load.go_load(cluster, seconds, callers=callers)) / 2
        for name, callers in OWN_KEYS.items()
    }
    # This job counts only the grants, so its rate is already one of pairs.
    one_key = load.go_load(cluster, seconds, callers=8, job="contended")
    return {**own_keys, ONE_KEY: requests_per_s(one_key), LONGEST_WAIT: longest_ms(one_key)}


def compare(plan: Plan, systems: Sequence[System] = SYSTEMS) -> Iterator[Round]:
    """Start those of the systems that are installed, and load them in turns."""
    with ExitStack() as stack:
        sides = {
            each.name: partial(_run, stack.enter_context(each.start(plan)), LENGTH * plan.seconds)
            for each in systems
            if each.needs not in plan.missing
        }
        yield from in_turns(sides, plan.rounds)


FIGURE = Figure(
    "everyday",
    "an everyday load",
    BEST,
    itemgetter("64 callers"),
    "pairs a second with 64 callers",
    gate=None,
    at_least=True,
    measure=compare,
    needs=("go",),
    optional=tuple(system.needs for system in SYSTEMS),
    on_disk=True,
    table="everyday",
)
