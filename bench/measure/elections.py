"""Freezes the leader again and again, and counts the failovers that split the vote.

Run it as root in the folder `bench`: `python -m measure.elections`. The exit code is 1 if a
failover elects no leader.
"""

import argparse
import os
import random
import shlex
import subprocess
import sys
import tempfile
import time
from contextlib import ExitStack
from pathlib import Path
from signal import SIGCONT, SIGSTOP
from statistics import median

from measure import clusters, namespaces, release_build
from measure.failures import SETTLE_S, UNSHARE
from measure.faults import slow_syncs
from measure.servers import BenchError
from measure.slow_links import slow_links

_DATA = "ELECTIONS_DATA"
_LOOK_S = 0.05
_REST_S = (1.5, 2.0)
"""The thawed node catches up meanwhile. The time varies, so that no timer keeps its phase."""


def _parse() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--failovers", type=int, default=40)
    parser.add_argument("--round-trip-ms", type=float, default=200)
    parser.add_argument("--sync-ms", type=float, default=0, help="add this time to every sync")
    parser.add_argument(
        "--node",
        action="append",
        type=shlex.split,
        metavar="COMMAND",
        help="the server, instead of ticketingd; if given again, the slots take them in turn",
    )
    options = parser.parse_args()
    if options.failovers < 1:
        parser.error(f"--failovers must be greater than 0 (got {options.failovers})")
    if len(options.node or ()) > clusters.NODES:
        parser.error(f"--node may be given {clusters.NODES} times (got {len(options.node)})")
    return options


def _fail_over(nodes: namespaces.Ticketing) -> tuple[float, bool]:
    """Return the seconds until a successor has applied an entry, and whether the vote split."""
    nodes.wait_for_leader()
    time.sleep(random.uniform(*_REST_S))
    leader = nodes.wait_for_leader()
    term = nodes.metric(leader, "ticketing_raft_term")
    commit = nodes.metric(leader, "ticketing_raft_commit_index")
    nodes.processes[leader].send_signal(SIGSTOP)
    began = time.monotonic()
    while time.monotonic() - began < clusters.LEADER_SECONDS:
        time.sleep(_LOOK_S)
        for slot in set(namespaces.SLOTS) - {leader}:
            leads = nodes.metric(slot, "ticketing_raft_is_leader")
            if leads and nodes.metric(slot, "ticketing_raft_applied_index") > commit:
                seconds = time.monotonic() - began
                is_split = nodes.metric(slot, "ticketing_raft_term") > term + 1
                nodes.processes[leader].send_signal(SIGCONT)
                return seconds, is_split
    raise BenchError(f"no successor within {clusters.LEADER_SECONDS:.0f} s")


def _measure(options: argparse.Namespace, data: Path, logs: Path) -> str:
    Path("/run/netns").mkdir(exist_ok=True)
    subprocess.run(["mount", "-t", "tmpfs", "none", "/run/netns"], check=True)
    programs = options.node or [[release_build.program()]]
    nodes = namespaces.Ticketing(programs[0], data, logs, named=False)
    for slot in namespaces.SLOTS:
        nodes.programs[slot] = programs[slot % len(programs)]
        nodes.start(slot)
    nodes.wait_for_leader()
    with ExitStack() as stack:
        round_trip_s = options.round_trip_ms / 1e3
        stack.enter_context(slow_links(nodes.network, namespaces.SLOTS, round_trip_s))
        if options.sync_ms:
            pids = [process.pid for process in nodes.processes.values()]
            stack.enter_context(slow_syncs(pids, options.sync_ms / 1e3))
        time.sleep(SETTLE_S)
        seconds, splits = zip(*(_fail_over(nodes) for _ in range(options.failovers)), strict=True)
    return (
        f"{sum(splits)} of {len(splits)} failovers split the vote;"
        f" they took {median(seconds):.2f} s ({min(seconds):.2f}–{max(seconds):.2f})"
    )


def main() -> int:
    """Measure once, in namespaces that end with the run."""
    options = _parse()
    if _DATA not in os.environ:
        with tempfile.TemporaryDirectory() as data:
            given = {_DATA: data, "no_proxy": "*"}
            if not options.node:
                given["TICKETINGD"] = release_build.program()
            command = [*UNSHARE, sys.executable, *sys.orig_argv[1:]]
            return subprocess.call(command, env=os.environ | given)
    logs = Path(tempfile.mkdtemp(prefix="elections-"))
    print(f"The nodes' logs go to {logs}", flush=True)
    print(_measure(options, Path(os.environ[_DATA]), logs))
    return 0


if __name__ == "__main__":
    try:
        sys.exit(main())
    except BenchError as error:
        sys.exit(f"bench: {error}")
