"""Tests the smallest cluster: three nodes with only the settings that they must have."""

from pathlib import Path
from urllib.request import urlopen

import pytest
import ticketing.sync
from containers import IMAGES, START_TIMEOUT_S, TICKETINGD, Container, loopback_addresses, running

BASIC_SERVER = (
    "import sys; sys.modules['grpc'] = None;"
    " from ticketing_server.cli import main; sys.exit(main(sys.argv[1:]))"
)
"""Python code that starts a server as if the `admin` extra weren't installed."""


def leads(node: Container) -> bool:
    with urlopen(f"http://{node.address}:{node.http_port}/metrics") as metrics:
        return b"\nticketing_raft_is_leader 1" in metrics.read()


@pytest.mark.parametrize("program", IMAGES)
def test_the_smallest_cluster_needs_no_extra_and_survives_its_leader(
    program: str, tmp_path: Path
) -> None:
    variables = {
        "TICKETING_SECRET": "what-clients-know",
        "TICKETING_CLUSTER_SECRET": "what-only-nodes-know",
        "TICKETING_CLUSTER": ",".join(f"127.0.0.1:600{n}/127.0.0.1:500{n}" for n in range(3)),
    }
    (address,) = loopback_addresses(1)
    start = [TICKETINGD] if program == TICKETINGD else ["python", "-c", BASIC_SERVER]
    nodes = [
        Container(
            name=f"node{slot}",
            address=address,
            command=[*start, f"--slot={slot}", f"--data-dir={tmp_path / str(slot)}"],
            environment=variables | {"TICKETING_HTTP_LISTEN": f"127.0.0.1:700{slot}"},
            replaced={"127.0.0.1": address},
            log=tmp_path / f"{slot}.log",
            http_port=7000 + slot,
        )
        for slot in range(3)
    ]
    with running(nodes):
        url = nodes[0].translate("ticketing://127.0.0.1:5000,127.0.0.1:5001,127.0.0.1:5002")
        with (
            ticketing.sync.connect(url, secret=variables["TICKETING_SECRET"]) as client,
            client.acquire("orders/42", lease=3_600) as ticket,
        ):
            (leader,) = filter(leads, nodes)
            leader.process.kill()
            with client.acquire("orders/43", wait_timeout=START_TIMEOUT_S) as later:
                assert later.token > ticket.token
            assert client.try_acquire("orders/42") is None
        assert "ticketing://" not in nodes[0].log.read_text(), "one node's URL misleads"
        assert any("leader_changed" in node.log.read_text() for node in nodes)
