"""Tests what happens when a node's directory is copied, and both processes run."""

import shutil
from collections.abc import Iterator
from contextlib import closing, contextmanager
from pathlib import Path

import pytest
from ticketing_conformance.polling import eventually
from ticketing_server.protocol import constants_gen as c
from ticketing_server.testing import free_ports

from tests.patience import wait_until_ready
from tests.programs.durable_servers import answer
from tests.programs.linked_cluster import LinkedCluster
from tests.programs.marks import only_python
from tests.programs.servers import Cluster, Server

pytestmark = pytest.mark.slow_in_python


@pytest.fixture
def cluster(program: list[str], tmp_path: Path) -> Iterator[Cluster]:
    """A running cluster, and a copy of the directory of slot 0."""
    with Cluster(program, tmp_path) as made:
        made.launch(0, 1, 2)
        made.leading()
        made.stop(0)
        shutil.copytree(made.path(0), copy_of(made))
        made.launch(0)
        made.leading()
        yield made


def copy_of(cluster: Cluster) -> str:
    return f"{cluster.path(0)}-copy"


@contextmanager
def clone(cluster: Cluster) -> Iterator[Server]:
    ports = {"listen": "127.0.0.1:0", "peer_listen": "127.0.0.1:0"}
    with closing(cluster.node(0, data_dir=copy_of(cluster), **ports)) as copy:
        copy.begin()
        yield copy


def assert_both_stay_out(cluster: Cluster, copy: Server) -> None:
    for process in (cluster.nodes[0], copy):
        assert process.wait() == 4
        process.logs("was copied")
    for path in (cluster.path(0), copy_of(cluster)):
        assert "was copied" in cluster.node(0, data_dir=path).refusal()
    assert answer(cluster.leading(), b"key") == c.REPLY_GRANTED


def without(members: str, slot: int) -> str:
    """Return the members with an address for `slot` on which nobody listens."""
    parts = members.split(",")
    parts[slot] = "127.0.0.1:{}/127.0.0.1:{}".format(*free_ports(2))
    return ",".join(parts)


def test_a_node_and_its_copy_both_exit_and_stay_out(cluster: Cluster) -> None:
    with clone(cluster) as copy:
        assert_both_stay_out(cluster, copy)
    eventually(
        lambda: any(n.logged("runs in two processes") for n in cluster.running), "a peer knows"
    )


def test_the_peers_may_meet_them_in_different_orders(cluster: Cluster) -> None:
    """Slot 2 knows only the copy, and slot 1 meets the copy second."""
    cluster.stop(0)
    shutil.copytree(cluster.path(0), copy_of(cluster), dirs_exist_ok=True)
    cluster.launch(0, cluster=without(cluster.members, 2))
    cluster.nodes[0].logs("peer_up")
    with clone(cluster) as copy:
        assert_both_stay_out(cluster, copy)


def test_the_original_may_restart_beside_its_copy(cluster: Cluster) -> None:
    cluster.stop(0)
    shutil.copytree(cluster.path(0), copy_of(cluster), dirs_exist_ok=True)
    with clone(cluster) as copy:
        copy.wait_ready()
        wait_until_ready(copy)
        cluster.launch(0)
        assert_both_stay_out(cluster, copy)


@pytest.mark.slow
@only_python("The runbook for a copied node does this with ticketingd.")
def test_the_slot_is_then_replaced_as_usual(cluster: Cluster) -> None:
    with clone(cluster) as copy:
        assert_both_stay_out(cluster, copy)
    cluster.wipe(0)
    cluster.launch(0)
    cluster.leading()
    cluster.stop(1)
    assert answer(cluster.leading(), b"other") == c.REPLY_GRANTED


def test_a_restart_that_leaves_its_connections_open_is_no_copy(
    program: list[str], tmp_path: Path
) -> None:
    """The peers see no end of the old connections, as when a machine loses power."""
    with LinkedCluster(program, tmp_path) as cluster:
        cluster.launch(0, 1, 2)
        cluster.leading()
        cluster.hides_hang_ups_of = 0
        cluster.stop(0)
        cluster.launch(0)
        cluster.leading()
        assert not any(node.logged("was copied") for node in cluster.running)
