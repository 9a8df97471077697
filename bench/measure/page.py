"""Writes a saved run into the benchmark page, the README's claims and the README's chart."""

import decimal
import json
import re
import textwrap
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from operator import itemgetter
from pathlib import Path

from measure import failure_table, table
from measure.everyday_figure import LONGEST_WAIT, SYSTEMS
from measure.failure_table import Outcome, Trial
from measure.figure import OURS, Result, Round
from measure.figures import FIGURES
from measure.servers import BenchError
from tools.builds.environments import ROOT
from tools.site import chart

PICTURE = chart.CHART.relative_to(ROOT)
PAGE = chart.RESULTS.relative_to(ROOT)
README = Path("README.md")
#: The rounds behind the pages, in the format of a saved run.
PUBLISHED = Path("bench/published.json")
#: The tables that may come from a run of their own. All others share one description of the
#: host, so they are published together.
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
        elif absent := self._skipped_peers():
            options = f"--only {table.EVERYDAY}, after installing {' and '.join(absent)}"
        elif self.failures and (absent := failure_table.missing_cells(self.failures)):
            options = f"--only failures --faults {' '.join(absent)}"
        elif given or self.failures:
            return [
                Result(row, self.rounds[row.name]) for row in figures if row.name in self.rounds
            ]
        else:
            raise BenchError("none of the saved rows belongs on the benchmark page")
        raise BenchError(f"rows are missing; add the file of a run with {options}")

    def _skipped_peers(self) -> list[str]:
        rounds = self.rounds.get(table.EVERYDAY, [])
        return sorted({it.needs for it in SYSTEMS for sides in rounds if it.name not in sides})


def filled(page: str, blocks: Mapping[str, Sequence[str]]) -> str:
    """Replace the text between `<!-- run: NAME -->` and `<!-- end -->` for each block."""
    for name, lines in blocks.items():
        found = re.search(rf"<!-- run: {name} -->\n(.*?)<!-- end -->", page, re.DOTALL)
        if found is None:
            raise BenchError(f"the page lacks the lines <!-- run: {name} --> and <!-- end -->")
        page = page[: found.start(1)] + "\n".join(["", *lines, "", ""]) + page[found.end(1) :]
    return page


def _rough(value: float, rounding: str = decimal.ROUND_HALF_UP) -> str:
    """Return a value with two significant digits, because the rounds don't agree on a third."""
    return f"{decimal.Context(prec=2, rounding=rounding).create_decimal(str(value)):,f}"


def headline(results: Sequence[Result]) -> list[str]:
    """Return the README's chart, and a claim for each kind of load."""
    rows = {result.figure.name: result for result in results}

    def everyday(measure: str) -> str:
        return _rough(rows[table.EVERYDAY].side(OURS, itemgetter(measure)).median)

    rate = _rough(rows["steady-0"].side(OURS).median)
    mb = _rough(rows["steady-0"].side(OURS, itemgetter("mb")).most, decimal.ROUND_CEILING)
    claims = (
        "If 64 callers each lock their own key and wait for each reply, three nodes serve about"
        f" {everyday('64 callers')} pairs of lock and unlock a second. A pair is two requests.",
        "If eight callers compete for one key, the longest wait is about"
        f" {everyday(LONGEST_WAIT)} ms.",
        "Pipelining is a different load. With 3,200 requests in flight and an otherwise empty"
        f" table, three nodes serve about {rate} requests a second, and each uses at most"
        f" {mb} MB of memory.",
    )
    items = (
        textwrap.fill(each, 140, initial_indent="- ", subsequent_indent="  ") for each in claims
    )
    words = "Bar chart of the lock rates of Ticketing, etcd, ZooKeeper, Redlock and PostgreSQL"
    return [f"![{words}]({PICTURE.as_posix()})", "", *items]


def _merged(published: Path, new: Saved, *, is_new_host: bool) -> Saved:
    """Return the published run, with the new rows in place of its own."""
    whole = Saved()
    if published.exists():
        whole.add(published)
    hosts = new.hosts if is_new_host or not whole.hosts else whole.hosts
    return Saved(hosts, whole.rounds | new.rounds)


def _as_text(run: Saved) -> str:
    host = run.hosts[0]
    figures = table.as_json(host, run.results())["figures"]
    # With a line for each row, a diff shows which rows were measured again.
    rows = ",\n".join(json.dumps(figure, ensure_ascii=False) for figure in figures)
    return f'{{"machine": {json.dumps(host, ensure_ascii=False)}, "figures": [\n{rows}\n]}}\n'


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
    if results:
        whole = _merged(root / PUBLISHED, saved, is_new_host=bool(names - set(SEPARATE)))
        texts[PUBLISHED] = _as_text(whole)
        if {"steady-0", table.EVERYDAY} <= whole.rounds.keys():  # The claims need both runs.
            texts[PAGE] = filled(texts[PAGE], {"machine": table.facts(whole.hosts[0])})
            claims = {"headline": headline(whole.results())}
            texts[README] = filled((root / README).read_text("utf-8"), claims)
            texts[PICTURE] = chart.draw(texts[PAGE])
    for path, text in texts.items():
        (root / path).write_text(text, "utf-8")
        print(f"{path}: written")
