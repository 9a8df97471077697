"""Tests `--publish` with synthetic runs, on copies of the real pages."""

import json
import shutil
from pathlib import Path
from typing import Any

import pytest
from measure import failure_table, page, table
from measure.everyday_figure import LONGEST_WAIT, ONE_KEY, OWN_KEYS, SYSTEMS
from measure.failure_table import Outcome, Trial
from measure.faults import FAULTS
from measure.figure import BEST, OURS, Figure, Result
from measure.figures import FIGURES
from measure.servers import BenchError

from tools.builds.environments import ROOT

ROWS = [figure for figure in FIGURES if figure.table in table.PAGE]
FILES = (page.PAGE, page.README, page.PICTURE)


def side(speed: float) -> dict[str, Any]:
    """Return every kind of measurement, for a side that is `speed` times as fast as the peer."""
    costs = ("server_cpu_us_per_request", "cpu_us", "mb", "half_s", "last_s", "lost")
    return {
        **dict.fromkeys(("requests_per_s", "pairs_per_s", *OWN_KEYS, ONE_KEY), 1000 * speed),
        **dict.fromkeys(costs, 1 / speed),
        "latency": dict.fromkeys(("p50_us", "p99_us", "max_us"), 8000 / speed),
        LONGEST_WAIT: 8 / speed,
    }


def peers_of(row: Figure) -> set[str]:
    if row.table == table.EVERYDAY:
        return {system.name for system in SYSTEMS} - {OURS}
    return {"Valkey" if row.peer == BEST else row.peer}


def save(path: Path, speed: float, *names: str, without: str = "") -> Path:
    """Save a run of the named rows, or of all. The peer `without` wasn't installed."""
    results = [
        Result(row, [{**dict.fromkeys(peers_of(row) - {without}, side(1)), OURS: side(speed)}])
        for row in ROWS
        if not names or row.name in names
    ]
    path.write_text(json.dumps(table.as_json({"cpu": f"model {speed}"}, results)))
    return path


def save_failures(path: Path, seconds: float, *faults: str) -> Path:
    """Save a run of the named faults, or of all, without etcd."""
    outcomes = {
        Trial(1, fault, system): Outcome(pause, False, 0)
        for fault in faults or FAULTS
        for system, pause in (("ticketingd", seconds), ("python", 2))
    }
    where = {"rounds": "1", "duration": "9 s", "cpu_use": "5%"}
    path.write_text(json.dumps({"machine": where, "failures": failure_table.as_json(outcomes)}))
    return path


def texts(root: Path) -> list[str]:
    return [(root / path).read_text("utf-8") for path in FILES]


@pytest.fixture
def root(tmp_path: Path) -> Path:
    """Return a copy of the pages, in which a run with a speed of 4 is published."""
    for path in FILES:
        (tmp_path / path).parent.mkdir(parents=True, exist_ok=True)
    for path in (page.PAGE, page.README):
        shutil.copy(ROOT / path, tmp_path / path)
    page.publish([save(tmp_path / "four.json", 4)], tmp_path)
    return tmp_path


def test_the_committed_run_gives_the_committed_pages(root: Path) -> None:
    shutil.copy(ROOT / page.PAGE, root / page.PAGE)  # Some tables come from other runs.
    page.publish([ROOT / page.PUBLISHED], root)
    assert texts(root) == texts(ROOT)


def test_one_run_fills_the_page_the_claims_and_the_chart(root: Path) -> None:
    benchmarks, readme, chart = texts(root)
    rows = [*SYSTEMS, *(row for row in ROWS if row.table != table.EVERYDAY)]
    assert all(f"\n| {row.title} | " in benchmarks for row in rows)
    assert "| 1 caller | etcd | 4,000 / 1,000 | 2.00 / 8.00 | 2.00 / 8.00 | 4.00 (" in benchmarks
    assert "- cpu: model 4\n" in benchmarks
    assert "| goal |" not in benchmarks
    claims = " ".join(readme.split())
    assert "the longest wait is about 2.0 ms." in claims
    assert claims.index("serve about 4,000 pairs of lock and unlock") < claims.index("Pipelining")
    assert "serve about 4,000 requests a second, and each uses at most 0.25 MB" in claims
    assert chart.count(">4,000<") == 3


def test_the_claims_are_rounded_but_never_understate_the_memory(root: Path) -> None:
    page.publish([save(root / "odd.json", 8.26)], root)
    claims = " ".join(texts(root)[1].split())
    assert "serve about 8,300 requests a second, and each uses at most 0.13 MB" in claims


def test_a_new_run_leaves_nothing_of_the_old_one(root: Path) -> None:
    before = texts(root)
    page.publish([save(root / "half.json", 0.5)], root)
    assert all("4,000" not in text for text in texts(root))
    page.publish([root / "four.json"], root)
    assert texts(root) == before


def test_a_further_file_replaces_its_rows(root: Path) -> None:
    page.publish([root / "four.json", save(root / "two.json", 2, "cluster-8")], root)
    assert "| 8 callers | etcd | 2,000 / 1,000 |" in texts(root)[0]
    assert "| 1 caller | etcd | 4,000 / 1,000 |" in texts(root)[0]


def test_a_run_of_some_tables_replaces_only_those(root: Path) -> None:
    before = texts(root)
    names = [row.name for row in ROWS if row.table == "disk"]
    page.publish([save(root / "two.json", 2, *names)], root)
    after = texts(root)
    changed = set(after[0].splitlines()) - set(before[0].splitlines())
    assert len(changed) == len(names)
    assert all("| 2,000 / 1,000 |" in row for row in changed)
    assert after[1:] == before[1:]
    page.publish([root / page.PUBLISHED], root)
    assert texts(root) == after


def test_failures_are_published_and_a_further_file_replaces_its_faults(root: Path) -> None:
    page.publish([save_failures(root / "a", 1), save_failures(root / "b", 3, "frozen")], root)
    assert "| the leader is killed | 1.0 | 2.0 | 0 of 12 | 0 of 12 |" in texts(root)[0]
    assert "| the leader is frozen | 3.0 | 2.0 | 0 of 12 | 0 of 12 |" in texts(root)[0]


def test_a_bad_file_or_page_changes_nothing(root: Path) -> None:
    (root / page.README).write_text("no markers")
    before = texts(root)
    for path, error in (
        (save(root / "part.json", 2, "cluster-8"), "rows are missing.* cluster-1 cluster-64 "),
        (save(root / "one.json", 2, "ticketingd-disk"), "missing.* ticketingd-disk-one"),
        (save_failures(root / "killed.json", 1, "killed"), "missing.* --faults frozen cut-off "),
        (save(root / "none.json", 2, "large-expiry"), "none of the saved rows"),
        (save(root / "few.json", 2, without="zookeeper"), "everyday, after installing zookeeper"),
        (root / page.PAGE, "is not the JSON file of a saved run"),
        (save(root / "two.json", 2), "lacks the lines <!-- run: headline -->"),
    ):
        with pytest.raises(BenchError, match=error):
            page.publish([path], root)
    assert texts(root) == before


def test_a_run_of_some_tables_needs_no_published_run(root: Path) -> None:
    before = texts(root)
    (root / page.PUBLISHED).unlink()
    page.publish([save(root / "two.json", 2, "herd")], root)
    assert texts(root)[0] != before[0]
    assert texts(root)[1:] == before[1:]
