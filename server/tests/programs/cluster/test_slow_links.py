"""Tests what nodes say about a long round trip, and about entries that don't arrive."""

from pathlib import Path

import pytest
from ticketing import sync
from ticketing_conformance.polling import WAIT_S, eventually
from ticketing_server.peers.frames import APPEND

from tests.programs.linked_cluster import LinkedCluster, at_once
from tests.programs.marks import sampled_in_python
from tests.programs.servers import PYTHON, status, ticketingd

pytestmark = pytest.mark.slow


def why_not_ready(node) -> str:
    return status(node)["not_ready"] or ""


def test_every_node_names_a_round_trip_that_stops_grants(
    program: list[str], tmp_path: Path
) -> None:
    with LinkedCluster(program, tmp_path) as cluster:
        cluster.launch(0, 1, 2)
        cluster.leading()
        cluster.carry = lambda sender, receiver, frame: [(0.45, frame)]
        for node in cluster.running:
            eventually(lambda n=node: "round trip" in why_not_ready(n), "the node is not ready")
            eventually(
                lambda n=node: "must stay below 300 ms" in n.logged("peer_slow"), "a warning"
            )
            lines = node.get("/metrics").splitlines()
            seconds = [float(line.split()[1]) for line in lines if "round_trip_seconds{" in line]
            assert len(seconds) == 2
            assert min(seconds) >= 0.7
        cluster.carry = at_once
        cluster.leading()


def test_one_distant_follower_is_reported_and_stays_ready(
    program: list[str], tmp_path: Path
) -> None:
    with LinkedCluster(program, tmp_path) as cluster:
        cluster.launch(0, 1, 2)
        far = (status(cluster.leading())["node"]["slot"] + 1) % 3
        cluster.carry = lambda sender, to, frame: [(0.18 * (far in (sender, to)), frame)]
        for node in cluster.running:
            node.logs("peer_slow")
        assert status(cluster.leading())["node"]["slot"] != far


def test_a_leader_that_gives_way_names_the_mtu(program: list[str], tmp_path: Path) -> None:
    with LinkedCluster(program, tmp_path) as cluster:
        cluster.launch(0, 1, 2)
        leader = cluster.leading()
        slot = status(leader)["node"]["slot"]

        def carry_if_small(sender, receiver, frame):
            is_lost = sender == slot and frame.kind == APPEND and len(frame.body) > 1_400
            return [] if is_lost else [(0, frame)]

        cluster.carry = carry_if_small
        with sync.connect(cluster.url) as client:
            client.acquire_set([f"{number:0120}" for number in range(16)]).release()
        eventually(lambda: "gave way" in leader.logged("entries_not_received"), "a warning")
        assert "MTU" in leader.logged("entries_not_received")
        assert cluster.leading() is not leader


@sampled_in_python("ticketingd's mixed cluster has a Python node too.")
@pytest.mark.parametrize("followers", ["alike", "mixed"])
def test_a_cluster_serves_while_all_links_are_slow(
    followers: str, program: list[str], tmp_path: Path
) -> None:
    with LinkedCluster(program, tmp_path) as cluster:
        if followers == "mixed":
            cluster.nodes[0].program = ticketingd() if program == PYTHON else PYTHON
        cluster.start()
        with sync.connect(cluster.url) as client, client.acquire("held") as held:
            cluster.carry = lambda sender, receiver, frame: [(0.19, frame)]
            # The requests that were confirmed before the links slowed down prove nothing.
            cluster.nodes[0].logs("peer_slow .*takes 3")
            client.acquire("key", wait_timeout=WAIT_S).release()
            cluster.kill(cluster.leader())
            client.acquire("key", wait_timeout=WAIT_S).release()
            held.extend(60.0)
