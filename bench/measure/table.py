"""Formats the results as Markdown tables, and as JSON with the raw measurements."""

from collections.abc import Callable, Iterator, Sequence
from operator import itemgetter
from typing import Any

from measure.everyday_figure import LONGEST_WAIT, ONE_KEY, OWN_KEYS, SYSTEMS
from measure.figure import (
    OURS,
    Gate,
    Result,
    Spread,
    longest_ms,
    p50_ms,
    p99_ms,
    requests_per_s,
    server_cpu_us,
)

type Value = Callable[[dict[str, Any]], float]
type Cell = Callable[[Result], str]
NONE = "–"
TIE = ", a tie"


def span(spread: Spread, digits: int = 2) -> str:
    """Return a median, followed by the range in brackets."""
    middle, least, most = (
        f"{value:,.{digits}f}" for value in (spread.median, spread.least, spread.most)
    )
    return f"{middle} ({least}–{most})"


def number(value: float) -> str:
    """Return a value with three significant digits, and at most three decimals."""
    rounded = float(f"{value:.3g}")
    return f"{rounded:,.{sum(rounded < limit for limit in (100, 10, 1))}f}"


def _title(result: Result) -> str:
    return result.figure.title


def _peer(result: Result) -> str:
    return result.peer or NONE


def _both(value: Value) -> Cell:
    """Return a cell with our median, then the peer's."""

    def cell(result: Result) -> str:
        sides = (OURS, result.peer)
        return " / ".join(number(result.side(s, value).median) if s else NONE for s in sides)

    return cell


def _ours(value: Value | None = None, digits: int = 2) -> Cell:
    return lambda result: span(result.side(OURS, value), digits)


def _most_lost(result: Result) -> str:
    """Return each side's worst round, because a median would hide a round with losses."""
    sides = (result.side(name, itemgetter("lost")) for name in (OURS, result.peer))
    return " / ".join(f"{side.most:,.0f}" for side in sides)


def _ratio(value: Value | None = None) -> Cell:
    def cell(result: Result) -> str:
        if not result.peer:
            return NONE
        ratio = result.ratio_of(value or result.figure.value)
        return span(ratio, 3 if ratio.median < 0.2 else 2) + TIE * ratio.ties_with(1)

    return cell


def _goal(result: Result) -> str:
    def verdict(gate: Gate) -> str:
        unit = gate.unit or result.figure.unit
        limit = f"{gate.limit:g} {unit}" if gate.is_absolute else f"{gate.limit:g}"
        said = "UNDECIDED" if not result.peer else "met" if result.meets(gate) else "NOT MET"
        if result.peer and result.judged_by(gate).ties_with(gate.limit):
            said += " (within the range)"
        return f"{'≥' if gate.at_least else '≤'} {limit} {said}"

    return ", ".join(map(verdict, result.figure.gates)) or NONE


