"""Tests leadership and shutdown in a cluster of real processes."""

import resource
import signal
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
import ticketing.sync
from ticketing_conformance.polling import WAIT_S, eventually
from ticketing_server.storage import store
from ticketing_server.testing import make_certificates

from tests.patience import readiness, wait_until_ready
from tests.programs.marks import only_ticketingd
from tests.programs.servers import Cluster, gauge, running_cluster

pytestmark = pytest.mark.slow_in_python

SECRET = "0123456789abcdef0123456789abcdef"


@pytest.fixture
def cluster(program: list[str]) -> Iterator[Cluster]:
    with running_cluster(program, secret=SECRET) as running:
        wait_until_ready(*running.nodes)  # Two nodes can elect a leader before the third joins.
        yield running


def test_the_start_log_says_that_serving_needs_a_majority(cluster: Cluster) -> None:
    node = cluster.nodes[0]
    eventually(lambda: "in_cluster fingerprint=" in node.log, "the cluster was to be named")
    assert "will serve clients as soon as a majority of the nodes is running" in node.log
    assert "try it" not in node.log


@only_ticketingd("The harness's cluster cases do this with the Python server.")
def test_clients_go_on_when_the_leader_is_killed(cluster: Cluster) -> None:
    with ticketing.sync.connect(cluster.url, secret=SECRET) as client:
        held = client.acquire("held", lease=600.0)
        for _ in range(2):
            leader = cluster.leader()
            cluster.kill(leader)
            with client.acquire("key") as ticket:
                assert ticket.token > held.token
            cluster.restart(leader)
            eventually(lambda slot=leader: hears_leader(cluster, slot), "it is back")
        held.release()
        with ticketing.sync.connect(cluster.url, secret=SECRET) as other:
            assert other.try_acquire("held") is not None


def test_sigterm_moves_the_lead_first(cluster: Cluster) -> None:
    with ticketing.sync.connect(cluster.url, secret=SECRET) as client:
        for _ in range(2):
            leader = cluster.leader()
            cluster.stop(leader)
            assert cluster.nodes[leader].wait() == 0
            client.acquire("key", wait_timeout=WAIT_S).release()
            assert cluster.leader() != leader
            cluster.restart(leader)
            eventually(lambda slot=leader: hears_leader(cluster, slot), "it is back")


@only_ticketingd("The harness's cluster cases do this with the Python server.")
def test_a_leader_that_was_paused_is_no_leader_when_it_goes_on(cluster: Cluster) -> None:
    leader = cluster.leader()
    term = gauge(cluster.nodes[leader], "raft_term")
    cluster.pause(leader)
    eventually(
        lambda: any(
            gauge(cluster.nodes[slot], "raft_is_leader") for slot in range(3) if slot != leader
        ),
        "another one leads",
    )
    cluster.resume(leader)
    eventually(lambda: gauge(cluster.nodes[leader], "raft_term") > term, "its term is over")
    eventually(lambda: hears_leader(cluster, leader), "it follows")


def test_without_a_majority_nobody_is_ready(cluster: Cluster) -> None:
    leader = cluster.leader()
    node = cluster.nodes[leader]
    assert (node.values("slot"), node.values("mode")) == ([str(leader)], ["cluster"])
    wait_until_ready(node)
    for slot in range(3):
        if slot != leader:
            cluster.kill(slot)

    eventually(lambda: "no leader is known" in readiness(node), "not ready")
    assert gauge(node, "raft_has_leader") == 0
    assert gauge(node, f'raft_peer_up{{peer="{(leader + 1) % 3}"}}') == 0


@only_ticketingd("The harness's cluster cases do this with the Python server.")
def test_a_cluster_that_is_killed_at_once_loses_nothing(cluster: Cluster) -> None:
    with ticketing.sync.connect(cluster.url, secret=SECRET) as client:
        held = client.acquire("held", lease=600.0)
        for slot in range(3):
            cluster.kill(slot)
        for slot in range(3):
            cluster.restart(slot)
        assert client.acquire("key").token > held.token
        with ticketing.sync.connect(cluster.url, secret=SECRET) as other:
            assert other.try_acquire("held") is None


