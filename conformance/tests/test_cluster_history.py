"""Tests that the history checker finds real violations, with no false positives."""

from dataclasses import replace

import pytest
from ticketing_conformance.cluster.history import (
    Failure,
    History,
    Holding,
    Mark,
    faults,
    first_grants_ms,
    most_holders,
    order_faults,
    parse,
    percentile,
    summary,
    to_line,
)

A = Holding("a", ("k",), 1, 100, 200)
B = Holding("b", ("k",), 2, 200, 300)


def history_of(*holdings: Holding) -> History:
    return History(holdings=list(holdings))


def test_consecutive_holders_are_valid() -> None:
    assert faults(history_of(B, A)) == []


def test_holders_of_different_keys_may_overlap() -> None:
    assert faults(history_of(A, replace(B, keys=("l",), began_ns=150))) == []


def test_an_overlap_of_one_nanosecond_is_a_fault() -> None:
    (found,) = faults(history_of(A, replace(B, began_ns=199)))
    assert "k: b had token 2" in found


def test_an_overlap_of_non_consecutive_tokens_is_a_fault() -> None:
    long = replace(A, ended_ns=1000)
    between = replace(B, began_ns=1000, ended_ns=1100)
    late = Holding("c", ("k",), 3, 900, 950)
    assert len(faults(history_of(long, between, late))) == 1


def test_a_later_holder_with_a_lower_token_is_a_fault() -> None:
    assert len(faults(history_of(replace(A, token=5), B))) == 1


def test_overlapping_sets_give_one_fault_per_key() -> None:
    found = faults(
        history_of(replace(A, keys=("k", "l")), replace(B, keys=("k", "l"), began_ns=150))
    )
    assert len(found) == 2


def test_a_token_granted_twice_is_a_fault() -> None:
    (found,) = faults(history_of(A, replace(B, token=1, keys=("l",))))
    assert found == "token 1 was granted to a and to b"


def test_a_ticket_lost_early_is_a_fault() -> None:
    (found,) = faults(history_of(replace(A, lost="not_held")))
    assert "a lost token 1 of k too early: not_held" in found


def test_a_history_round_trips_through_text() -> None:
    failure = Failure("c", "acquire", "no answer", 7)
    text = "".join(f"{to_line(entry)}\n" for entry in (A, failure, B))
    history = parse(text)
    assert history.holdings == [A, B]
    assert history.failures == [failure]


def test_a_truncated_last_line_is_ignored() -> None:
    text = f"{to_line(A)}\n{to_line(B)}"
    assert parse(text).holdings == [A]
    assert parse(text[:-3]).holdings == [A]


def test_a_grant_out_of_queue_order_is_a_fault() -> None:
    assert order_faults([("a", 1), ("b", 3), ("c", 9)]) == []
    assert order_faults([("a", 1), ("b", 9), ("c", 3)]) == [
        "c (token 3) was granted before b (token 9)"
    ]


def test_failover_time_ends_at_the_first_grant_of_a_new_leader() -> None:
    marks = [Mark(1_000_000, 50), Mark(9_000_000, 60)]
    floor = 50 << 20
    holdings = [
        Holding("late", ("k",), floor - 1, 1_100_000, 0),
        Holding("new", ("k",), floor + 1, 3_000_000, 0),
        Holding("newer", ("k",), floor + 2, 4_000_000, 0),
    ]
    assert first_grants_ms(holdings, marks) == [2.0, None]


@pytest.mark.parametrize(("percent", "expected"), [(50, 2.0), (95, 4.0), (100, 4.0), (1, 1.0)])
def test_percentiles(percent: int, expected: float) -> None:
    assert percentile([4.0, 1.0, 3.0, 2.0], percent) == expected


def test_a_summary_lists_at_most_ten_faults() -> None:
    assert summary(["x"] * 12).endswith("; and 2 more")
    assert summary(["x"]) == "x"


def semaphore(*spans: tuple[int, int], limit: int = 2) -> list[Holding]:
    return [Holding(f"c{n}", ("k",), n, *span, limit=limit) for n, span in enumerate(spans, 10)]


def test_a_semaphore_may_have_as_many_holders_as_its_limit() -> None:
    holdings = semaphore((0, 100), (10, 20), (20, 30), (30, 200), (100, 150))
    assert faults(history_of(*holdings)) == []
    assert most_holders(holdings) == 2


def test_more_holders_than_the_limit_is_a_fault() -> None:
    (found,) = faults(history_of(*semaphore((0, 100), (10, 21), (20, 30))))
    assert found.startswith("k: 3 holders with a limit of 2: c10 (token 10), c11")


def test_the_smallest_limit_among_the_holders_applies() -> None:
    (found,) = faults(history_of(A, *semaphore((150, 160), limit=9)))
    assert "2 holders with a limit of 1" in found
