"""Tests that results are cached only if they are expensive to compute.

The more expensive a result is, the longer it stays in the cache.
"""

import pytest
from ticketing_server.web.costly import CHEAP_S, FRESH_FOR_COSTS, Costly


class Source:
    """A fake data source where each call takes `cost_s` seconds of simulated time."""

    def __init__(self, cost_s: float) -> None:
        self.cost_s = cost_s
        self.asked = 0
        self.now_s = 1_000.0
        self.cpu_s = 5.0
        self.value = Costly(self.make, lambda: self.now_s, lambda: self.cpu_s)

    def make(self) -> int:
        self.asked += 1
        self.cpu_s += self.cost_s
        return self.asked


@pytest.mark.parametrize("cost_s", [0.0, CHEAP_S / 2])
def test_a_cheap_result_is_computed_for_every_request(cost_s: float) -> None:
    source = Source(cost_s)
    assert [source.value() for _ in range(3)] == [1, 2, 3]


def test_a_costly_result_is_cached_for_a_while() -> None:
    source = Source(0.25)
    assert [source.value() for _ in range(100)] == [1] * 100
    source.now_s += 0.25 * FRESH_FOR_COSTS - 0.001
    assert source.value() == 1
    source.now_s += 0.002
    assert source.value() == 2


def test_computing_takes_a_bounded_share_of_the_time() -> None:
    source = Source(0.01)
    begun_s = source.now_s
    for _ in range(10_000):
        source.value()
        source.now_s += 0.005
    assert source.asked * source.cost_s <= (source.now_s - begun_s) * 0.021


def test_a_failure_is_not_cached() -> None:
    answers = iter([ZeroDivisionError()])

    def make() -> str:
        for error in answers:
            raise error
        return "made"

    value = Costly(make)
    with pytest.raises(ZeroDivisionError):
        value()
    assert value() == "made"
