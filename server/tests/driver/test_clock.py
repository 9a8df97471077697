"""Tests that the server's clock drops what a time daemon makes it gain, and nothing else."""

import sys
import time
from dataclasses import dataclass

import pytest
from ticketing_server.driver.clock import without_gains
from ticketing_server.table.deadlines import MS

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="only Linux has these clocks")

SECOND = 1_000 * MS


@dataclass
class Machine:
    reading_ns: int = 0
    raw_ns: int = 2 * SECOND
    slewed_ns: int = SECOND
    asleep_ns: int = 0

    def run(self, raw_ns: int, percent: int = 100) -> None:
        self.raw_ns += raw_ns
        self.slewed_ns += raw_ns * percent // 100

    def read(self, clock: int) -> int:
        self.run(self.reading_ns)
        if clock == time.CLOCK_MONOTONIC_RAW:
            return self.raw_ns
        return self.slewed_ns + self.asleep_ns * (clock == time.CLOCK_BOOTTIME)


@pytest.mark.parametrize("reading_ns", [0, 100_000], ids=["prompt", "interrupted"])
@pytest.mark.parametrize(("steps", "step_ns"), [(30_000, MS // 10), (1, 30 * SECOND)])
def test_gains_are_dropped_whether_the_server_is_busy_or_idle(
    steps: int, step_ns: int, reading_ns: int
) -> None:
    machine = Machine(reading_ns)
    clock_ns = without_gains(machine.read)
    times, begun_ns = [clock_ns()], machine.raw_ns
    for _ in range(steps):
        machine.run(step_ns, 108)
        times.append(clock_ns())
    assert times == sorted(times)
    assert times[-1] - times[0] == pytest.approx(machine.raw_ns - begun_ns, abs=2 * MS)


def test_a_loss_is_kept_and_pays_for_no_later_gain() -> None:
    machine = Machine()
    clock_ns = without_gains(machine.read)
    for percent, counted_ns in ((92, 9_200 * MS), (108, 10 * SECOND)):
        begun_ns = clock_ns()
        machine.run(10 * SECOND, percent)
        assert clock_ns() - begun_ns == counted_ns


def test_a_suspend_counts() -> None:
    machine = Machine()
    clock_ns = without_gains(machine.read)
    begun_ns = clock_ns()
    machine.asleep_ns = 60 * SECOND
    assert clock_ns() - begun_ns == 60 * SECOND
