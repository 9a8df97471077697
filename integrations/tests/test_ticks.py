"""Proves that the scenario for scheduled jobs can pass and can fail."""

import sys
from pathlib import Path

import pytest
from ticks import Schedule, Span, check_ticks, faults_in, missed_ticks

SCHEDULE = Schedule(period_s=10, hold_s=5, lease_s=12)
APPLICATION = """
import os, signal, sys, time, ticketing.sync

bug, stopping = sys.argv[1], []
signal.signal(signal.SIGTERM, lambda *_: stopping.append(True))

def record(line):
    with open(os.environ["JOB_LOG"], "a") as log:
        log.write(line + "\\n")

def run(client):
    if not (ticket := client.try_acquire("job", lease=12)):
        return
    hold_over = time.monotonic() + 5
    record(f"start {os.getpid()} {time.time_ns() // 10**6}")
    while os.path.exists(os.environ["JOB_GATE"]):
        time.sleep(0.02)
    record(f"end {os.getpid()}")
    if stopping and bug == "stays locked":
        os._exit(0)
    if bug == "lease runs out":
        ticket.extend(hold_over - time.monotonic())
        os._exit(0)
    if bug != "no hold" and not (stopping and bug == "closes early"):
        time.sleep(max(0, hold_over - time.monotonic()))
    ticket.release()

with ticketing.sync.connect() as client:
    if bug != "skips" or time.time() // 10 % 2:
        run(client)
"""


def lines_of(log: str) -> list[str]:
    return log.split(",")


@pytest.mark.parametrize(
    ("log", "killed", "queued", "fault"),
    [
        ("start 1 10000,end 1,start 2 20003,end 2,start 2 30000", (), False, ""),
        ("start 1 10000,end 1,start 1 19990", (), False, ""),
        ("start 1 10000,end 1,start 2 10002", (), False, "tick 10 ran twice"),
        ("start 1 10000,end 1,start 1 17000", (), False, "tick 10 ran twice"),
        ("start 1 10000,end 1,start 1 20000,end 1,start 2 10000", (), True, "tick 10 ran twice"),
        ("start 1 10000,start 2 20000", (), False, "while 1 was running"),
        ("start 1 10000,start 2 20000", (2,), False, "while 1 was running"),
        ("start 1 10000,start 2 20000", (1,), False, ""),
        ("start 1 10000,start 2 10000", (1,), False, "ran twice"),
        ("start 1 10000,start 2 10000", (1,), True, ""),
        ("start 1 10000,start 2 20000,end 2,start 2 10000", (1,), True, ""),
        ("start 1 10000,end 1,start 2 10000", (1,), True, "ran twice"),
        ("start 1 10000,end 2", (), False, "doesn't end"),
        ("end 1", (), False, "doesn't end"),
        ("start 1 10.5", (), False, "is not"),
    ],
)
def test_faults_are_found_in_the_log_of_runs(
    log: str, killed: tuple[int, ...], queued: bool, fault: str
) -> None:
    found = next(faults_in(lines_of(log), SCHEDULE, killed, queued=queued), "")
    assert fault in found
    assert bool(found) == bool(fault)


@pytest.mark.parametrize(
    ("judged", "excused", "missed"),
    [
        ((10, 40), [], [20, 30]),
        ((21, 50), [], [30, 50]),
        ((10, 40), [(19, 29)], [30]),
        ((10, 40), [(22, 30)], []),
        ((10, 40), [(23, 29)], [20, 30]),
    ],
)
def test_missed_ticks_are_found_unless_they_are_excused(
    judged: Span, excused: list[Span], missed: list[int]
) -> None:
    lines = lines_of("start 1 10000,end 1,start 2 40100,end 2")
    assert missed_ticks(lines, SCHEDULE, judged, excused) == missed


def check(bug: str, folder: Path) -> None:
    command = [sys.executable, "-c", APPLICATION, bug]
    check_ticks(command, folder, SCHEDULE, per_tick=True)


@pytest.mark.starts_early
def test_a_correct_application_passes(tmp_path: Path) -> None:
    check("none", tmp_path)


@pytest.mark.starts_early
@pytest.mark.parametrize(
    ("bug", "fault"),
    [
        ("no hold", "ran twice"),
        ("lease runs out", "a lease ran out"),
        ("closes early", "before its minimum hold was over|ran twice"),
        ("stays locked", "locked beyond its minimum hold"),
        ("skips", "never ran"),
    ],
)
def test_a_faulty_application_fails(bug: str, fault: str, tmp_path: Path) -> None:
    with pytest.raises(AssertionError, match=rf"\A.*({fault})"):
        check(bug, tmp_path)
