"""Tests that a follower gets its snapshot over a slow link, or if the leader's file is bad."""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator
from dataclasses import replace
from pathlib import Path

import pytest
from ticketing_server.cluster import snapshot_file
from ticketing_server.cluster.values import SnapshotPolicy
from ticketing_server.peers import frames
from ticketing_server.protocol import constants_gen as c
from ticketing_server.raft.timing import MS, Timing
from ticketing_server.testing import ServerThread

from tests.patience import eventually, wait_until_ready
from tests.plain_client import PlainClient
from tests.programs.cluster.test_recovery import back_up
from tests.programs.durable.test_lost_data import answer
from tests.programs.linked_cluster import LinkedCluster
from tests.programs.servers import ThreadCluster, logged, status

ADMIN = {"admin_listen": "127.0.0.1:0"}
TRICKLE_S = 6.0
"""How long a slow snapshot takes, which is four times the patience that `behind` gives a leader."""


def flip(file: Path) -> None:
    data = bytearray(file.read_bytes())
    data[len(data) // 2] ^= 1
    file.write_bytes(data)


def cut_short(file: Path) -> None:
    file.write_bytes(file.read_bytes()[:-1])


SPOILS = pytest.mark.parametrize("spoil", [flip, cut_short, Path.unlink])


def stored_snapshot(server: ServerThread, folder: Path) -> Path:
    """Take a snapshot, and return its file once the server no longer has it in memory."""
    back_up(server, folder.with_name("first backup"))
    counted = re.compile(r"\nticketing_snapshot_duration_seconds_count [1-9]")
    eventually(lambda: counted.search(server.get("/metrics")), "it is stored")
    (file,) = folder.glob("snapshot-*")
    return file


@pytest.fixture
def behind(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[tuple]:
    """A cluster, its leader, the leader's snapshot file, and a stopped follower that needs it."""
    policy = SnapshotPolicy(trailing=0)
    monkeypatch.setattr("ticketing_server.cluster.node.SnapshotPolicy", lambda: policy)
    timing = replace(Timing(), snapshot_delivery_ns=1_500 * MS, snapshot_again_ns=2_000 * MS)
    monkeypatch.setattr("ticketing_server.raft.core.Timing", lambda: timing)
    with LinkedCluster(tmp_path) as cluster:
        cluster.start(0, 1, 2, **ADMIN)
        slot = (status(cluster.leader())["node"]["slot"] + 1) % 3
        cluster.stop(slot)
        leader = cluster.leader()
        with PlainClient(leader.address) as client:
            client.hold(b"key", lease_ms=3_600_000)
        folder = Path(cluster.path(status(leader)["node"]["slot"]))
        yield cluster, leader, stored_snapshot(leader, folder), slot


def leave_only(cluster: ThreadCluster, leader: ServerThread) -> None:
    cluster.stop(*[slot for slot, node in cluster.nodes.items() if node is not leader])


@SPOILS
def test_a_leader_replaces_a_bad_file_from_memory(
    spoil: Callable[[Path], None], behind: tuple
) -> None:
    cluster, leader, file, slot = behind
    spoil(file)
    leave_only(cluster, leader)
    cluster.start(slot)
    assert answer(cluster.leader(), b"key") == c.REPLY_TIMED_OUT
    assert logged(leader, "snapshot_damaged")
    assert not logged(cluster.nodes[slot], "snapshot_refused")
    slots = tuple(cluster.nodes)
    cluster.stop()
    cluster.start(*slots)
    assert answer(cluster.leader(), b"key") == c.REPLY_TIMED_OUT


@SPOILS
@pytest.mark.parametrize("needs_a_process", [False, True])
def test_a_backup_is_whole_although_the_stored_file_is_bad(
    spoil: Callable[[Path], None], needs_a_process: bool, tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
) -> None:  # fmt: skip
    policy = SnapshotPolicy(copy_cost=-1)
    monkeypatch.setattr("ticketing_server.cluster.node.SnapshotPolicy", lambda: policy)
    folder = tmp_path / "data"
    with ServerThread(data_dir=str(folder), **ADMIN) as server:
        wait_until_ready(server)
        spoil(stored_snapshot(server, folder))
        if needs_a_process:
            assert answer(server, b"key") == c.REPLY_GRANTED
        _, replica = snapshot_file.read(Path(back_up(server, tmp_path / "backup")).read_bytes())
        assert replica.table.counts().tickets == needs_a_process
    with ServerThread(data_dir=str(folder)) as server:
        assert (answer(server, b"key") == c.REPLY_TIMED_OUT) == needs_a_process


@pytest.mark.slow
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
    cluster.start(slot)
    assert answer(cluster.leader(), b"free") == c.REPLY_GRANTED
    assert not logged(leader, "entries_not_received")
    assert len(terms) == len(set(terms)) > 0
