"""Tests the code that starts a cluster and sends it requests."""

import sys
from pathlib import Path

import pytest
from measure import cluster_figures, clusters, herd_figure, host, load, steady_figures
from measure.figure import Plan, p50_ms
from measure.servers import BenchError

from tools.builds.versions import lacks


def test_tmpfs_is_refused_as_the_disk(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    host.filesystem(tmp_path)
    monkeypatch.setattr(host, "filesystem", lambda folder: "tmpfs")
    with pytest.raises(BenchError, match="use another --disk"):
        host.check_disk(tmp_path)


@pytest.mark.usefixtures("built")
def test_a_cluster_is_loaded_through_its_leader(tmp_path: Path) -> None:
    with clusters.ticketing(sys.executable, tmp_path) as cluster:
        figures = load.cluster_pairs(cluster, in_flight=4, seconds=0.5)
    assert figures["leader"] == cluster.addresses[cluster.leader]
    assert figures["requests"] > 0
    assert figures["verified"]["granted"] == figures["verified"]["released"]
    assert list(tmp_path.iterdir()) == []


@pytest.mark.skipif(bool(lacks("go")), reason=lacks("go"))
@pytest.mark.parametrize("tls", [False, True], ids=["plain", "TLS"])
@pytest.mark.usefixtures("built")
def test_both_clusters_are_loaded_through_their_go_clients(tls: bool, tmp_path: Path) -> None:
    load.build_cluster_program()
    plan = Plan(sys.executable, 1, 0.5, tmp_path)
    [sides] = cluster_figures.beside_etcd(plan, slower=True, tls=tls, callers=2)
    assert set(sides) == {"etcd", "ticketing"}
    for run in sides.values():
        assert run["requests"] > 0
        assert p50_ms(run) >= 2, "every request waits for a delayed sync"
    assert list(tmp_path.iterdir()) == []


@pytest.mark.usefixtures("built")
def test_a_steady_run_holds_other_locks_and_reports_the_largest_node(tmp_path: Path) -> None:
    run = steady_figures.run(Plan(sys.executable, 1, 0.02, tmp_path), "", held=5_000)
    assert run["verified"]["granted"] > run["hold"] == 5_000
    assert run["mb"] * 1e6 / 1024 >= run["server_rss_kib"]["filled"] / clusters.NODES
    assert list(tmp_path.iterdir()) == []


@pytest.mark.skipif(bool(lacks("go")), reason=lacks("go"))
def test_a_herd_is_timed_until_a_new_leader_has_confirmed_its_tickets(tmp_path: Path) -> None:
    times = herd_figure.fail_over(Plan(sys.executable, 1, 1, tmp_path), "", clients=20)
    assert 0 < times["half_s"] <= times["last_s"]
    assert times["lost"] == 0
    assert list(tmp_path.iterdir()) == []
