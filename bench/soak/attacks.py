"""Tests whether a misbehaving client can slow down other clients.

One client puts as much load on the server as the limits allow. Meanwhile, a well-behaved client
acquires and releases locks. The exit code is 0 if the well-behaved client's latency stays low, its
connection stays open, and a cluster keeps its leader. Run this on an otherwise idle host: all
nodes share one disk, so another program's writes delay all of them at once.

With --max-memory, the test is instead whether the servers survive under a memory cap of that size.
"""

import argparse
import json
import multiprocessing
import os
import re
import sys
import tempfile
import time
from collections.abc import Iterator
from contextlib import closing, contextmanager
from statistics import median

from ticketing_server.settings.values import parse_size
from ticketing_server.testing import ServerProcess, running_cluster

from bench.measure import release_build
from bench.soak import capped
from bench.soak.attackers import ATTACKS, IDLE_CONNECTIONS, LEASES, MEMORY_ATTACKS
from bench.soak.raw_client import Connection, Victim, victim_of
from bench.soak.steal import StealMeter

MODES = ("memory", "durable", "cluster")
TICKETINGD = "ticketingd"
"""The mode that attacks ticketingd, and compares it with the mode `memory`."""
NOISE_MS = 0.5
"""How much higher the p99 of ticketingd may be. This allows for scheduling noise."""
P99_MS_MAX = 10.0
LONGEST_FACTOR = 5
"""How many times slower than the 99th percentile limit any single request may be.

The percentile limit alone would miss a long stall, because a stall delays only one request.
"""
PAUSE_S = 0.002
REST_S = 3.0
"""How long the well-behaved client keeps acquiring locks after an attack has ended."""
ATTACK_S = 120.0
"""The time limit for an attack."""
_SYNCS = re.compile(r'wal_fsync_duration_seconds_bucket\{le="(?:0\.025|\+Inf)"\} (\S+)')


@contextmanager
def serving(mode: str, table: str) -> Iterator[ServerProcess]:
    """Start a server or a cluster, and yield the process that serves clients."""
    # Allow one more key for the well-behaved client, and one for the attacker to wait for.
    settings = {"max_held_keys": str(LEASES + 2), "max_connections": str(IDLE_CONNECTIONS + 1)}
    if mode == TICKETINGD:
        server = ServerProcess(env=None, **settings)
        server.program = [release_build.program()]
        with server:
            yield server
        return
    settings |= {"engine": table, "listen_v3": "127.0.0.1:0"}
    if mode == "cluster":
        with running_cluster(3, **settings) as cluster:
            yield cluster.nodes[cluster.leader()]
        return
    with tempfile.TemporaryDirectory(prefix="ticketing-attacks-") as folder:
        if mode == "durable":
            settings["data_dir"] = folder
        with ServerProcess(env=None, **settings) as server:
            yield server


@contextmanager
def own_core(server_pid: int) -> Iterator[None]:
    """Give a server one core, and leave the others to this process and those that it starts."""
    cores = os.sched_getaffinity(0)
    os.sched_setaffinity(server_pid, {min(cores)})
    os.sched_setaffinity(0, cores - {min(cores)} or cores)
    try:
        yield
    finally:
        os.sched_setaffinity(0, cores)


def measure(name: str, victim: Victim, *, has_priority: bool = False) -> list[float]:
    """Run an attack, and return the well-behaved client's sorted latencies in ms.

    If that client `has_priority`, it never waits for the attacker to leave a core.
    """
    took: list[float] = []
    attacker = multiprocessing.get_context("spawn").Process(target=ATTACKS[name], args=(victim,))
    with closing(Connection(victim.address, 1)) as quiet:
        attacker.start()
        try:
            if has_priority and attacker.pid:
                os.sched_setscheduler(attacker.pid, os.SCHED_IDLE, os.sched_param(0))
            ends_s = time.monotonic() + ATTACK_S
            while time.monotonic() < ends_s:
                took += quiet.hold_and_release(b"quiet")
                if attacker.exitcode is not None:
                    ends_s = min(ends_s, time.monotonic() + REST_S)
                time.sleep(PAUSE_S)
            if attacker.exitcode != 0:
                raise ChildProcessError("the attacker failed or did not finish in time")
        finally:
            attacker.kill()
            attacker.join()
    return sorted(took)


def judge(mode: str, name: str, took: list[float], p99_max_ms: float) -> bool:
    """Print a latency summary and return whether the latencies are within the limits."""
    p99 = p99_of(took)
    times = f"p50 {took[len(took) // 2]:6.2f}  p99 {p99:7.2f}  most {took[-1]:7.1f} ms"
    print(f"{mode:8} {name:24} {times}  of {len(took)}", flush=True)
    return p99 <= p99_max_ms and took[-1] <= LONGEST_FACTOR * p99_max_ms


