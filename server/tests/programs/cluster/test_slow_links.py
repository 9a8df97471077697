"""Tests what nodes say about a long round trip, and about entries that don't arrive."""

from __future__ import annotations

from pathlib import Path

import pytest
from ticketing import sync
from ticketing_server.peers.frames import APPEND, ECHO, ECHO_REPLY, BadFrame, FrameReader
from ticketing_server.peers.round_trips import SAMPLES, RoundTrip, of_majority

from tests.patience import eventually
from tests.programs.linked_cluster import LinkedCluster, at_once
from tests.programs.servers import logged, status

MS = 1_000_000


def echo(ours: RoundTrip, theirs: RoundTrip, now_ns: int, took_ns: int) -> None:
    (asked,) = FrameReader().feed(ours.ask(now_ns, 7 * MS))
    (answer,) = FrameReader().feed(theirs.receive(*asked, 123))
    assert ours.receive(*answer, now_ns + took_ns) == b""


def test_one_pause_is_not_taken_for_distance() -> None:
    ours, theirs = RoundTrip(), RoundTrip()
    for took_ms in (900, 3, 4, 900):
        echo(ours, theirs, 10**12, took_ms * MS)
    assert ours.ns is None
    echo(ours, theirs, 10**12, 900 * MS)
    assert (ours.ns, theirs.peer_to_majority_ns) == (3 * MS, 7 * MS)
    for _ in range(SAMPLES):
        echo(ours, theirs, 10**12, 380 * MS)
    assert ours.ns == 380 * MS


@pytest.mark.parametrize("kind", [ECHO, ECHO_REPLY])
def test_a_damaged_echo_is_refused(kind: int) -> None:
    with pytest.raises(BadFrame, match="16 bytes"):
        RoundTrip().receive(kind, b"short", 0)


@pytest.mark.parametrize(
    ("round_trips", "slots", "expected"),
    [
        ([400, 2], 3, 2),
        ([400], 3, 400),
        ([], 3, 0),
        ([9, 400, 1, 5], 5, 5),
        ([1], 5, 0),
        ([], 1, 0),
    ],
)
def test_only_the_nearest_majority_counts(round_trips, slots: int, expected: int) -> None:
    assert of_majority(round_trips, slots) == expected


def why_not_ready(node) -> str:
    return status(node)["not_ready"] or ""


@pytest.mark.slow
def test_every_node_names_a_round_trip_that_stops_grants(tmp_path: Path) -> None:
    with LinkedCluster(tmp_path) as cluster:
        cluster.start(0, 1, 2)
        cluster.leader()
        cluster.carry = lambda sender, receiver, frame: [(0.19, frame)]
        for node in cluster.nodes.values():
            eventually(lambda n=node: "round trip" in why_not_ready(n), "the node is not ready")
            eventually(
                lambda n=node: "must stay below 300 ms" in logged(n, "peer_slow"), "a warning"
            )
            lines = node.get("/metrics").splitlines()
            seconds = [float(line.split()[1]) for line in lines if "round_trip_seconds{" in line]
            assert len(seconds) == 2
            assert min(seconds) >= 0.3
        cluster.carry = at_once
        cluster.leader()


@pytest.mark.slow
def test_one_distant_follower_is_reported_and_stays_ready(tmp_path: Path) -> None:
    with LinkedCluster(tmp_path) as cluster:
        cluster.start(0, 1, 2)
        far = (status(cluster.leader())["node"]["slot"] + 1) % 3
        cluster.carry = lambda sender, to, frame: [(0.18 * (far in (sender, to)), frame)]
        for node in cluster.nodes.values():
            eventually(lambda n=node: logged(n, "peer_slow"), "a warning")
        assert status(cluster.leader())["node"]["slot"] != far


@pytest.mark.slow
def test_a_leader_that_gives_way_names_the_mtu(tmp_path: Path) -> None:
    with LinkedCluster(tmp_path) as cluster:
        endpoints = [member.split("/")[1] for member in cluster.members.split(",")]
        for number, endpoint in enumerate(endpoints):
            cluster.start(number, listen=endpoint)
        leader = cluster.leader()
        slot = status(leader)["node"]["slot"]

        def carry_if_small(sender, receiver, frame):
            is_lost = sender == slot and frame.kind == APPEND and len(frame.body) > 1_400
            return [] if is_lost else [(0, frame)]

        cluster.carry = carry_if_small
        with sync.connect(f"ticketing://{','.join(endpoints)}") as client:
            client.acquire_set([f"{number:0120}" for number in range(16)]).release()
        eventually(lambda: "gave way" in logged(leader, "entries_not_received"), "a warning")
        assert "MTU" in logged(leader, "entries_not_received")
        assert cluster.leader() is not leader
