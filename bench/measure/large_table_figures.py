"""Measures what a large table costs `ticketingd`: its snapshots, and leases that end together."""

import os
import subprocess
import time
from collections.abc import Iterator
from contextlib import closing
from functools import partial
from operator import itemgetter
from pathlib import Path
from signal import SIGCONT, SIGSTOP
from typing import Any

from ticketing_server.driver.environment import clean_environment
from ticketing_server.testing import ServerProcess

from measure import clusters, load, release_build
from measure.figure import OURS, Figure, Gate, Plan, Round, in_turns, longest_ms
from measure.servers import BenchError

HELD = 990_000
#: A run lasts this many times the plan's seconds, and each node must make that many snapshots.
LENGTH, SNAPSHOTS_MIN = 75, 3
LEASE_S = 4
CONTROL = "control"


def _metric(server: ServerProcess, name: str) -> float:
    return float(server.get("/metrics").partition(f"\nticketing_{name} ")[2].split()[0])


def _under_load(plan: Plan, held: int, seconds: float) -> dict[str, Any]:
    with clusters.ticketing(
        plan.python, plan.disk, prefix=load.SLOWER_DISK, program=release_build.program()
    ) as cluster:
        term = _metric(cluster.nodes[cluster.leader], "raft_term")
        measured = load.cluster_pairs(
            cluster,
            seconds=seconds,
            connections=50,
            in_flight=64,
            hold=held,
            key_bytes=128,
            lease_ms=600_000,
        )
        elections = max(_metric(node, "raft_term") for node in cluster.nodes) - term
        # One snapshot falls into the time in which the table is filled.
        made = min(_metric(node, "snapshot_duration_seconds_count") for node in cluster.nodes) - 1
    if held and made < SNAPSHOTS_MIN:
        raise BenchError(f"a node made only {made:.0f} snapshots; raise --seconds")
    return measured | {"elections": elections, "snapshots": made}


def _snapshots(plan: Plan) -> Iterator[Round]:
    sides = {
        CONTROL: partial(_under_load, plan, 0, LENGTH * plan.seconds / 5),
        OURS: partial(_under_load, plan, HELD, LENGTH * plan.seconds),
    }
    return in_turns(sides, min(plan.rounds, 3))


def _cpu_ns(pid: int) -> int:
    return int(Path(f"/proc/{pid}/schedstat").read_text().split()[0])


def _end_together(count: int) -> dict[str, Any]:
    """Freeze a server until its leases are over, and return the CPU time that ending one takes."""
    with closing(ServerProcess()) as server:
        server.program = [release_build.program()]
        server.start()
        words = [str(load.FOLDER / "loadgen"), "--job=hold", f"--port={server.address[1]}"]
        words += [f"--hold={count}", f"--lease-ms={LEASE_S * 1000}", f"--seconds={LEASE_S}"]
        with subprocess.Popen(words, env=clean_environment()) as holder:
            while _metric(server, "tickets") < count:
                if holder.poll() is not None:
                    raise BenchError("the first leases ended before the last began")
                time.sleep(0.05)
            os.kill(server.pid, SIGSTOP)
            holder.kill()
        time.sleep(LEASE_S)
        before_ns = _cpu_ns(server.pid)
        os.kill(server.pid, SIGCONT)
        while _metric(server, "tickets"):
            time.sleep(0.2)
        return {"cpu_ns": (_cpu_ns(server.pid) - before_ns) / count}


def _leases(plan: Plan) -> Iterator[Round]:
    sides = {CONTROL: partial(_end_together, HELD // 10), OURS: partial(_end_together, HELD)}
    return in_turns(sides, plan.rounds)


FIGURES = (
    Figure(
        "large-snapshots",
        f"three `ticketingd` on a slower disk, longest wait with 0 and {HELD:,} long keys held",
        CONTROL,
        longest_ms,
        "ms",
        300,
        at_least=False,
        measure=_snapshots,
        needs=("ticketingd",),
        table="large",
        on_disk=True,
        is_absolute=True,
        also=Gate(itemgetter("elections"), 0, at_least=False, is_absolute=True, unit="elections"),
    ),
    Figure(
        "large-expiry",
        f"`ticketingd`, {HELD // 10:,} and {HELD:,} leases end together",
        CONTROL,
        itemgetter("cpu_ns"),
        "ns CPU per lease",
        None,
        at_least=False,
        measure=_leases,
        needs=("ticketingd",),
        table="large",
    ),
)
