"""Lays out the end of a run for a terminal of 80 columns."""

import textwrap
from collections.abc import Callable, Iterator
from pathlib import Path

from ticketing_conformance.report.summary import OUTCOMES, Report
from ticketing_conformance.report.table import HEADING, LEGEND, Table, results_table
from ticketing_conformance.report.verdict import Line, counted, verdict_of

WIDTH = 80
_TITLE_WIDTH_MAX = 30
_GAP = "  "
_COLOURS = {"failed": "1;31", "missing": "1;33", "passed": "32"}

type _Paint = Callable[[str, str], str]


def console(report: Report, folder: Path, *, colour: bool = False) -> str:
    """Return the errors, the table, the verdict, the report's path and the totals."""

    def paint(text: str, level: str) -> str:
        return f"\x1b[{_COLOURS[level]}m{text}\x1b[0m" if colour and level else text

    def wrapped(line: Line) -> Iterator[str]:
        for text in _wrap(line.text):
            yield paint(text, line.level)

    # Errors stay on one line each, for those who search a log.
    problems = [f"{paint('FAILED:', 'failed')} {fault}" for fault in report.other_faults]
    if differing := len(report.faults) - len(report.other_faults):
        scenarios = counted(differing, "scenario")
        problems.append(f"{paint('FAILED:', 'failed')} clients sent different bytes in {scenarios}")
    problems += [f"{paint('NOT TESTED:', 'missing')} {why}" for why in report.missing.values()]
    problems += [f"{result.id}: {note}" for result in report.results for note in result.notes]
    verdict = verdict_of(report)
    lines = (
        [*verdict.lines, verdict.headline] if report.core else [verdict.headline, *verdict.lines]
    )
    totals = ", ".join(f"{report.count(outcome)} {outcome}" for outcome in OUTCOMES)
    paragraphs = [
        problems,
        report.reader_findings(),
        list(_table(results_table(report), paint)),
        [text for line in lines for text in wrapped(line)],
        [f"Report: {folder.resolve() / 'index.html'}", totals],
    ]
    return "\n\n".join("\n".join(paragraph) for paragraph in paragraphs if paragraph)


def _wrap(text: str) -> list[str]:
    return textwrap.wrap(
        text, WIDTH, subsequent_indent=_GAP, break_long_words=False, break_on_hyphens=False
    )


def _table(table: Table, paint: _Paint) -> Iterator[str]:
    if not table.rows:
        return
    first = min(max(len(HEADING), *(len(row.title) for row in table.rows)), _TITLE_WIDTH_MAX)

    def line(title: str, cells: list[str]) -> str:
        title = title if len(title) <= first else f"{title[: first - 3]}..."
        return _GAP.join([title.ljust(first), *cells]).rstrip()

    widths = {
        suite: max(len(suite), *(len(row.cell(suite).text) for row in table.clients))
        for suite in table.suites
    }
    room = WIDTH - first
    for suites in _groups(widths, room):
        yield line(HEADING, [suite.rjust(widths[suite]) for suite in suites])
        for row in table.clients:
            cells = [
                paint(row.cell(it).text.rjust(widths[it]), row.cell(it).level) for it in suites
            ]
            yield line(row.title, [paint(row.untested, row.level)] if row.untested else cells)
    for row in table.shared:
        levels = dict(row.phrases())
        for texts in _groups({text: len(text) + 1 for text in levels}, room):
            yield line(row.title, [", ".join(paint(text, levels[text]) for text in texts)])
    if table.suites:
        yield LEGEND


def _groups(widths: dict[str, int], room: int) -> list[list[str]]:
    """Split the columns into as few groups as fit beside the titles."""
    groups: list[list[str]] = [[]]
    for name in widths:
        if groups[-1] and sum(len(_GAP) + widths[it] for it in (*groups[-1], name)) > room:
            groups.append([])
        groups[-1].append(name)
    return groups
