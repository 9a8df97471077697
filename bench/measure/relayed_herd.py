"""Blocks the leader's client port while a herd of Go clients holds tickets, and lists the losses.

Run it as root in the folder `bench`: `python -m measure.relayed_herd`. The variable TICKETINGD
chooses the build. The exit code is 1 if a ticket is lost, or if a relay outlasts a failover.
"""

import argparse
import json
import os
import resource
import subprocess
import sys
import tempfile
from collections.abc import Sequence
from pathlib import Path

from bench.soak.herd import describe_losses, go_clients, print_return
from measure import clusters, namespaces, release_build
from measure.failures import UNSHARE
from measure.faults import FAULTS


def _parse() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--clients", type=int, default=4000)
    parser.add_argument("--lease", type=float, default=30, metavar="SECONDS")
    parser.add_argument(
        "--seconds", type=float, default=120, help="by default, until relays have ended twice"
    )
    parser.add_argument("--fault", choices=("client-port", "killed"), default="client-port")
    parser.add_argument("--python", action="store_true", help="use Python nodes")
    return parser.parse_args()


def _watch(options: argparse.Namespace, program: Sequence[str], data: Path, logs: Path) -> bool:
    """Stage the fault, print what happened, and return whether the herd came through."""
    Path("/run/netns").mkdir(exist_ok=True)
    subprocess.run(["mount", "-t", "tmpfs", "none", "/run/netns"], check=True)
    nodes = namespaces.Ticketing(program, data, logs, named=False)
    for slot in namespaces.SLOTS:
        nodes.start(slot)
    nodes.wait_for_leader()
    url = f"ticketing://{','.join(nodes.clients)}"
    flags = [f"-clients={options.clients}", f"-lease={options.lease}s", f"-stay={options.seconds}s"]
    with go_clients(url, "", *flags, secret=clusters.SECRET) as herd:
        assert herd.stdout is not None
        leader = nodes.wait_for_leader()
        with FAULTS[options.fault].stage(nodes, leader):
            print(file=herd.stdin, flush=True)
            report = herd.stdout.readline()
        others = set(namespaces.SLOTS) - {leader}
        relays = sum(nodes.metric(slot, "ticketing_relayed_connections") for slot in others)
    (logs / "herd.json").write_text(report, encoding="utf-8")
    result = json.loads(report)
    print_return(result["back_s"], options.clients)
    print(f"longest time without a connection: {result['pause_s']:.1f} s")
    print(f"relays at the end: {relays:.0f}")
    print(describe_losses(result["losses"]))
    has_stray_relays = options.fault == "killed" and relays > 0
    return len(result["back_s"]) == options.clients and not (result["lost"] or has_stray_relays)


def main() -> int:
    """Run the test once, in namespaces that end with it."""
    options = _parse()
    program = (
        [sys.executable, "-m", "ticketing_server"] if options.python else [release_build.program()]
    )
    if "RELAYED_HERD_DATA" not in os.environ:
        _, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
        resource.setrlimit(resource.RLIMIT_NOFILE, (hard, hard))
        with tempfile.TemporaryDirectory() as data:
            given = {"RELAYED_HERD_DATA": data, "TICKETINGD": program[0], "no_proxy": "*"}
            return subprocess.call(
                [*UNSHARE, sys.executable, *sys.orig_argv[1:]], env=os.environ | given
            )
    logs = Path(tempfile.mkdtemp(prefix="relayed-herd-"))
    print(f"The nodes' logs and the list of losses go to {logs}", flush=True)
    return 0 if _watch(options, program, Path(os.environ["RELAYED_HERD_DATA"]), logs) else 1


if __name__ == "__main__":
    sys.exit(main())
