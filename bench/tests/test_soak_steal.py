"""Tests how the latency tests measure steal time."""

from pathlib import Path

from bench.soak.steal import StealMeter


def test_each_lap_covers_only_the_time_since_the_previous_one(tmp_path: Path) -> None:
    stat = tmp_path / "stat"
    stat.write_text("cpu  100 0 50 800 0 0 0 50 0 0\ncpu0 1 1 1 1 1 1 1 1 1 1\n")
    meter = StealMeter(stat)
    stat.write_text("cpu  200 0 50 870 0 0 0 80 40 0\ncpu0 2 2 2 2 2 2 2 2 2 2\n")
    assert meter.lap() == "15.0%"
    stat.write_text("cpu  300 0 50 970 0 0 0 80 40 0\ncpu0 3 3 3 3 3 3 3 3 3 3\n")
    assert meter.lap() == "0.0%"


def test_a_system_without_the_counters_reports_no_figure(tmp_path: Path) -> None:
    assert StealMeter(tmp_path / "missing").lap() == "n/a"
