"""Tests how the failures benchmark plans its trials and evaluates them, with synthetic data."""

import pytest
from measure import failure_table
from measure.failure_table import Outcome, Trial, is_worse
from measure.failures import SYSTEMS, batches
from measure.faults import FAULTS, dns_answer
from measure.servers import BenchError

BEGAN = 1_800_000_000.1
ENDED = BEGAN + 32


def grants(first_s: float, last_s: float) -> list[str]:
    ticks = range(round(first_s * 20), round(last_s * 20) + 1)
    return [f"{BEGAN + tick / 20:.3f} granted " for tick in ticks]


@pytest.mark.parametrize(
    ("lines", "text"),
    [
        (grants(-1, 33), "0.0"),
        (grants(-5, -4) + grants(1.5, 33), "1.5"),
        (grants(-1, 2) + grants(3, 10) + grants(12.5, 32), "3.5"),
        (grants(-1, 2) + grants(2.2, 32), "0.0"),
        (grants(-1, 0), "at least 32"),
        (grants(-1, 1.3) + grants(33, 34), "at least 30"),
        ([f"{BEGAN + 1} failed not granted"], "at least 32"),
    ],
)
def test_the_gaps_between_grants_are_added_up(lines: list[str], text: str) -> None:
    assert str(Outcome.of(lines, BEGAN, ENDED)) == text


def test_only_locks_that_are_lost_during_the_watch_count() -> None:
    lines = [f"{BEGAN + seconds} lost bench/held/{seconds}" for seconds in (9, 10, 40)]
    assert Outcome.of(lines, BEGAN, ENDED).lost == 2
    with pytest.raises(BenchError, match="before the fault"):
        Outcome.of([f"{BEGAN - 1} lost bench/held/0"], BEGAN, ENDED)


def outcomes_of(*systems: str) -> dict[Trial, Outcome]:
    work = batches(3, list(FAULTS), systems, 8)
    return {trial: Outcome(32, True, 12) for batch in work for trial in batch}


def test_a_row_has_the_median_and_range_of_each_system_and_all_lost_locks() -> None:
    rounds = (Outcome(5.5, True, 2), Outcome(7, False, 1), Outcome(0.5, False, 0))
    killed = {Trial(number, "killed", "python"): one for number, one in enumerate(rounds, 1)}
    table = failure_table.lines(outcomes_of(*SYSTEMS) | killed)
    assert len(table) == 2 + len(FAULTS)
    assert table[2] == (
        "| the leader is killed | at least 32 | 0.5, 7.0, at least 5 | at least 32"
        " | 36 of 36 | 3 of 36 | 36 of 36 |"
    )
    assert failure_table.worse_rows(outcomes_of(*SYSTEMS) | killed) == ["killed"]
    killed[Trial(1, "killed", "python")] = Outcome(5.5, False, 2)
    assert "| 5.5 (0.5–7.0) |" in failure_table.lines(killed)[2]


def test_a_verdict_needs_both_servers() -> None:
    assert failure_table.worse_rows(outcomes_of("ticketingd", "etcd")) == []
    assert failure_table.lines(outcomes_of("ticketingd", "etcd"))[2].endswith("| 36 of 36 |")


def pauses(*seconds: float, ongoing: bool = False, lost: int = 0) -> list[Outcome]:
    return [Outcome(each, ongoing, lost) for each in seconds]


@pytest.mark.parametrize(
    ("ticketingd", "python", "worse"),
    [
        (pauses(1.0, 1.44, 9.0), pauses(1.2, 1.3, 1.4), False),
        (pauses(1.0, 1.46, 1.5), pauses(1.2, 1.3, 1.4), True),
        (pauses(0.4, 0.4, 0.4, lost=1), pauses(1.2, 1.3, 1.4), True),
        (pauses(0.4, ongoing=True), pauses(1.4), True),
        (pauses(20), pauses(5, ongoing=True), False),
        (pauses(32, ongoing=True), pauses(31.5, ongoing=True), False),
        (pauses(32, ongoing=True), pauses(0.3, ongoing=True), True),
    ],
)
def test_a_row_is_worse_if_its_median_is_beyond_the_range_of_the_python_nodes(
    ticketingd: list[Outcome], python: list[Outcome], worse: bool
) -> None:
    assert is_worse(ticketingd, python) is worse


def test_every_trial_runs_once_and_beside_the_same_fault_on_the_other_systems() -> None:
    work = batches(3, list(FAULTS), list(SYSTEMS), 3)
    folders = [trial.folder for batch in work for trial in batch]
    assert len(folders) == len(set(folders)) == 3 * len(SYSTEMS) * len(FAULTS)
    assert all(len({(trial.number, trial.fault) for trial in batch}) == 3 for batch in work)
    assert {trial.fault for trial in work[0]} == {"dns"}
    assert {trial.system for trial in work[0][::3]} == set(SYSTEMS)


@pytest.mark.parametrize(("kind", "address"), [(1, b"\x0a\0\0\7"), (28, b"")])
def test_the_name_server_has_only_ipv4_addresses(kind: int, address: bytes) -> None:
    question = b"\5Node0\7example\0\0" + bytes([kind]) + b"\0\1"
    reply = dns_answer(b"id\1\0\0\1\0\0\0\0\0\0" + question, {"node0.example": "10.0.0.7"})
    assert (reply[:2], reply[7]) == (b"id", bool(address))
    assert reply.partition(question)[2][12:] == address
