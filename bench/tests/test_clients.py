"""Tests the client comparison table, built from the benchmark programs' output."""

import shutil
import sys
from pathlib import Path

import pytest
from measure import against, clients, redis_servers, table
from measure.clients import ROOT
from measure.figure import Plan, Result

from tools.builds.ticketingd_build import ticketingd_path


def row(name: str, *lines: str, work_s: float = 0) -> str:
    """Return the printed row for a program's output."""
    [figure] = [each for each in clients.figures() if each.name == name]
    result = Result(figure, clients.rounds_of(lines, work_s))
    return table.lines(figure.table, [result], with_goals=True)[2]


def test_a_client_is_compared_with_the_fastest_set_up() -> None:
    first = ("ticketing 20000 5 100 900", "pool 500 80 9000 9900", "piped 10000 8 200 2000")
    second = ("ticketing 3000 5 100 900", "pool 500 80 9000 9900", "piped 1000 8 200 2000")
    assert row("client-go-64", *first, *second) == (
        "| Go, 64 callers | piped | 11,500 / 5,500 | 0.100 / 0.200 | 0.900 / 2.00 | 5.00 / 8.00"
        " | 2.09 (2.00–3.00) | ≥ 1.3 met |"
    )


def test_a_client_without_a_peer_has_no_ratio() -> None:
    assert row("client-csharp-64", "ticketing 300 20 30 50") == (
        "| C#, 64 callers | – | 300 / – | 0.030 / – | 0.050 / – | 20.0 / – | – | ≥ 1.3 UNDECIDED |"
    )


def test_a_lone_callers_work_is_not_counted_and_the_quickest_set_up_is_its_peer() -> None:
    lines = (
        "ticketing 99 10050 10100 10900",
        "slow 90 10050 10800 10900",
        "quick 98 0 10200 10300",
    )
    assert row("client-go-1", *lines, work_s=0.005) == (
        "| Go, 1 caller | quick | 0.100 / 0.200 | 0.900 / 0.300 | 0.50 (0.50–0.50) | – |"
    )


@pytest.mark.skipif(
    not all(map(redis_servers.find, redis_servers.KINDS)),
    reason="no Redis 8 or Valkey 9: ./nox -s toolchains",
)
def test_the_other_checkout_is_measured_with_its_own_client(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    pytest.importorskip("redis", reason="the Python benchmark needs the package redis")
    monkeypatch.setenv("TICKETINGD", ticketingd_path())
    source, log = tmp_path / "clients" / "python" / "src", tmp_path / "imports"
    shutil.copytree(ROOT / "clients" / "python" / "src", source)
    with (source / "ticketing" / "__init__.py").open("a") as module:
        module.write(f"with open({str(log)!r}, 'a') as log: log.write('x')\n")
    _, _, *rows = against.compare(Plan(sys.executable, 1, 0.05, tmp_path), ["python"], tmp_path)
    assert [each.split(" | ")[0] for each in rows] == [
        "| Python, asyncio, 64 callers, µs CPU per pair",
        "| Python, blocking, 1 caller, µs CPU per pair",
    ]
    assert log.read_text() == "xxxx", "each program runs once as the other side, once as control"