def p99_of(took: list[float]) -> float:
    """Return the 99th percentile of sorted latencies."""
    return took[len(took) * 99 // 100]


def keeps_up(name: str, p99s_ms: dict[str, list[float]]) -> bool:
    """Return whether ticketingd was as responsive as ticketing-server, if both were measured.

    `p99s_ms` has each mode's 99th percentile for every round. Their medians are compared.
    """
    if not (p99s_ms.get(TICKETINGD) and p99s_ms.get("memory")):
        return True
    ours, reference = median(p99s_ms[TICKETINGD]), median(p99s_ms["memory"])
    is_good = ours <= reference + NOISE_MS
    ratio = f"p99 {ours:.2f} ms, × {ours / reference:.2f} of memory mode"
    print(f"{TICKETINGD:8} {name}: {ratio}{'' if is_good else ', NOT MET'}", flush=True)
    return is_good


def withstands(
    server: ServerProcess, mode: str, name: str, p99_max_ms: float, p99s_ms: list[float]
) -> bool:
    """Attack a server, and return whether it stayed responsive and remained the leader.

    The measured 99th percentile is added to `p99s_ms`.
    """
    is_ticketingd = mode == TICKETINGD
    before = {} if is_ticketingd else json.loads(server.get("/status"))
    steal = StealMeter()
    victim = Victim(server.address, ("", 0), b"") if is_ticketingd else victim_of(server)
    is_in_memory = mode in ("memory", TICKETINGD)
    if is_in_memory:
        # These servers are so quick that waits for a core would make up most of the p99.
        with own_core(server.pid):
            took = measure(name, victim, has_priority=True)
    else:
        took = measure(name, victim)
    p99s_ms.append(p99_of(took))
    is_good = judge(mode, name, took, p99_max_ms)
    if not is_good:
        print(f"{mode:8} {name}: missed a limit; CPU steal time was {steal.lap()}")
    if not is_in_memory:
        quick, total = map(float, _SYNCS.findall(server.get("/metrics")))
        if quick < total:
            print(f"{mode:8} {name}: {total - quick:.0f} of {total:.0f} syncs took over 25 ms")
        term = json.loads(server.get("/status"))["node"]["term"]
        if term != before["node"]["term"]:
            print(f"{mode:8} {name}: the attack caused an election")
            return False
    return is_good


def main() -> int:
    """Run the selected attacks (all by default). Return 1 if any test failed."""
    parser = argparse.ArgumentParser(prog="attacks", description=__doc__)
    names = [*ATTACKS, *MEMORY_ATTACKS]
    parser.add_argument("--only", action="append", choices=names, help="run only this attack")
    modes = (*MODES, TICKETINGD)
    parser.add_argument("--mode", action="append", choices=modes, help="test only this mode")
    parser.add_argument(
        "--engine", default="auto", choices=("auto", "native", "python"), help="the lock table"
    )
    parser.add_argument("--p99-ms", type=float, default=P99_MS_MAX, help="the highest p99 (10)")
    parser.add_argument(
        "--rounds", type=int, default=1, help="how often the modes take turns for each attack (1)"
    )
    parser.add_argument(
        "--max-memory", type=parse_size, metavar="SIZE", help="cap each server's memory"
    )
    parser.add_argument(
        "--seconds",
        type=float,
        default=ATTACK_S,
        help="with --max-memory, when to stop an attack that reaches no limit (120)",
    )
    given = parser.parse_args()
    if given.max_memory is not None:
        trial = capped.Trial(given.max_memory, given.engine, given.seconds)
        return 0 if trial.run_all(given.mode or modes, given.only or names) else 1
    if MEMORY_ATTACKS.keys() & set(given.only or ()):
        parser.error(f"{', '.join(MEMORY_ATTACKS)} need --max-memory")
    if given.rounds < 1:
        parser.error("--rounds must be at least 1")
    is_good = True
    for name in given.only or ATTACKS:
        p99s_ms: dict[str, list[float]] = {mode: [] for mode in given.mode or modes}
        for mode in given.rounds * list(p99s_ms):
            if mode == TICKETINGD and name.endswith("_v3"):
                print(f"{mode:8} {name}: skipped, because ticketingd has no version 3")
                continue
            # Flush earlier writes now, so that the kernel doesn't do so during the measurement.
            os.sync()
            try:
                with serving(mode, given.engine) as server:
                    is_good &= withstands(server, mode, name, given.p99_ms, p99s_ms[mode])
            except OSError as error:
                print(f"{mode:8} {name}: the measurement failed: {error}", flush=True)
                is_good = False
        is_good &= keeps_up(name, p99s_ms)
    return 0 if is_good else 1


if __name__ == "__main__":
    sys.exit(main())
