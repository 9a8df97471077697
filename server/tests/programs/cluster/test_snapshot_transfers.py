"""Tests that a follower gets its snapshot over a slow link, or if the leader's file is bad."""

from collections.abc import Callable, Iterator
from pathlib import Path

import pytest
from ticketing_server.peers import frames
from ticketing_server.protocol import constants_gen as c

from tests.plain_client import PlainClient
from tests.programs.durable_servers import answer, outrun_the_trailing_log
from tests.programs.linked_cluster import LinkedCluster
from tests.programs.marks import sampled_in_python
from tests.programs.servers import ADMIN, Cluster, Server, status
from tests.programs.snapshot_damage import EACH_DAMAGE, stored_snapshot

pytestmark = pytest.mark.slow

TRICKLE_S = 20.0
"""How long a slow snapshot takes, which is longer than a leader waits for one that is silent."""


@pytest.fixture
def behind(program: list[str], tmp_path: Path) -> Iterator[tuple]:
    """A cluster, its leader, the leader's snapshot file, and a stopped follower that needs it."""
    with LinkedCluster(program, tmp_path) as cluster:
        cluster.launch(0, 1, 2, **ADMIN)
        slot = (status(cluster.leading())["node"]["slot"] + 1) % 3
        cluster.stop(slot)
        leader = cluster.leading()
        with PlainClient(leader.address) as client:
            client.hold(b"key", lease_ms=3_600_000)
        outrun_the_trailing_log(leader)
        folder = Path(cluster.path(status(leader)["node"]["slot"]))
        yield cluster, leader, stored_snapshot(leader, folder), slot


def leave_only(cluster: Cluster, leader: Server) -> None:
    cluster.stop(
        *[slot for slot, n in enumerate(cluster.nodes) if n.is_running and n is not leader]
    )


@sampled_in_python("tests/driver/test_node_driver.py has each kind of damage.")
@EACH_DAMAGE
def test_a_leader_replaces_a_bad_file_from_memory(
    spoil: Callable[[Path], None], behind: tuple
) -> None:
    cluster, leader, file, slot = behind
    spoil(file)
    leave_only(cluster, leader)
    cluster.launch(slot)
    assert answer(cluster.leading(), b"key") == c.REPLY_TIMED_OUT
    leader.logs("snapshot_damaged")
    assert not cluster.nodes[slot].logged("snapshot_refused")
    slots = [cluster.nodes.index(node) for node in cluster.running]
    cluster.stop()
    cluster.launch(*slots)
    assert answer(cluster.leading(), b"key") == c.REPLY_TIMED_OUT


def test_a_snapshot_that_keeps_arriving_is_not_sent_again(behind: tuple) -> None:
    cluster, leader, _, slot = behind
    terms = []

    def trickle(sender: int, receiver: int, frame: frames.Frame) -> list:
        """Deliver the file, which fits into one chunk, in 60."""
        if frame.kind == frames.SNAPSHOT:
            terms.append(frames.decode(*frame, sender, receiver).message.term)
        if frame.kind != frames.CHUNK:
            return [(0, frame)]
        size = len(frame.body)
        parts = (frame.body[size * step // 60 : size * (step + 1) // 60] for step in range(60))
        return [(TRICKLE_S * n / 60, frame._replace(body=part)) for n, part in enumerate(parts)]

    cluster.carry = trickle
    leave_only(cluster, leader)
    cluster.launch(slot)
    assert answer(cluster.leading(), b"free") == c.REPLY_GRANTED
    assert not leader.logged("entries_not_received")
    assert len(terms) == len(set(terms)) > 0
