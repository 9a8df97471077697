"""Measures how long Ticketing and etcd grant nothing after a fault, and how many locks they lose.

Each trial runs this module as a program, in namespaces of its own that have no route to the
outside. When that program ends, the kernel removes its processes, mounts and network devices.
"""

import json
import os
import shutil
import subprocess
import sys
import time
from collections.abc import Mapping, Sequence
from contextlib import ExitStack
from dataclasses import asdict
from datetime import UTC, datetime
from itertools import product
from pathlib import Path

from ticketing_conformance.cluster import network
from ticketing_server.driver.environment import clean_environment

from measure import clusters, failure_table, host, load, namespaces, release_build, servers, table
from measure.failure_table import ETCD, HOLDERS, PYTHON, TICKETINGD, Outcome, Trial
from measure.faults import FAULTS, start_name_servers
from measure.figure import Plan
from measure.servers import BenchError
from measure.slow_links import slow_links

ROUNDS = 3
#: Ticketing's default. Every watch must be longer, or it would miss lost locks.
LEASE_S = 30
#: Faults begin this far apart, so that the elections don't compete for the CPU.
STAGGER_S = 0.5
#: The time that the nodes get to adapt to slow links, before a further fault.
SETTLE_S = 8
BUSY_MAX = 0.8
SYSTEMS = {TICKETINGD: namespaces.Ticketing, PYTHON: namespaces.Ticketing, ETCD: namespaces.Etcd}
UNSHARE = ("unshare", "--net", "--mount", "--pid", "--kill-child", "--mount-proc")


def batches(
    rounds: int, faults: Sequence[str], systems: Sequence[str], size: int
) -> list[list[Trial]]:
    """Return all trials in batches of `size` faults, each on all systems.

    The long faults come first, so that they delay few batches. The systems take turns to begin.
    """
    groups = []
    for number, fault in product(range(1, rounds + 1), faults):
        first = number % len(systems)
        groups.append([Trial(number, fault, it) for it in (*systems[first:], *systems[:first])])
    groups.sort(key=lambda group: -FAULTS[group[0].fault].watch_s)
    return [
        [trial for group in groups[at : at + size] for trial in group]
        for at in range(0, len(groups), size)
    ]


def run(plan: Plan, faults: Sequence[str], systems: Sequence[str], logs: Path) -> list[str]:
    """Run the trials, print the report, and return the faults under which ticketingd did worse.

    The folder `logs` receives the report, the outcomes as JSON, and every log.
    """
    absent = [name for name in ("unshare", "strace", "go") if shutil.which(name) is None]
    if reason := network.missing() or (absent and f"install {' and '.join(absent)}"):
        raise BenchError(f"--only failures can't run here: {reason}")
    host.check_disk(plan.disk)
    print("bench: building the servers and the clients …", file=sys.stderr, flush=True)
    load.build_cluster_program()
    programs = {PYTHON: [plan.python, "-m", "ticketing_server"]}
    where = host.describe(plan.python, plan.disk)
    if PYTHON in systems:
        where["compiled_table"] = servers.compiled_table_version() or "missing"
    if TICKETINGD in systems:
        where[TICKETINGD] = release_build.version()
        if not where[TICKETINGD]:
            raise BenchError(release_build.MISSING)
        programs[TICKETINGD] = [release_build.program()]
    if ETCD in systems:
        programs[ETCD] = [load.build_etcd()]
        where[ETCD] = clusters.etcd_version(load.build_etcd())
    outcomes: dict[Trial, Outcome] = {}
    began, busiest = time.monotonic(), 0.0
    work = batches(plan.rounds, faults, systems, len(os.sched_getaffinity(0)))
    for number, batch in enumerate(work, 1):
        print(f"failures {number}/{len(work)}: logs in {logs}", file=sys.stderr, flush=True)
        found, busy = _side_by_side(batch, programs, plan.disk, logs)
        outcomes |= found
        busiest = max(busiest, busy)
    where |= {"rounds": str(plan.rounds), "duration": f"{time.monotonic() - began:.0f} s"}
    where["cpu_use"] = f"{busiest:.0%} in the busiest batch"
    saved = {"machine": where, "failures": failure_table.as_json(outcomes)}
    (logs / "table.json").write_text(json.dumps(saved, indent=1) + "\n", encoding="utf-8")
    if busiest > BUSY_MAX:
        where["cpu_use"] += "; THE HOST WAS TOO BUSY, so the times include waits for the CPU"
    report = "\n".join([*table.facts(where), "", *failure_table.lines(outcomes), ""])
    (logs / "table.md").write_text(report, encoding="utf-8")
    print(f"{report}\nSaved as {logs / 'table.json'}")
    if worse := failure_table.worse_rows(outcomes):
        print(f"ticketingd did worse than the Python nodes under: {', '.join(worse)}")
    return worse


