"""Writes a saved run into the benchmark page, the README's claims and the README's chart."""

from __future__ import annotations

import json
import re
import textwrap
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from operator import itemgetter
from pathlib import Path

from measure import failure_table, table
from measure.failure_table import Outcome, Trial
from measure.figure import OURS, Result, Round, longest_ms, requests_per_s
from measure.figures import FIGURES
from measure.servers import BenchError
from tools.builds.environments import ROOT
from tools.site import chart

PICTURE = chart.CHART.relative_to(ROOT)
PAGE = chart.RESULTS.relative_to(ROOT)
README = Path("README.md")
#: The tables that may come from a run of their own. All others share one description of the
#: host, and the README's claims and chart draw on them, so they are published together.
SEPARATE = ("disk", "herd", "lone-clients", "clients")


@dataclass
class Saved:
    """The contents of saved runs. Later files replace the rows of earlier ones."""

    hosts: list[dict[str, str]] = field(default_factory=list)
    """The description of each run that has rows other than failures."""
    rounds: dict[str, list[Round]] = field(default_factory=dict)
    failures: dict[Trial, Outcome] = field(default_factory=dict)
    failure_notes: list[str] = field(default_factory=list)

    def add(self, path: Path) -> None:
        """Read one more file."""
        try:
            saved = json.loads(path.read_text(encoding="utf-8"))
            if "failures" in saved:
                new = failure_table.from_json(saved["failures"])
                cells = {(trial.fault, trial.system) for trial in new}
                old = self.failures.items()
                self.failures = {t: it for t, it in old if (t.fault, t.system) not in cells} | new
                note = "Rounds: {rounds}. Duration: {duration}. CPU use: {cpu_use}."
                self.failure_notes.append(note.format_map(saved["machine"]))
            else:
                self.hosts.append(saved["machine"])
                self.rounds |= {figure["name"]: figure["rounds"] for figure in saved["figures"]}
        except (OSError, ValueError, KeyError, TypeError) as error:
            raise BenchError(f"{path} is not the JSON file of a saved run: {error}") from error

    def results(self) -> list[Result]:
        """Return the page's rows. Raise BenchError if they would replace only part of a table."""
        figures = [figure for figure in FIGURES if figure.table in table.PAGE]
        parts = {row.name: row.table if row.table in SEPARATE else "" for row in figures}
        given = {parts[name] for name in self.rounds if name in parts}
        if absent := [name for name in parts if parts[name] in given and name not in self.rounds]:
            options = f"--only {' '.join(absent)}"
        elif self.failures and (absent := failure_table.missing_cells(self.failures)):
            options = f"--only failures --faults {' '.join(absent)}"
        elif given or self.failures:
            return [
                Result(row, self.rounds[row.name]) for row in figures if row.name in self.rounds
            ]
        else:
            raise BenchError("none of the saved rows belongs on the benchmark page")
        raise BenchError(f"rows are missing; add the file of a run with {options}")


def filled(page: str, blocks: Mapping[str, Sequence[str]]) -> str:
    """Replace the text between `<!-- run: NAME -->` and `<!-- end -->` for each block."""
    for name, lines in blocks.items():
        found = re.search(rf"<!-- run: {name} -->\n(.*?)<!-- end -->", page, re.DOTALL)
        if found is None:
            raise BenchError(f"the page lacks the lines <!-- run: {name} --> and <!-- end -->")
        page = page[: found.start(1)] + "\n".join(["", *lines, "", ""]) + page[found.end(1) :]
    return page


def headline(results: Sequence[Result]) -> list[str]:
    """Return the README's chart and claims. Their wording holds whichever side is ahead."""
    rows = {result.figure.name: result for result in results}

    def times(name: str) -> str:
        ratio = rows[name].ratio
        return "about as fast" if ratio.ties_with(1) else f"{ratio.median:.1f} times as fast"

    def share(name: str) -> str:
        ratio = rows[name].ratio
        return "about as much" if ratio.ties_with(1) else f"{ratio.median:.0%} as much"

    key = rows["contended-key"]
    waits, grants = (
        [table.number(key.side(side, value).median) for side in (OURS, key.peer)]
        for value in (longest_ms, requests_per_s)
    )

    def rate(held: int) -> str:
        return table.number(rows[f"steady-{held}"].side(OURS).median)

    def size(held: int) -> str:
        return f"{table.number(rows[f'steady-{held}'].side(OURS, itemgetter('mb')).most)} MB"

    def etcd(kind: str) -> str:
        one, many = (times(f"ticketingd-cluster-{kind}-{callers}") for callers in (1, 64))
        return f"{one} for one client, and {many} for 64"

    claims = (
        f"**Under steady load,** three `ticketingd` serve {rate(0)} requests a second, and no node"
        f" takes more than {size(0)}. That is {times('steady-0')} as one Redis or Valkey without a"
        " disk. Each client sends 64 requests at a time, and the nodes sync before they reply.",
        f"**If both sides hold 100,000 other locks,** the nodes serve {rate(100_000)} a second in"
        f" {size(100_000)} each, and are {times('steady-100000')}. With a million, they serve"
        f" {rate(1_000_000)} in {size(1_000_000)}, and are {times('steady-1000000')}.",
        f"**Compared with etcd, both with TLS,** the three nodes are {etcd('tls')}. On a slower"
        f" disk and without TLS, they are {etcd('slow')}.",
        f"**One `ticketingd` in memory** uses {share('ticketingd-one')} CPU time per request as"
        f" the better of Redis and Valkey, and {share('ticketingd')} with 64 requests at a time.",
        "**If eight clients compete for one key on the Python server,** the longest wait is"
        f" {waits[0]} ms, at {grants[0]} grants a second. With the lock library {key.peer},"
        f" it is {waits[1]} ms, at {grants[1]} grants a second.",
    )
    items = (
        textwrap.fill(each, 140, initial_indent="- ", subsequent_indent="  ") for each in claims
    )
    words = "Bar chart of the requests per second of Ticketing, Redis or Valkey, and etcd"
    return [f"![{words}]({PICTURE.as_posix()})", "", *items]


def publish(paths: Sequence[Path], root: Path = ROOT) -> None:
    """Update the tables that the files cover, with the README and the chart if they depend on them.

    After an error, no file has changed.
    """
    saved = Saved()
    for path in paths:
        saved.add(path)
    results = saved.results()
    names = {result.figure.table for result in results}
    blocks = {name: table.lines(name, results, with_goals=False) for name in names}
    if saved.failures:
        blocks["failures"] = [*failure_table.lines(saved.failures), "", *saved.failure_notes]
    texts = {PAGE: filled((root / PAGE).read_text("utf-8"), blocks)}
    if names - set(SEPARATE):
        texts[PAGE] = filled(texts[PAGE], {"machine": table.facts(saved.hosts[0])})
        texts[README] = filled((root / README).read_text("utf-8"), {"headline": headline(results)})
        texts[PICTURE] = chart.draw(texts[PAGE])
    for path, text in texts.items():
        (root / path).write_text(text, "utf-8")
        print(f"{path}: written")
