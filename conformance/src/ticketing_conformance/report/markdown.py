"""Writes report.md, for a pull request or a CI summary."""

import re
from collections.abc import Iterator, Sequence

from ticketing_conformance.report.comparison import compare_bytes
from ticketing_conformance.report.summary import Report, by_reason
from ticketing_conformance.report.table import HEADING, LEGEND, results_table
from ticketing_conformance.report.verdict import counted, verdict_of
from ticketing_conformance.results import Result
from ticketing_conformance.streams import the_spec

MARKDOWN_START = "# Conformance\n\nSpec digest "


def markdown(report: Report) -> str:
    """Return the report as Markdown."""
    verdict = verdict_of(report)
    lines = [f"{MARKDOWN_START}`{the_spec().digest}`. {report.scope.origin.text}", ""]
    if report.core:
        lines.append(f"- {verdict.headline.text}")
    else:
        lines += [f"**{_text(verdict.headline.text)}**", ""]
    lines += [f"- {_marked(line.text, line.level)}" for line in verdict.lines]
    lines += [*_results(report), *_problems(report), *_bytes(report)]
    lines += _reasons("Skipped checks", report.skips)
    lines += _reasons("Expected failures", report.expected_failures)
    return "\n".join([*lines, *_requirements(report)]) + "\n"


def _text(text: str) -> str:
    """Return text on one line, escaped so that none of it becomes markup."""
    return re.sub(r"[\\`*_\[\]<>|&~]", r"\\\g<0>", " ".join(text.split()))


def _code(text: str) -> str:
    return _text(text) if "`" in text else f"`{text}`"


def _marked(text: str, level: str) -> str:
    return f"**{_text(text)}**" if level in ("failed", "missing") else _text(text)


def _table(head: Sequence[str], rows: Sequence[Sequence[str]]) -> list[str]:
    return ["", *(f"| {' | '.join(cells)} |" for cells in (head, ["---"] * len(head), *rows))]


def _folded(summary: str, lines: Sequence[str]) -> list[str]:
    return ["", f"<details><summary>{summary}</summary>", "", *lines, "", "</details>"]


def _results(report: Report) -> Iterator[str]:
    table = results_table(report)
    rows = []
    for row in table.clients:
        cells = [_marked(row.cell(it).text, row.cell(it).level) for it in table.suites]
        if row.untested:
            cells = [_marked(row.untested, row.level), *[""] * (len(cells) - 1)]
        rows.append([_text(row.title), *cells])
    if rows:
        yield from _table([HEADING, *map(_text, table.suites or [""])], rows)
    for row in table.shared:
        phrases = ", ".join(_marked(text, level) for text, level in row.phrases())
        yield from ("", f"{HEADING} with {row.subject}: {phrases}.")
    if table.suites:
        yield from ("", LEGEND)


def _problems(report: Report) -> list[str]:
    lines = [f"- failed: {_text(fault)}" for fault in report.other_faults]
    lines += [f"- not tested: {_text(reason)}" for reason in report.missing.values()]
    for result in sorted(report.results, key=lambda it: (it.column, it.id)):
        if result.outcome == "failed":
            reason = _text(result.reason.strip().rpartition("\n")[2])
            lines.append(f"- failed: {_code(result.id)} with {_text(result.column)}: {reason}")
    return ["", "## Not passed", "", *lines] if lines else []


def _bytes(report: Report) -> Iterator[str]:
    comparison = compare_bytes(report)
    if comparison.scenarios:
        titles = [_text(report.scope.title(client)) for client in comparison.clients]
        rows = [
            [
                _text(it.name),
                f"`{it.golden.digest[:12]}`",
                *(
                    "**differs**" if client in it.different else "✓" if client in it.same else "-"
                    for client in comparison.clients
                ),
            ]
            for it in comparison.scenarios
        ]
        yield from ("", "## The bytes that each client sent", "")
        yield "✓ means that the client sent exactly the golden bytes, which come from the spec."
        yield from _table(["scenario", "golden SHA-256", *titles], rows)
    for finding in report.reader_findings():
        yield from ("", f"{_text(finding)}.")


def _reasons(title: str, results: Sequence[Result]) -> list[str]:
    lines = []
    for reason, group in by_reason(results).items():
        columns = ", ".join(sorted({result.column for result in group}))
        lines.append(f"- {_text(reason)} ({counted(len(group), 'check')}, with {_text(columns)})")
    return _folded(f"{title}: {len(results):,}", lines) if results else []


def _requirements(report: Report) -> list[str]:
    named = sum(1 for _, tests in report.coverage if tests)
    lines = [f"- {name}: {len(failed)} failed" for name, failed in sorted(report.failures.items())]
    for known, tests in report.coverage:
        if not tests and known.id not in report.failures:
            place = report.elsewhere.get(known.id)
            state = f"tested outside this run: {_text(place)}" if place else "not in this run"
            lines.append(f"- {known.id} ({known.side}, {known.level}): {state}")
    return _folded(f"Requirements: {named} of {len(report.coverage)} have a passed test", lines)