def _side_by_side(
    trials: Sequence[Trial], programs: Mapping[str, Sequence[str]], disk: Path, logs: Path
) -> tuple[dict[Trial, Outcome], float]:
    """Return the trials' outcomes, and the share of the CPU that was in use during the faults.

    No fault begins until every cluster is up, because starting takes much CPU time.
    """
    environment = clean_environment() | namespaces.ENVIRONMENT
    imports = (str(load.BENCH), os.environ.get("PYTHONPATH"))
    environment["PYTHONPATH"] = os.pathsep.join(filter(None, imports))
    with servers.folder_on(disk.resolve()) as data, ExitStack() as stack:
        processes = {}
        for trial in trials:
            folders = (str(data / trial.folder), str(logs / trial.folder))
            arguments = [json.dumps(asdict(trial)), *folders, *programs[trial.system]]
            process = subprocess.Popen(
                [*UNSHARE, sys.executable, "-m", __name__, *arguments],
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                text=True,
                env=environment,
            )
            processes[trial] = stack.enter_context(process)
            stack.callback(process.kill)

        def answer(trial: Trial) -> str:
            output = processes[trial].stdout
            if output is None or not (line := output.readline()):
                raise BenchError(f"a trial failed; see above, and {logs / trial.folder}")
            return str(line)

        for trial in trials:
            answer(trial)
        began, idle_before = time.monotonic(), host.idle_seconds()
        for trial in trials:
            print("begin", file=processes[trial].stdin, flush=True)
            time.sleep(STAGGER_S)
        outcomes = {trial: Outcome(**json.loads(answer(trial))) for trial in trials}
        return outcomes, 1 - (host.idle_seconds() - idle_before) / (time.monotonic() - began)


def _run_trial(trial: Trial, data: Path, logs: Path, program: Sequence[str]) -> Outcome:
    fault, system = FAULTS[trial.fault], trial.system
    for folder in (data, logs, Path("/run/netns")):
        folder.mkdir(parents=True, exist_ok=True)
    # Every trial has the same process id, and therefore the same names for its nodes' namespaces.
    subprocess.run(["mount", "-t", "tmpfs", "none", "/run/netns"], check=True)
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
    nodes = SYSTEMS[system](program, data, logs, named=fault.uses_dns)
    if fault.uses_dns:
        start_name_servers(nodes, data)
    for slot in namespaces.SLOTS:
        nodes.start(slot)
    if fault.uses_dns:
        # The leader's slot decides which nodes need a look-up, so it must not be left to chance.
        nodes.make_leader((trial.number - 1) % clusters.NODES)
    nodes.wait_for_leader()
    print("ready", flush=True)
    input()

    peer = ETCD if system == ETCD else "ticketing"
    command = [str(load.CLUSTER_PROGRAM), "watch", f"-peer={peer}", f"-burst={fault.burst}"]
    command += [
        f"-endpoints={','.join(nodes.clients)}",
        f"-holders={HOLDERS}",
        f"-lease={LEASE_S}s",
    ]
    events = logs / "clients.txt"
    with events.open("wb") as output, (logs / "clients.log").open("wb") as log:
        if fault.has_two_halves:
            subprocess.Popen(command, stdout=log, stderr=log)
            command = [*nodes.network.inside(namespaces.REMOTE), *command]
        clients = subprocess.Popen(command, stdout=output, stderr=log)
    deadline = time.monotonic() + servers.START_SECONDS
    while " granted " not in events.read_text(encoding="utf-8"):
        if clients.poll() is not None or time.monotonic() > deadline:
            raise BenchError("nothing was granted before the fault")
        time.sleep(0.2)
    with ExitStack() as stack:
        if fault.round_trip_s:
            stack.enter_context(slow_links(nodes.network, namespaces.SLOTS, fault.round_trip_s))
            time.sleep(SETTLE_S)
        leader = nodes.wait_for_leader()
        began = time.time()
        note = f"{fault.title}\nleader: node{leader}\nbegan: {datetime.fromtimestamp(began, UTC)}\n"
        (logs / "fault.txt").write_text(note, encoding="utf-8")
        stack.enter_context(fault.stage(nodes, leader))
        time.sleep(max(0, began + fault.watch_s - time.time()))
        if clients.poll() is not None:
            raise BenchError("the clients' program exited")
        clients.kill()
        clients.wait()
    return Outcome.of(events.read_text(encoding="utf-8").splitlines(), began, began + fault.watch_s)


if __name__ == "__main__":
    _json, _data, _logs, *_program = sys.argv[1:]
    _trial = Trial(**json.loads(_json))
    try:
        print(json.dumps(asdict(_run_trial(_trial, Path(_data), Path(_logs), _program))))
    except (BenchError, network.NoNetwork) as error:
        sys.exit(f"bench: {_trial.folder}: {error}")
