"""Tests the readiness of a node that returns at a new address, as a pod does after a drain."""

from collections.abc import Iterator
from contextlib import ExitStack, closing
from pathlib import Path
from urllib.error import HTTPError

import pytest
import ticketing.sync
from ticketing_conformance.polling import WAIT_S, eventually
from ticketing_conformance.time_scale import TIME_SCALE

from tests.patience import readiness, wait_until_ready
from tests.programs.admin_tool import give_lead
from tests.programs.servers import ADMIN, Cluster, Server, gauge
from tests.programs.system_faults import SystemFaults

NAME, OLD, NEW = "b.example", "127.0.0.1", "127.0.0.2"
PROBE = "/readyz?wait_for_peers_s=3600"


class Moved:
    """A cluster that slot 2 leads. Slot 1 has moved, but slot 0 still finds its old address."""

    def __init__(self, cluster: Cluster, folder: Path) -> None:
        self.cluster = cluster
        members = cluster.members.split(",")
        port = members[1].partition("/")[0].removeprefix(OLD)
        members[1] = members[1].replace(OLD, NAME, 1)
        cluster.nodes[0].close()
        cluster.nodes[0] = cluster.node(0, cluster=",".join(members), allow_plaintext="on")
        self.dns = SystemFaults(folder / "faults", cluster.nodes[0])
        self.dns.resolve(NAME, OLD)
        cluster.start()
        give_lead(cluster, 2)
        cluster.stop(1)
        cluster.launch(1, peer_listen=NEW + port)
        self.node = cluster.nodes[1]
        wait_until_ready(self.node)

    def refresh_dns(self) -> None:
        self.dns.resolve(NAME, NEW)
        eventually(lambda: readiness(self.node, PROBE) == "ready", "slot 0 finds the node")


@pytest.fixture
def moved(program: list[str], tmp_path: Path) -> Iterator[Moved]:
    with Cluster(program, tmp_path, **ADMIN) as cluster:
        yield Moved(cluster, tmp_path)


@pytest.mark.slow
@pytest.mark.needs_loopback_range
def test_a_drain_that_follows_the_probe_keeps_the_cluster_granting(
    moved: Moved, stack: ExitStack
) -> None:
    client = stack.enter_context(ticketing.sync.connect(moved.cluster.url))
    held = [client.acquire(f"held/{number}") for number in range(10)]
    # DNS forgets the old address only if the probe gives it the time.
    if readiness(moved.node, PROBE) != "ready":
        moved.refresh_dns()
    moved.cluster.stop(2)
    client.acquire("new", wait_timeout=2 * TIME_SCALE).release()
    for ticket in held:
        ticket.extend()


@pytest.mark.slow_in_python
@pytest.mark.needs_loopback_range
def test_only_the_query_waits_for_peers_and_only_once(moved: Moved) -> None:
    node, cluster = moved.node, moved.cluster
    assert "the node in slot 0 has not connected yet" in readiness(node, PROBE)
    assert gauge(node, "ready") == 1
    assert readiness(node, "/readyz?wait_for_peers_s=0") == "ready"
    short = "/readyz?other=1&wait_for_peers_s=1"
    eventually(lambda: readiness(node, short) == "ready", "a short wait ends")

    moved.refresh_dns()
    cluster.stop(0)
    eventually(lambda: gauge(node, "raft_peer_up") == 1, "the node misses slot 0")
    eventually(lambda: readiness(node, PROBE) == "ready", "it is ready without slot 0")
    cluster.stop(2)
    eventually(lambda: "no leader is known" in readiness(node, PROBE), "it misses its leader")


@pytest.mark.needs_loopback_range
def test_a_single_server_waits_for_nobody_but_checks_the_query(
    program: list[str], mode: dict[str, str]
) -> None:
    with closing(Server(program, **mode)) as server:
        server.start()
        wait_until_ready(server)
        for path in (PROBE, "/readyz?wait_for_peers_s=", f"/readyz?wait_for_peers_s={2**32 - 1}"):
            assert readiness(server, path) == "ready"
        for wrong in ("40s", "-1", "1.5", "%C2%B2", str(2**32), "9" * 5_000):
            with pytest.raises(HTTPError) as caught:
                server.get(f"/readyz?wait_for_peers_s={wrong}", WAIT_S)
            assert caught.value.code == 400
            assert b"wait_for_peers_s must be a whole number" in caught.value.read()