def test_a_full_disk_gives_up_the_lead_and_loses_nothing(cluster: Cluster) -> None:
    leader = cluster.leader()
    process = cluster.nodes[leader].process
    with ticketing.sync.connect(cluster.url, secret=SECRET) as client:
        held = client.acquire("held", lease=600.0)
        # With this file size limit, the node can keep writing to its current log segment, but
        # it can't create a new segment.
        limit = store.DEFAULT_SIZES.first - 4_096
        resource.prlimit(process.pid, resource.RLIMIT_FSIZE, (limit, resource.RLIM_INFINITY))
        give_up_s = time.monotonic() + WAIT_S
        # Concurrent callers share their syncs, so even a slow disk fills in time.
        sets = [[f"{'k' * 100}{caller}/{key}" for key in range(16)] for caller in range(64)]
        with ThreadPoolExecutor(len(sets)) as pool:
            while "disk_full" not in cluster.nodes[leader].log:
                assert time.monotonic() < give_up_s, "the disk is full"
                list(pool.map(lambda keys: client.acquire_set(keys).release(), sets))
        assert cluster.leader() != leader
        assert client.acquire("key").token > held.token
        resource.prlimit(
            process.pid, resource.RLIMIT_FSIZE, (resource.RLIM_INFINITY, resource.RLIM_INFINITY)
        )
        eventually(lambda: "the log can grow again" in cluster.nodes[leader].log, "room again")
        assert "File too large" in cluster.nodes[leader].log
        process.send_signal(signal.SIGTERM)
        assert process.wait(WAIT_S) == 0


def test_peers_speak_tls_and_take_only_certificates_of_their_authority(
    program: list[str], tmp_path: Path
) -> None:
    files = make_certificates(tmp_path)
    tls = {
        "peer_tls_cert": str(files.server_cert),
        "peer_tls_key": str(files.server_key),
        "peer_tls_ca": str(files.ca),
    }
    with running_cluster(program, secret=SECRET, **tls) as cluster:
        with ticketing.sync.connect(cluster.url, secret=SECRET) as client:
            client.acquire("key").release()
        leader = cluster.leader()
        assert 'use="peer"' in cluster.nodes[leader].get("/metrics")
        # A node with a certificate from a different CA is rejected.
        (tmp_path / "other").mkdir()
        other = make_certificates(tmp_path / "other")
        slot = (leader + 1) % 3
        cluster.kill(slot)
        cluster.nodes[slot]._flags |= {
            "peer-tls-cert": str(other.server_cert),
            "peer-tls-key": str(other.server_key),
        }
        before = [len(node.log) for node in cluster.nodes]
        cluster.restart(slot)
        eventually(
            lambda: any(
                "certificate was rejected" in node.log[length:]
                for node, length in zip(cluster.nodes, before, strict=True)
            ),
            "the certificate is rejected",
        )
        assert not hears_leader(cluster, slot)


def test_the_cluster_secret_rotates_without_a_pause(program: list[str], tmp_path: Path) -> None:
    path = tmp_path / "cluster.secret"
    path.write_text("old the-first-cluster-secret\n")
    with running_cluster(program, secret=SECRET, cluster_secret_file=str(path)) as cluster:
        wait_until_ready(*cluster.nodes)
        before_logs = [len(node.log) for node in cluster.nodes]
        for lines in (
            "old the-first-cluster-secret\nnew the-second-cluster-secret\n",
            "new the-second-cluster-secret\nold the-first-cluster-secret\n",
            "new the-second-cluster-secret\n",
        ):
            path.write_text(lines)
            for node in cluster.nodes:
                before = node.log.count("what=peers")
                node.send_signal(signal.SIGHUP)
                eventually(lambda n=node, b=before: n.log.count("what=peers") > b, "it is reloaded")
        for node, length in zip(cluster.nodes, before_logs, strict=True):
            assert "different cluster secrets" not in node.log[length:]
        wait_until_ready(*cluster.nodes)
        leader = cluster.leader()
        slot = (leader + 1) % 3
        cluster.kill(slot)
        cluster.restart(slot)
        eventually(lambda: hears_leader(cluster, slot), "the new secret opens")
        cluster.kill(slot)
        # The running nodes watch their file, so the outdated secret needs a file of its own.
        outdated = tmp_path / "outdated.secret"
        outdated.write_text("old the-first-cluster-secret\n")
        cluster.nodes[slot]._flags["cluster-secret-file"] = str(outdated)
        cluster.restart(slot)
        eventually(
            lambda: "different cluster secrets" in cluster.nodes[leader].log, "it is refused"
        )
        assert not hears_leader(cluster, slot)


def hears_leader(cluster: Cluster, slot: int) -> bool:
    page = cluster.status(slot)
    return page is not None and page["node"]["leader_slot"] is not None
