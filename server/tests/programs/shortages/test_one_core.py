"""Floods ticketingd on one core and a disk of 1 GiB, while a client renews many tickets."""

import json
import os
import shutil
import subprocess
import time
from contextlib import ExitStack
from pathlib import Path

import pytest
from ticketing_conformance.polling import WAIT_S
from ticketing_server.protocol import constants_gen as c

from tests.patience import wait_until_ready
from tests.plain_client import BATCH, PlainClient
from tests.programs.durable_servers import durable
from tests.programs.flood import flooder, frame
from tests.programs.marks import only_ticketingd
from tests.programs.servers import Cluster, gauge
from tools.builds.environments import ROOT
from tools.testing.small_disks import MIB, directory_bound, small_disk

pytestmark = [pytest.mark.slow, only_ticketingd("The Python server is too slow for this load.")]

TICKETS, LEASE_MS = 100_000, 30_000
FLOOD = ("--connections=8", "--in-flight=64", "--key-bytes=128", "--json")


def build_loadgen(folder: Path) -> Path:
    if shutil.which("gcc") is None or shutil.which("make") is None:
        pytest.skip("no gcc or no make: the load generator is in C")
    shutil.copytree(ROOT / "bench/loadgen", folder)
    subprocess.run(["make", "-sC", folder], check=True)
    return folder / "loadgen"


def hold(client: PlainClient, keys: range) -> list[bytes]:
    """Acquire keys, and return the requests that renew them."""
    lease, names = LEASE_MS.to_bytes(4), {1 + key: b"held/%027d" % key for key in keys}
    requests = [frame(c.OP_ACQUIRE, at, bytes(4) + lease + name) for at, name in names.items()]
    renewals = []
    for op, body in client.ask(requests):
        assert op == c.REPLY_GRANTED
        renewals.append(frame(c.OP_EXTEND, 1, body[8:16] + lease + names[int.from_bytes(body[:8])]))
    return renewals


@pytest.mark.parametrize("size", [1, 3])
def test_a_flood_fills_no_disk_and_costs_no_ticket(
    size: int, program: list[str], tmp_path: Path, request: pytest.FixtureRequest
) -> None:
    loadgen, core = build_loadgen(tmp_path / "loadgen"), max(os.sched_getaffinity(0))
    with ExitStack() as stack:
        disks = [stack.enter_context(small_disk(tmp_path / str(it), 1024)) for it in range(size)]
        cluster = Cluster(program, tmp_path)
        nodes = cluster.nodes if size > 1 else [durable(program, tmp_path / "0")]
        for node, disk in zip(nodes, disks, strict=True):
            node.program = [*disk.prefix, "taskset", "--cpu-list", str(core), *program]
            stack.enter_context(node)
        wait_until_ready(*nodes)
        leader = nodes[cluster.leader(WAIT_S) if size > 1 else 0]
        term, holder = gauge(leader, "raft_term"), stack.enter_context(flooder(leader))
        batches = [hold(holder, range(at, at + BATCH)) for at in range(0, TICKETS, BATCH)]
        seconds = request.config.getoption("--flood-seconds") or 20
        words = [loadgen, f"--port={leader.address[1]}", f"--seconds={seconds}", *FLOOD]
        flood = stack.enter_context(subprocess.Popen(words, stdout=subprocess.PIPE))
        stack.callback(flood.kill)
        most_bytes, due_s = 0, time.monotonic()
        while flood.poll() is None:
            for batch in batches:
                assert holder.execute(batch) == bytes([c.REPLY_EXTENDED]) * BATCH
                due_s += LEASE_MS / 3_000 / len(batches)
                while True:
                    most_bytes = max(most_bytes, *(disk.used_bytes() for disk in disks))
                    if time.monotonic() >= due_s:
                        break
                    time.sleep(0.01)
        assert flood.returncode == 0
        print(f"at most {most_bytes // MIB} MiB on a disk: {json.load(flood.stdout)}")
        assert most_bytes <= directory_bound(0)
        assert [gauge(node, "raft_term") for node in nodes] == [term] * size
        assert gauge(leader, "tickets") >= TICKETS
