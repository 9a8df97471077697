"""Evaluates the trials of the failures benchmark, and formats their table."""

from collections import defaultdict
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import asdict, dataclass
from itertools import pairwise
from statistics import median_high
from typing import Any

from measure.faults import FAULTS
from measure.servers import BenchError

HOLDERS = 12
#: An acquire starts this often, so the times are no more exact than this.
RESOLUTION_S = 0.05
#: Shorter gaps between grants are only jitter.
GAP_S_MIN = 0.25
TICKETINGD, PYTHON, ETCD = "ticketingd", "python", "etcd"
TITLES = {TICKETINGD: "`ticketingd`", PYTHON: "Python nodes", ETCD: "etcd"}


@dataclass(frozen=True, slots=True)
class Trial:
    """One fault on one system, in one round."""

    number: int
    fault: str
    system: str

    @property
    def folder(self) -> str:
        """The relative path of the trial's logs, and of its data."""
        return f"round{self.number}/{self.fault}-{self.system}"


@dataclass(frozen=True, slots=True)
class Outcome:
    """The result of one trial."""

    seconds: float
    is_ongoing: bool
    """Whether grants were still missing at the end, which makes `seconds` a lower bound."""
    lost: int

    @classmethod
    def of(cls, lines: Iterable[str], began: float, ended: float) -> Outcome:
        """Evaluate the output of `cluster watch` between two Unix times."""
        events = [(float(at), event) for at, event, *_ in map(str.split, lines)]
        grants = sorted(at for at, event in events if event == "granted" and began < at < ended)
        losses = [at for at, event in events if event == "lost" and at < ended]
        if any(at < began for at in losses):
            raise BenchError("a lock was lost before the fault: this host is too busy")
        gaps = [later - earlier for earlier, later in pairwise([began, *grants, ended])]
        return cls(sum(gap for gap in gaps if gap > GAP_S_MIN), gaps[-1] > GAP_S_MIN, len(losses))

    def __str__(self) -> str:
        # Unix times are inexact as floats, and 31.9999999 s must read "at least 32".
        return f"at least {int(self.seconds + 1e-3)}" if self.is_ongoing else f"{self.seconds:.1f}"


type Outcomes = Mapping[Trial, Outcome]


def as_json(outcomes: Outcomes) -> list[dict[str, Any]]:
    """Return the outcomes in the form that `from_json` reads."""
    return [{"trial": asdict(trial), "outcome": asdict(it)} for trial, it in outcomes.items()]


def from_json(saved: Iterable[Mapping[str, Any]]) -> dict[Trial, Outcome]:
    """Return the outcomes of a saved run."""
    return {Trial(**each["trial"]): Outcome(**each["outcome"]) for each in saved}


def is_worse(ticketingd: Sequence[Outcome], python: Sequence[Outcome]) -> bool:
    """Return whether the median of ticketingd's rounds is worse than the worst Python round."""
    ours, theirs = _ranked(ticketingd)[len(ticketingd) // 2], _ranked(python)[-1]
    if median_high(one.lost for one in ticketingd) > max(one.lost for one in python):
        return True
    if ours.is_ongoing != theirs.is_ongoing:
        return ours.is_ongoing
    # If neither recovers, the times only show when the last grant came, in whole seconds.
    return ours.seconds > theirs.seconds + (1 if ours.is_ongoing else RESOLUTION_S)


def worse_rows(outcomes: Outcomes) -> list[str]:
    """Return the faults under which ticketingd did worse than the Python nodes."""
    return [
        name
        for name, sides in _rows(outcomes).items()
        if {TICKETINGD, PYTHON} <= set(sides) and is_worse(sides[TICKETINGD], sides[PYTHON])
    ]


def missing_cells(outcomes: Outcomes) -> list[str]:
    """Return the faults that lack one of the systems in `outcomes`."""
    rows, systems = _rows(outcomes), {trial.system for trial in outcomes}
    return [name for name in FAULTS if set(rows.get(name, ())) != systems]


def lines(outcomes: Outcomes) -> list[str]:
    """Return the table. Each of its faults must have been tried on each of its systems."""
    systems = [system for system in TITLES if any(trial.system == system for trial in outcomes)]
    head = ["fault", *(f"{TITLES[system]}, s without grants" for system in systems)]
    head += [f"{TITLES[system]}, locks lost" for system in systems]
    rows = [head, ["---"] * len(head)]
    for name, by_system in _rows(outcomes).items():
        sides = [by_system[system] for system in systems]
        lost = (f"{sum(one.lost for one in side)} of {HOLDERS * len(side)}" for side in sides)
        rows.append([FAULTS[name].title, *map(_seconds, sides), *lost])
    return [f"| {' | '.join(row)} |" for row in rows]


def _rows(outcomes: Outcomes) -> dict[str, dict[str, list[Outcome]]]:
    rows: dict[str, dict[str, list[Outcome]]] = {name: defaultdict(list) for name in FAULTS}
    for trial, outcome in outcomes.items():
        rows[trial.fault][trial.system].append(outcome)
    return {name: sides for name, sides in rows.items() if sides}


def _ranked(rounds: Sequence[Outcome]) -> list[Outcome]:
    return sorted(rounds, key=lambda one: (one.is_ongoing, one.seconds))


def _seconds(rounds: Sequence[Outcome]) -> str:
    """Return the median and the range. Of two middle rounds, the worse one counts."""
    texts = [str(one) for one in _ranked(rounds)]
    middle = texts[len(texts) // 2]
    if texts[0] == texts[-1]:
        return middle
    if any(one.is_ongoing for one in rounds):
        # A lower bound has no place in a range.
        return ", ".join(texts)
    return f"{middle} ({texts[0]}–{texts[-1]})"
