"""Tests how benchmark results are calculated, checked and formatted.

The tests use synthetic data.
"""

from pathlib import Path
from typing import Any

import pytest
from measure import herd_figure, host, other_servers, redis_servers, table
from measure.figure import BEST, OURS, Result, Spread
from measure.figures import FIGURES
from measure.servers import BenchError
from run import figures_named

BY_NAME = {figure.name: figure for figure in FIGURES}


def run(
    requests_per_s: float, cpu_us: float = 1.0, p50_us: float = 500, p99_us: float = 1500
) -> dict[str, Any]:
    return {
        "requests_per_s": requests_per_s,
        "server_cpu_us_per_request": cpu_us,
        "latency": {"p50_us": p50_us, "p99_us": p99_us},
    }


def result(name: str, pairs: list[tuple[dict[str, Any], dict[str, Any]]]) -> Result:
    figure = BY_NAME[name]
    peer = "Redis" if figure.peer == BEST else figure.peer
    rounds = [{peer: first, OURS: second} for first, second in pairs]
    return Result(figure, rounds)


def test_a_star_selects_several_rows() -> None:
    assert [row.name for row in figures_named(["large-*"])] == ["large-snapshots", "large-expiry"]


def test_the_ratio_is_that_of_the_medians_with_the_range_of_the_rounds() -> None:
    measured = result(
        "cluster-8", [(run(100), run(300)), (run(200), run(200)), (run(50), run(100))]
    )
    assert measured.ratio == Spread(2.0, 1.0, 3.0)
    measured = result(
        "cluster-8", [(run(100), run(500)), (run(200), run(800)), (run(400), run(400))]
    )
    assert measured.ratio == Spread(2.5, 1.0, 5.0)
    assert measured.side("ticketing").median / measured.side("etcd").median == 2.5


@pytest.mark.parametrize(
    ("name", "first", "second", "met"),
    [
        ("cluster-8", run(100), run(250), True),
        ("cluster-8", run(100), run(249), False),
        ("ticketingd-cluster-random", run(1), run(1, p50_us=350, p99_us=750), True),
        ("ticketingd-cluster-random", run(1), run(1, p50_us=350, p99_us=760), False),
        ("python", run(1, 1.0), run(1, 0.86), True),
        ("python", run(1, 1.0), run(1, 0.87), False),
        ("large-expiry", {"cpu_ns": 1}, {"cpu_ns": 100}, None),
        ("herd", {"last_s": 35}, {"last_s": 5}, True),
        ("herd", {"last_s": 35}, {"last_s": 5.1}, False),
    ],
)
def test_each_gate_compares_in_the_right_direction(
    name: str, first: dict[str, Any], second: dict[str, Any], met: bool | None
) -> None:
    assert result(name, [(first, second)]).met is met


def test_only_the_python_nodes_may_lose_leases_in_a_herd() -> None:
    loss = {"key": "herd/2", "reason": "expired", "time": "noon", "after_s": 21}
    lossy = {"back_s": [1, 3], "lost": 1, "losses": [loss]}
    with pytest.raises(BenchError, match="herd/2: expired"):
        herd_figure.summarise(lossy, "ticketingd", 3)
    with pytest.raises(BenchError, match="2 of 4 came back"):
        herd_figure.summarise(lossy, "", 4)
    whole = herd_figure.summarise({"back_s": [1, 2, 3], "lost": 0, "losses": []}, "ticketingd", 3)
    rounds = [(herd_figure.summarise(lossy, "", 3), whole), (whole, whole), (whole, whole)]
    assert "| 0 / 1 |" in table.markdown({}, [result("herd", rounds)])


def test_a_difference_within_its_own_range_is_a_tie() -> None:
    rounds = [(run(100), run(rate)) for rate in (90, 120, 260)]
    text = table.markdown({}, [result("cluster-8", rounds), result("cluster-64", rounds[1:])])
    assert "| 1.20 (0.90–2.60), a tie | ≥ 2.5 NOT MET (within the range) |" in text
    assert "| 1.90 (1.20–2.60) | ≥ 3.2 NOT MET |" in text


def test_the_table_says_what_is_not_met() -> None:
    results = [
        result("cluster-8", [(run(100_000), run(150_000))]),
        result("python-one", [(run(1, 1.0), run(1, 1.2))]),
        result("large-expiry", [({"cpu_ns": 4}, {"cpu_ns": 6})]),
    ]
    text = table.markdown({"cpu": "a fast one"}, results)
    assert "- cpu: a fast one" in text
    assert "| etcd | 150,000 / 100,000 | 0.500 / 0.500 | 1.50 / 1.50 | 1.50 (1.50–1.50) |" in text
    assert "≥ 2.5 NOT MET |" in text
    assert "≤ 1.39 met" in text
    assert "| 4.00 (4.00–4.00) | 6.00 (6.00–6.00) | 1.50 (1.50–1.50) | – |" in text


@pytest.mark.parametrize(
    ("ours", "control", "is_met"), [(1.02, 1.0, True), (1.05, 1.0, False), (1.05, 1.06, True)]
)
def test_a_server_may_differ_from_the_other_checkout_as_much_as_the_control(
    ours: float, control: float, is_met: bool
) -> None:
    rounds = [{"other": 1.0, "ours": ours, "control": each} for each in (1.0, 1.0, control)]
    assert other_servers.row("pairs", rounds).endswith("control met |") == is_met


def test_the_peer_that_uses_less_cpu_counts() -> None:
    sides = {"Redis": run(9, 4.0), "Valkey": run(1, 2.0), "ticketing": run(1, 1.0)}
    measured = Result(BY_NAME["native"], [sides])
    assert (measured.peer, measured.ratio.median) == ("Valkey", 0.5)


@pytest.mark.parametrize(("version", "is_found"), [("7.0.15", False), ("8.10.0", True)])
def test_only_a_redis_with_compare_and_delete_counts(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path, version: str, is_found: bool
) -> None:
    program = tmp_path / "redis-server"
    program.write_text(f"#!/bin/sh\necho Redis server v={version} sha=0\n")
    program.chmod(0o755)
    monkeypatch.setenv("PATH", str(tmp_path))
    monkeypatch.setattr(redis_servers, "PROGRAMS", tmp_path)
    found = redis_servers.find(redis_servers.KINDS[0])
    assert found == ((str(program), version) if is_found else None)


@pytest.mark.parametrize(
    ("arguments", "kind"),
    [
        ("'--enable-optimizations' '--with-lto'", "PGO"),
        ("'--with-wheel-pkg-dir=/usr/share/python-wheels/'", "PGO (the distribution's package)"),
        ("'--enable-shared'", "plain (configured without --enable-optimizations)"),
    ],
)
def test_builds_are_told_apart(arguments: str, kind: str) -> None:
    assert host.kind_of_build(arguments) == kind
