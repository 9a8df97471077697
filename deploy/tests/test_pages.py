"""Tests that the commands in the operator documentation work as written."""

from __future__ import annotations

import json
import re
import shlex
from pathlib import Path
from urllib.request import urlopen

import ticketing.sync
from containers import DEPLOY, START_TIMEOUT_S, Container, loopback_addresses, running

BASIC_SERVER = (
    "import sys; sys.modules['grpc'] = None;"
    " from ticketing_server.cli import main; sys.exit(main(sys.argv[1:]))"
)
"""Python code that starts a server as if the `admin` extra weren't installed.

The first example in docs/cluster.md must work without that extra.
"""


def test_the_first_cluster_needs_no_extra_and_survives_its_leader(
    native: Path | None, tmp_path: Path
) -> None:
    page = (DEPLOY.parent / "docs" / "cluster.md").read_text()
    section = page.partition("\n## Your first cluster")[2].partition("\n## ")[0]
    variables = dict(re.findall(r"\b(TICKETING_\w+)=(\S+)", section))
    commands = re.findall(r"^ticketing-server (.*)$", section, re.MULTILINE)
    assert len(commands) == 3
    # Use a random loopback address, so that the port numbers in the documentation don't clash with
    # ports already in use.
    (address,) = loopback_addresses(1)
    start = ["ticketingd"] if native else ["python", "-c", BASIC_SERVER]
    nodes = [
        Container(
            name=f"node{slot}",
            address=address,
            command=[*start, *shlex.split(command)],
            program=native,
            environment=variables,
            replaced={"127.0.0.1": address, f"node{slot}": str(tmp_path / f"node{slot}")},
            log=tmp_path / f"{slot}.log",
            http_port=int(re.findall(r"--http-listen [\d.]+:(\d+)", command)[0]),
        )
        for slot, command in enumerate(commands)
    ]
    with running(nodes):
        url = nodes[0].translate(variables["TICKETING_URL"])
        with (
            ticketing.sync.connect(url, secret=variables["TICKETING_SECRET"]) as client,
            client.acquire("orders/42", lease=3_600) as ticket,
        ):
            with urlopen(f"http://{address}:{nodes[0].http_port}/status") as status:
                leader = nodes[json.load(status)["node"]["leader_slot"]]
            leader.process.kill()
            with client.acquire("orders/43", wait_timeout=START_TIMEOUT_S) as later:
                assert later.token > ticket.token
            assert client.try_acquire("orders/42") is None
        assert "ticketing://" not in nodes[0].log.read_text(), "one node's URL misleads"
        assert any("leader_changed" in node.log.read_text() for node in nodes)
