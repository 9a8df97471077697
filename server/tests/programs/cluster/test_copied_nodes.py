"""Tests what happens when a node's directory is copied, and both processes run."""

from __future__ import annotations

import shutil
from collections.abc import Iterator
from pathlib import Path

import pytest
from ticketing_server.protocol import constants_gen as c
from ticketing_server.storage.directory import UnusableDirectory
from ticketing_server.testing import ServerThread, free_ports

from tests.patience import eventually, wait_until_ready
from tests.programs.durable.test_lost_data import answer
from tests.programs.linked_cluster import LinkedCluster
from tests.programs.servers import ThreadCluster, exit_code, logged


@pytest.fixture
def cluster(tmp_path: Path) -> Iterator[ThreadCluster]:
    """A running cluster, and a copy of the directory of slot 0 in `copy`."""
    with ThreadCluster(tmp_path) as made:
        made.start(0, 1, 2)
        made.leader()
        made.stop(0)
        shutil.copytree(made.path(0), tmp_path / "copy")
        made.start(0)
        made.leader()
        yield made


def clone(cluster: ThreadCluster) -> ServerThread:
    return ServerThread(
        data_dir=str(cluster.folder / "copy"), cluster=cluster.members, slot="0",
        peer_listen="127.0.0.1:0",
    )  # fmt: skip


def assert_both_stay_out(cluster: ThreadCluster, copy: ServerThread) -> None:
    for process in (cluster.nodes[0], copy):
        assert exit_code(process) == 4
        assert logged(process, "was copied")
    cluster.stop(0)
    for again in (lambda: cluster.start(0), clone(cluster).start):
        with pytest.raises(UnusableDirectory, match="was copied"):
            again()
    del cluster.nodes[0]
    assert answer(cluster.leader(), b"key") == c.REPLY_GRANTED


def without(members: str, slot: int) -> str:
    """Return the members with an address for `slot` on which nobody listens."""
    parts = members.split(",")
    parts[slot] = "127.0.0.1:{}/127.0.0.1:{}".format(*free_ports(2))
    return ",".join(parts)


def test_both_exit_and_stay_out(cluster: ThreadCluster) -> None:
    with clone(cluster) as copy:
        assert_both_stay_out(cluster, copy)
    assert any(logged(node, "runs in two processes") for node in cluster.nodes.values())


def test_the_peers_may_meet_them_in_different_orders(cluster: ThreadCluster) -> None:
    """Slot 2 knows only the copy, and slot 1 meets the copy second."""
    cluster.stop(0)
    shutil.copytree(cluster.path(0), cluster.folder / "copy", dirs_exist_ok=True)
    cluster.start(0, cluster=without(cluster.members, 2))
    eventually(lambda: logged(cluster.nodes[0], "peer_up"), "slot 1 has the original")
    with clone(cluster) as copy:
        assert_both_stay_out(cluster, copy)


def test_the_original_may_restart_beside_its_copy(cluster: ThreadCluster) -> None:
    cluster.stop(0)
    shutil.copytree(cluster.path(0), cluster.folder / "copy", dirs_exist_ok=True)
    with clone(cluster) as copy:
        wait_until_ready(copy)
        cluster.start(0)
        assert_both_stay_out(cluster, copy)


@pytest.mark.slow
def test_the_slot_is_then_replaced_as_usual(cluster: ThreadCluster) -> None:
    with clone(cluster) as copy:
        assert_both_stay_out(cluster, copy)
    cluster.wipe(0)
    cluster.start(0)
    cluster.leader()
    cluster.stop(1)
    assert answer(cluster.leader(), b"other") == c.REPLY_GRANTED


def test_a_restart_that_leaves_its_connections_open_is_no_copy(tmp_path: Path) -> None:
    """The peers see no end of the old connections, as when a machine loses power."""
    with LinkedCluster(tmp_path) as cluster:
        cluster.start(0, 1, 2)
        cluster.leader()
        cluster.hides_hang_ups_of = 0
        cluster.stop(0)
        cluster.start(0)
        cluster.leader()
        assert not any(logged(node, "was copied") for node in cluster.nodes.values())
