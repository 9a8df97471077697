"""Tests how the steady-load soak test detects high latency and memory growth."""

from bench.soak.steady import Minute, problems

FLAT = [[50.0, 50.0, 50.0]] * 12


def test_a_steady_run_has_no_problem() -> None:
    assert problems([14.9] * 12, FLAT) == []


def test_each_slow_minute_is_named() -> None:
    assert problems([3.0, 43.2, 3.0], FLAT[:3]) == [
        "minute 2: p99 of 43.2 ms, but the limit is 15 ms"
    ]


def test_memory_may_grow_only_during_the_warm_up() -> None:
    settles = [[30.0 + min(10 * minute, 20), 50.0] for minute in range(12)]
    assert problems([3.0] * 12, settles) == []
    grows = [[50.0, 50.0 + minute] for minute in range(12)]
    assert problems([3.0] * 12, grows) == ["node 1: memory went from 52 to 61 MiB"]


def test_quantiles() -> None:
    minute = Minute()
    assert minute.quantile_ms(0.99) == float("inf")  # A minute without replies must fail.
    for number in range(100, 0, -1):
        minute.add((number - 0.05) / 1000)
    assert [minute.quantile_ms(share) for share in (0.5, 0.99, 1)] == [50, 99, 100]
