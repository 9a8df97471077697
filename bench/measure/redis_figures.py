"""Compares single servers with Redis and Valkey. The better of those two counts."""

from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager
from functools import partial

from measure import load, redis_servers, servers
from measure.clusters import SECRETS, Cluster
from measure.figure import (
    BEST,
    OURS,
    Figure,
    Gate,
    Plan,
    Round,
    in_turns,
    longest_ms,
    requests_per_s,
    server_cpu_us,
)
from measure.servers import Running

type Start = Callable[[Plan], AbstractContextManager[Running]]


def _beside_redis(plan: Plan, start: Start, in_flight: int) -> Iterator[Round]:
    with redis_servers.both() as peers, start(plan) as ours:
        sides = {
            name: partial(
                load.run, server, seconds=plan.seconds / 2, warmup=0.1, in_flight=in_flight
            )
            for name, server in {**peers, OURS: ours}.items()
        }
        yield from in_turns(sides, plan.rounds)


def _contended(plan: Plan) -> Iterator[Round]:
    kind = redis_servers.faster(in_flight=1)
    with (
        redis_servers.running(kind) as peer,
        servers.ticketing(plan.python, variables=SECRETS) as ours,
    ):
        sides = {
            name: partial(
                load.go_load,
                Cluster(library, (f"127.0.0.1:{server.port}",), (server.pid,), leader=0),
                plan.seconds * 2,
                job="contended",
                callers=8,
                hold="1ms",
            )
            for name, library, server in (
                (f"Redsync on {kind.name}", "redsync", peer),
                (OURS, OURS, ours),
            )
        }
        yield from in_turns(sides, plan.rounds)


def _cpu_figures(
    name: str, title: str, start: Start, gates: tuple[float, float], *needs: str
) -> Iterator[Figure]:
    for suffix, in_flight, gate in zip(("", "-one"), (64, 1), gates, strict=True):
        yield Figure(
            name + suffix,
            f"{title}, 50 × {in_flight}",
            BEST,
            server_cpu_us,
            "µs CPU per request",
            gate,
            at_least=False,
            measure=partial(_beside_redis, start=start, in_flight=in_flight),
            needs=("redis", *needs),
            table="server",
        )


def _with_table(table: str) -> Start:
    return lambda plan: servers.ticketing(plan.python, "--engine", table)


def _ticketingd(_plan: Plan) -> AbstractContextManager[Running]:
    return servers.ticketingd()


FIGURES = (
    *_cpu_figures("ticketingd", "`ticketingd`", _ticketingd, (0.12, 0.83), "ticketingd"),
    *_cpu_figures(
        "native", "compiled table", _with_table("native"), (0.18, 1.19), "compiled_table"
    ),
    *_cpu_figures("python", "Python table", _with_table("python"), (0.86, 1.39)),
    Figure(
        "contended-key",
        "one `ticketing-server`, held for 1 ms",
        BEST,
        requests_per_s,
        "per second",
        1,
        at_least=True,
        measure=_contended,
        needs=("redis", "go"),
        also=Gate(longest_ms, 1, at_least=False),
        table="contended",
    ),
)
