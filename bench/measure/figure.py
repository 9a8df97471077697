"""Defines benchmarks ("figures") that compare two set-ups, such as two servers.

A benchmark runs for several rounds. In each round, the two set-ups ("sides") are measured back to
back, so that background load affects both. The result is the ratio of the sides' medians.
"""

from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass, field
from pathlib import Path
from statistics import median
from typing import Any

type Round = dict[str, dict[str, Any]]
OURS = "ticketing"
BEST = "the best peer"
"""As `Figure.peer`, this stands for the other side whose median is best."""


@dataclass(frozen=True, slots=True)
class Plan:
    """Settings shared by all benchmarks.

    These include the number and length of runs, and which Python interpreter and disk to use.
    """

    python: str
    rounds: int
    seconds: float
    disk: Path
    missing: frozenset[str] = frozenset()
    """The programs that aren't installed, as `Figure.needs` names them."""


@dataclass(frozen=True, slots=True)
class Gate:
    """A goal for a value: a limit on its ratio between the sides, or on our side's own."""

    value: Callable[[dict[str, Any]], float]
    limit: float
    at_least: bool
    is_absolute: bool = False
    unit: str = ""
    """The unit of an absolute limit, if it isn't that of the figure."""


@dataclass(frozen=True, slots=True)
class Figure:
    """A benchmark that compares two set-ups and produces one row of the results table.

    `measure` yields one dict per benchmark round, mapping each set-up's name to its measurements.
    """

    name: str
    title: str
    peer: str
    """The name of the side that `OURS` is compared with."""
    value: Callable[[dict[str, Any]], float]
    unit: str
    gate: float | None
    at_least: bool
    measure: Callable[[Plan], Iterator[Round]]
    table: str
    """The name of the table that shows the row."""
    needs: tuple[str, ...] = ()
    """Other programs that must be installed: the keys of `VERSIONS` in run.py."""
    optional: tuple[str, ...] = ()
    """Programs that only some sides need. `measure` skips those in `Plan.missing`."""
    on_disk: bool = False
    """Whether this benchmark's server stores data on the disk specified by `Plan.disk`."""
    is_absolute: bool = False
    """Whether `gate` limits our side's own value instead of the ratio."""
    also: Gate | None = None
    """A second goal, for another value."""
    prepare: Callable[[], object] = lambda: None
    """Builds what the row needs, before any row is measured."""

    @property
    def gates(self) -> list[Gate]:
        """All goals of this row."""
        if self.gate is None:
            return []
        own = Gate(self.value, self.gate, self.at_least, self.is_absolute)
        return [own, self.also] if self.also else [own]


@dataclass(frozen=True, slots=True)
class Spread:
    """The median, minimum and maximum of a series of values."""

    median: float
    least: float
    most: float

    @classmethod
    def of(cls, values: list[float]) -> Spread:
        """Return the median, minimum and maximum of `values`."""
        return cls(median(values), min(values), max(values))

    def ties_with(self, value: float) -> bool:
        """Return whether `value` lies within the range, so that the rounds show no difference."""
        return self.least <= value <= self.most


@dataclass(slots=True)
class Result:
    """A benchmark and the measurements from each of its rounds."""

    figure: Figure
    rounds: list[Round] = field(default_factory=list)

    def side(self, name: str, value: Callable[[dict[str, Any]], float] | None = None) -> Spread:
        """Return the median, minimum and maximum measured for the named set-up.

        `value` extracts a number from each measurement, and defaults to `Figure.value`.
        """
        return Spread.of([(value or self.figure.value)(each[name]) for each in self.rounds])

    @property
    def peer(self) -> str:
        """The name of the side to compare with, or "" if there is none."""
        if self.figure.peer != BEST:
            return self.figure.peer
        peers = [name for name in self.rounds[0] if name != OURS]
        best = max if self.figure.at_least else min
        return best(peers, key=lambda name: self.side(name).median, default="")

    @property
    def ratio(self) -> Spread:
        """The ratio of the figure's own value."""
        return self.ratio_of(self.figure.value)

    def ratio_of(self, value: Callable[[dict[str, Any]], float]) -> Spread:
        """Return our median divided by the peer's, with the range of the rounds' own ratios.

        The pages show both medians, so a reader can check the ratio.
        """
        ratio = self.side(OURS, value).median / self.side(self.peer, value).median
        by_round = [value(each[OURS]) / value(each[self.peer]) for each in self.rounds]
        return Spread(ratio, min(by_round), max(by_round))

    def judged_by(self, gate: Gate) -> Spread:
        """Return the values that this goal limits."""
        own = self.side(OURS, gate.value)
        return own if gate.is_absolute else self.ratio_of(gate.value)

    def meets(self, gate: Gate) -> bool:
        """Return whether the median meets this goal."""
        value = self.judged_by(gate).median
        return value >= gate.limit if gate.at_least else value <= gate.limit

    @property
    def met(self) -> bool | None:
        """Whether the result meets all its goals, or None if it has no goal or no peer."""
        gates = self.figure.gates
        return all(map(self.meets, gates)) if gates and self.peer else None


def requests_per_s(run: dict[str, Any]) -> float:
    """Return the throughput in requests per second, counting only verified replies.

    An acquire/release pair counts as two requests.
    """
    return float(run["requests_per_s"])


def server_cpu_us(run: dict[str, Any]) -> float:
    """Return the server CPU time (user and kernel) per request, in µs."""
    return float(run["server_cpu_us_per_request"])


def p50_ms(run: dict[str, Any]) -> float:
    """Return the median latency in ms."""
    return float(run["latency"]["p50_us"]) / 1e3


def longest_ms(run: dict[str, Any]) -> float:
    """Return the longest latency in ms."""
    return float(run["latency"]["max_us"]) / 1e3


def in_turns[T](sides: Mapping[str, Callable[[], T]], rounds: int) -> Iterator[dict[str, T]]:
    """Measure every side once per round. The order rotates, so that drift favours no side."""
    order = list(sides)
    for _ in range(rounds):
        yield {name: sides[name]() for name in order}
        order.append(order.pop(0))


def p99_ms(run: dict[str, Any]) -> float:
    """Return the 99th-percentile request latency in ms."""
    return float(run["latency"]["p99_us"]) / 1e3
