"""Runs the load generator and the Go cluster benchmark, and parses their JSON output."""

import json
import os
import shutil
import subprocess
import sys
from functools import cache
from pathlib import Path
from typing import Any

from ticketing_server.driver.environment import clean_environment

from measure.clusters import Cluster
from measure.servers import GENERATOR_CPU, SERVER_CPU, BenchError, Running

BENCH = Path(__file__).resolve().parents[1]
FOLDER = BENCH / "loadgen"
CLUSTER_SOURCES = BENCH / "clients" / "cluster"
CLUSTER_PROGRAM = CLUSTER_SOURCES / "build" / "cluster"
BUILD_SECONDS_MAX = 600
RUN_SECONDS_MAX = 300
CLUSTER_CONNECTIONS = 64
#: If a leader gets too little CPU time, it may be replaced. The failure is then printed, and the
#: run is repeated.
TRIES = 3
#: A command prefix that adds 2 ms to every sync, as on a cloud disk.
SLOWER_DISK = (str(FOLDER / "slowsync"), "2000")
GO_MISSING = (
    "GO IS MISSING: the cluster load driver is written in Go, so no cluster is measured.\n"
    "Install it and run again:  https://go.dev/dl"
)


def build() -> None:
    """Compile the load generator if its sources have changed."""
    try:
        done = subprocess.run(
            ["make", "--silent", "-C", str(FOLDER)], capture_output=True, text=True, check=False
        )
    except FileNotFoundError as error:
        raise BenchError("building the load generator needs make and GCC 16") from error
    if done.returncode != 0:
        raise BenchError(f"the load generator does not compile:\n{done.stdout}{done.stderr}")


def go_version() -> str:
    """Return the Go version, or "" if Go isn't installed."""
    if shutil.which("go") is None:
        return ""
    done = subprocess.run(
        ["go", "env", "GOVERSION"], capture_output=True, text=True, timeout=60, check=True
    )
    return done.stdout.strip()


def build_cluster_program() -> None:
    """Compile the Go program that uses clusters, unless it is already up to date."""
    _build_go(CLUSTER_SOURCES, CLUSTER_PROGRAM)


@cache
def build_etcd() -> str:
    """Compile the etcd that `bench/etcd/go.mod` pins, if necessary, and return its path."""
    program = BENCH / "etcd" / "build" / "etcd"
    _build_go(BENCH / "etcd", program)
    return str(program)


def _build_go(sources: Path, program: Path) -> None:
    command = ["go", "build", "-C", str(sources), "-buildvcs=false", "-o", str(program), "."]
    done = subprocess.run(
        command, capture_output=True, text=True, timeout=BUILD_SECONDS_MAX, check=False
    )
    if done.returncode != 0:
        raise BenchError(f"{sources} does not compile:\n{done.stderr}")


def ceiling(seconds: float) -> float:
    """Return the generator's own requests per second, against a server that only answers."""
    mirror = subprocess.Popen([FOLDER / "mirror"], stdout=subprocess.PIPE, text=True)
    try:
        os.sched_setaffinity(mirror.pid, {SERVER_CPU})
        assert mirror.stdout is not None
        port = int(mirror.stdout.readline())
        return float(run(Running("ticketing", port, mirror.pid), seconds=seconds)["requests_per_s"])
    finally:
        mirror.kill()
        mirror.communicate()


def run(server: Running, **options: str | float) -> dict[str, Any]:
    """Run the load generator against `server`, and return its measurements.

    `options` are the generator's command-line options, with underscores instead of hyphens.
    """
    command = [str(FOLDER / "loadgen"), "--json", "--protocol", server.protocol]
    command += ["--port", str(server.port), "--server-pid", str(server.pid)]
    command += ["--unlock", server.unlock] if server.unlock else []
    command += ["--cpu", str(GENERATOR_CPU), *_flags(options)]
    figures = _figures_of(command, clean_environment())
    if figures["job"] != "hold":
        _check_requests(figures)
    return figures


def _flags(options: dict[str, Any]) -> list[str]:
    return [f"--{name.replace('_', '-')}={value}" for name, value in options.items()]


def cluster_pairs(cluster: Cluster, **options: str | float) -> dict[str, Any]:
    """Run the load generator against a Ticketing cluster's leader, without CPU pinning."""
    command = [str(FOLDER / "loadgen"), "--json", "--cluster", ",".join(cluster.addresses)]
    command += ["--server-pid", ",".join(map(str, cluster.pids)), "--warmup", "0.5"]
    command += _flags({"connections": CLUSTER_CONNECTIONS, **options})
    return _of_cluster(cluster, command)


def go_load(cluster: Cluster, seconds: float, **options: str | float) -> dict[str, Any]:
    """Load a cluster through its Go client. `options` are those of `cluster load`.

    The callers connect to the leader, because a peer's follower would have to forward requests.
    Redlock has no leader, so its callers connect to every server.
    """
    is_leaderless = cluster.protocol == "redsync"
    endpoints = cluster.addresses if is_leaderless else [cluster.addresses[cluster.leader]]
    command = [str(CLUSTER_PROGRAM), "load", f"-peer={cluster.protocol}", f"-time={seconds:f}s"]
    command += [f"-endpoints={','.join(endpoints)}"]
    command += [f"-server-pids={','.join(map(str, cluster.pids))}"]
    command += [f"-ca={cluster.ca}"] if cluster.ca else []
    return _of_cluster(cluster, [*command, *_flags(options)])


def _of_cluster(cluster: Cluster, command: list[str]) -> dict[str, Any]:
    environment = {**clean_environment(), **cluster.variables}
    for _ in range(TRIES - 1):
        try:
            return _check_requests(_figures_of(command, environment))
        except BenchError as error:
            print(f"retrying because {error}", file=sys.stderr, flush=True)
    return _check_requests(_figures_of(command, environment))


def _figures_of(command: list[str], environment: dict[str, str]) -> dict[str, Any]:
    done = subprocess.run(
        command,
        capture_output=True,
        text=True,
        timeout=RUN_SECONDS_MAX,
        check=False,
        env=environment,
    )
    if done.returncode != 0:
        raise BenchError(f"{' '.join(command)}\nended with {done.returncode}: {done.stderr}")
    figures: dict[str, Any] = json.loads(done.stdout)
    return figures


def _check_requests(figures: dict[str, Any]) -> dict[str, Any]:
    if not figures["requests"]:
        raise BenchError(
            f"no reply from {figures['protocol']} within the measured time: this host is"
            " too busy to measure on, or --seconds is too short"
        )
    return figures