_LATENCY = {"p50 ms": _both(p50_ms), "p99 ms": _both(p99_ms)}
_RATE = {"requests/s": _both(requests_per_s), **_LATENCY}
_THROUGHPUT = {"peer": _peer, **_RATE, "ratio of requests/s": _ratio()}
#: The columns of the tables that have a row for each figure.
COLUMNS: dict[str, dict[str, Cell]] = {
    "steady": {
        "both sides hold": _title,
        "peer": _peer,
        **_RATE,
        "longest wait, ms": _both(longest_ms),
        "peak MB of a node": _ours(itemgetter("mb"), digits=1),
        "ratio of requests/s": _ratio(),
    },
    "ticketingd-cluster": {"load": _title, **_THROUGHPUT},
    "ticketingd-cluster-arrivals": {
        "load": _title,
        "peer": _peer,
        **_RATE,
        "ratio of p50": _ratio(),
        "ratio of p99": _ratio(p99_ms),
    },
    "cluster": {"three Python nodes": _title, **_THROUGHPUT},
    "herd": {
        "the leader is killed": _title,
        "peer": _peer,
        "half are back, s": _both(itemgetter("half_s")),
        "all are back, s": _both(itemgetter("last_s")),
        "leases lost in the worst round": _most_lost,
        "ratio of the last": _ratio(),
    },
    "server": {
        "server and load": _title,
        "peer": _peer,
        **_RATE,
        "CPU µs per request": _both(server_cpu_us),
        "ratio of CPU": _ratio(),
    },
    "disk": {
        "server and load": _title,
        "peer, also on disk": _peer,
        **_RATE,
        "peak MB": _both(itemgetter("mb")),
        "ratio of requests/s": _ratio(),
    },
    "lone-clients": {"client": _title, "peer": _peer, **_LATENCY, "ratio of p50": _ratio()},
    "clients": {
        "client": _title,
        "peer": _peer,
        "pairs/s": _both(itemgetter("pairs_per_s")),
        **_LATENCY,
        "client CPU µs per pair": _both(itemgetter("cpu_us")),
        "ratio of pairs/s": _ratio(),
    },
    "plain-cluster": {"load": _title, **_THROUGHPUT},
    "contended": {
        "one key, 8 callers": _title,
        "peer": _peer,
        "grants/s": _both(requests_per_s),
        **_LATENCY,
        "longest wait, ms": _both(longest_ms),
        "ratio of grants/s": _ratio(),
        "ratio of longest waits": _ratio(longest_ms),
    },
    "large": {
        "workload": _title,
        "unit": lambda result: result.figure.unit,
        "control": lambda result: span(result.side(result.peer)),
        "large table": _ours(),
        "ratio": _ratio(),
    },
}
#: This table has one figure, and a row for each of its sides.
EVERYDAY = "everyday"
TABLES = (EVERYDAY, *COLUMNS)
#: The tables of the benchmark page, which a plain run measures. The others need `--only`.
PAGE = frozenset(TABLES) - {"plain-cluster", "contended", "large"}


def _everyday_rows(result: Result, columns: Sequence[str]) -> Iterator[list[str]]:
    for system in SYSTEMS:
        if system.name in result.rounds[0]:
            spreads = (result.side(system.name, itemgetter(column)) for column in columns)
            cells = (f"{number(s.median)} ({number(s.least)}–{number(s.most)})" for s in spreads)
            yield [system.title, *cells, system.survives]


def lines(name: str, results: Sequence[Result], *, with_goals: bool) -> list[str]:
    """Return the table with this name, or nothing if none of the results belongs in it."""
    chosen = [result for result in results if result.figure.table == name]
    if name == EVERYDAY:
        measured = (*OWN_KEYS, ONE_KEY, LONGEST_WAIT)
        head = ["pairs a second", *measured, "a held lock survives"]
        rows = [row for result in chosen for row in _everyday_rows(result, measured)]
    else:
        columns = COLUMNS[name] | {"goal": _goal} if with_goals else COLUMNS[name]
        head = list(columns)
        rows = [[cell(result) for cell in columns.values()] for result in chosen]
    return [f"| {' | '.join(row)} |" for row in (head, ["---"] * len(head), *rows)] if rows else []


def facts(host: dict[str, str]) -> list[str]:
    """Return the description of a run as a Markdown list."""
    return [f"- {name.replace('_', ' ')}: {value}" for name, value in host.items()]


def markdown(host: dict[str, str], results: Sequence[Result]) -> str:
    """Return the Markdown report: a host description followed by the results tables."""
    legend = "Medians of the rounds, with the range in brackets. A / B is Ticketing / the peer."
    tables = (lines(name, results, with_goals=True) for name in TABLES)
    return "\n\n".join("\n".join(part) for part in (facts(host), [legend], *tables) if part) + "\n"


def as_json(host: dict[str, str], results: Sequence[Result]) -> dict[str, Any]:
    """Return all measurements in JSON-serialisable form."""
    figures = [
        {
            "name": each.figure.name,
            "title": each.figure.title,
            "met": each.met,
            "rounds": each.rounds,
        }
        for each in results
    ]
    return {"machine": host, "figures": figures}
