"""Tests the table that compares `ticketingd` with other locks, on real servers."""

import sys
from contextlib import nullcontext
from dataclasses import replace

import pytest
import run
from measure import everyday_figure, host, load, table, zookeeper
from measure.everyday_figure import FIGURE, LONGEST_WAIT, ONE_KEY, OWN_KEYS, SYSTEMS
from measure.figure import Plan, Result

from tools.builds.versions import lacks

pytestmark = pytest.mark.skipif(bool(lacks("go")), reason=lacks("go"))


@pytest.mark.parametrize("system", SYSTEMS, ids=lambda system: system.name)
def test_a_system_serves_every_load_and_leaves_no_files(system, tmp_path) -> None:
    if not run.VERSIONS[system.needs]():
        pytest.skip(run.MISSING[system.needs])
    load.build_cluster_program()
    [sides] = everyday_figure.compare(Plan(sys.executable, 1, 0.3, tmp_path), [system])
    assert all(sides[system.name][column] > 0 for column in (*OWN_KEYS, ONE_KEY, LONGEST_WAIT))
    assert list(tmp_path.iterdir()) == []


def test_two_requests_make_a_pair_but_one_contended_grant_does(monkeypatch, tmp_path) -> None:
    measured = {"requests_per_s": 3000, "latency": {"max_us": 7000}}
    monkeypatch.setattr(load, "go_load", lambda *_, **__: measured)
    system = replace(SYSTEMS[0], start=nullcontext)
    rounds = list(everyday_figure.compare(Plan(sys.executable, 1, 1, tmp_path), [system]))
    row = table.lines(table.EVERYDAY, [Result(FIGURE, rounds)], with_goals=False)[2]
    assert "| 1,500 (1,500–1,500) | 3,000 (3,000–3,000) | 7.00 (7.00–7.00) |" in row


@pytest.mark.skipif(bool(lacks("cargo")), reason=lacks("cargo"))
@pytest.mark.usefixtures("built")
def test_a_missing_peer_is_skipped_with_its_reason(monkeypatch, tmp_path, capsys) -> None:
    monkeypatch.setattr(zookeeper, "ZOOKEEPER_JAR", tmp_path / "absent.jar")
    for peer in ("etcd", "redis", "postgresql"):
        monkeypatch.setitem(run.VERSIONS, peer, lambda: "")
    monkeypatch.setattr(run, "RESULTS", tmp_path)
    monkeypatch.setattr(host, "check_disk", lambda folder: None)
    monkeypatch.setattr(sys, "argv", ["run.py", "--rounds=1", "--seconds=0.2"])
    assert run.measure_all([FIGURE], run.read_arguments()) == 0
    printed = capsys.readouterr()
    assert zookeeper.MISSING in printed.err
    shown = [system.name for system in SYSTEMS if f"| {system.title} |" in printed.out]
    assert shown == ["ticketing", "ticketingd-in-memory"]
