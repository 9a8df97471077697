"""Generates the HTML report: an index page, plus one page per failure."""

import hashlib
import re
from collections.abc import Iterator, Sequence
from html import escape
from pathlib import Path

from ticketing_conformance.report.comparison import Scenario, compare_bytes
from ticketing_conformance.report.frames import field_diagram, stream_table
from ticketing_conformance.report.markup import bullets, cell, element, folded, page, prose, table
from ticketing_conformance.report.summary import Report, by_reason
from ticketing_conformance.report.table import HEADING, LEGEND, Table, results_table
from ticketing_conformance.report.verdict import counted, listed, verdict_of
from ticketing_conformance.results import Result
from ticketing_conformance.streams import the_spec

NAME_CHARACTERS_MAX = 180
"""The maximum file name length for the HTML page that describes a failed test.

Longer names are truncated and given a hash suffix.
"""
_OPEN_FAILURES_MAX = 10
_TESTS_NAMED_MAX = 12


def page_name(result: Result) -> str:
    """Return the file name for a failed test's HTML page."""
    safe = re.sub(r"[^A-Za-z0-9._=-]+", "_", f"{result.id}-{result.column}")
    if len(safe) > NAME_CHARACTERS_MAX:
        digest = hashlib.sha256(safe.encode()).hexdigest()[:8]
        safe = f"{safe[:NAME_CHARACTERS_MAX]}-{digest}"
    return f"failure-{safe}.html"


def write_site(report: Report, folder: Path) -> None:
    """Write index.html and a page for each failure."""
    (folder / "index.html").write_text(_index(report), encoding="utf-8")
    for result in report.results:
        if result.outcome == "failed":
            (folder / page_name(result)).write_text(_failure(result), encoding="utf-8")


def _index(report: Report) -> str:
    results = results_table(report)
    parts = [_verdict(report), *_results(results), *_problems(report, results), *_bytes(report)]
    origin = _paragraph(report.scope.origin.text, "quiet")
    return page("Ticketing conformance", "".join([origin, *parts, *_details(report)]))


def _paragraph(text: str, kind: str = "") -> str:
    return element("p", escape(text), kind)


def _verdict(report: Report) -> str:
    verdict = verdict_of(report)
    lines = "".join(_paragraph(line.text, line.level) for line in verdict.lines)
    headline = element("h2", escape(verdict.headline.text))
    return element("section", headline + lines, f"verdict {verdict.headline.level}")


def _results(results: Table) -> Iterator[str]:
    def wide(html: str, kind: str = "") -> str:
        return f'<td colspan="{len(results.suites) or 1}" class="{kind}">{html}</td>'

    rows = []
    for row in results.clients:
        cells = [cell(row.cell(it).text, row.cell(it).level, label=it) for it in results.suites]
        cells = [wide(row.untested, row.level)] if row.untested else cells
        rows.append([element("th", escape(row.title)), *cells])
    for row in results.shared:
        phrases = (element("span", escape(text), level) for text, level in row.phrases())
        rows.append([element("th", row.title), wide(", ".join(phrases))])
    if rows:
        yield table([HEADING, *(results.suites or [""])], rows, "results")
    if results.suites:
        yield _paragraph(LEGEND, "quiet")


def _problems(report: Report, results: Table) -> Iterator[str]:
    parts = [element("pre", escape(fault)) for fault in report.other_faults]
    parts += [_paragraph(f"Not tested: {reason}") for reason in report.missing.values()]
    is_open = sum(result.outcome == "failed" for result in report.results) <= _OPEN_FAILURES_MAX
    for row in results.rows:
        if failed := [result for result in row.results if result.outcome == "failed"]:
            links = [_link(result) for result in sorted(failed, key=lambda it: (it.id, it.column))]
            summary = f"{counted(len(failed), 'check')} failed with {row.subject}"
            parts.append(folded(summary, bullets(links), is_open=is_open))
    if parts:
        yield from ("<h2>Not passed</h2>", *parts)


def _link(result: Result) -> str:
    return f'<a href="{page_name(result)}">{escape(result.id)} with {escape(result.column)}</a>'


def _bytes(report: Report) -> Iterator[str]:
    comparison = compare_bytes(report)
    if not comparison.scenarios:
        return
    yield "<h2>The bytes that each client sent</h2>"
    yield _paragraph(
        "In a scenario, each client makes the same calls over a real socket, and a scripted server"
        " records its bytes. ✓ means that they equal the golden bytes, which come from the spec."
    )
    rows = [
        [
            f'<td title="{escape(it.about)}">{escape(it.name)}</td>',
            cell(f"{it.size:,}", label="bytes"),
            cell(_digest(it), "quiet", label="SHA-256"),
            *(_mark(it, client, report.scope.title(client)) for client in comparison.clients),
        ]
        for it in comparison.scenarios
    ]
    titles = map(report.scope.title, comparison.clients)
    yield table(["scenario", "bytes", "golden SHA-256", *titles], rows, "bytes")
    yield from _example(report, comparison.example())


def _digest(scenario: Scenario) -> str:
    digest = scenario.golden.digest
    return f'<code title="{digest}">{digest[:12]}</code>'


def _mark(scenario: Scenario, client: str, title: str) -> str:
    if result := scenario.different.get(client):
        has_page = result.outcome == "failed"
        html = f'<a href="{page_name(result)}">differs</a>' if has_page else "differs"
        return cell(html, "failed", label=title)
    if client in scenario.same:
        return cell("✓", "passed", label=title)
    return cell("not run", "quiet", label=title)


def _example(report: Report, scenario: Scenario) -> Iterator[str]:
    golden = scenario.golden.up
    yield element("h2", f"One scenario, byte by byte: {escape(scenario.name)}")
    yield element("p", prose(scenario.about))
    senders = listed([report.scope.title(client) for client in scenario.same]) or "no client"
    yield element("h3", escape(f"The {scenario.size:,} golden bytes, as sent by {senders}"))
    yield field_diagram(golden, golden)
    for client, result in scenario.different.items():
        sent = [bytes.fromhex(stream.hex) for stream in result.streams if stream.direction == "up"]
        title = f"{report.scope.title(client)} sent these instead ({result.column})"
        yield element("h3", escape(title), "failed")
        yield field_diagram(sent, golden)
    if scenario.different:
        yield _paragraph(
            "A wrong frame ends the scenario, so later frames can differ too.", "quiet"
        )


def _details(report: Report) -> Iterator[str]:
    yield "<h2>Details</h2>"
    yield from (_paragraph(f"{finding}.") for finding in report.reader_findings())
    yield _reasons("Skipped checks", report.skips)
    yield _reasons("Expected failures", report.expected_failures)
    named = sum(1 for _, tests in report.coverage if tests)
    summary = f"Requirements: {named} of {len(report.coverage)} have a passed test"
    yield folded(summary, _requirements(report))
    versions = [
        [cell(escape(text)) for text in (report.scope.title(name), hello.client, hello.runtime)]
        for name, hello in report.hellos.items()
    ]
    if versions:
        yield folded("Versions", table(["client", "version", "runtime"], versions))
    options = f"<code>{escape(report.scope.options)}</code>" if report.scope.options else "none"
    yield element(
        "p", f"Options: {options}. Spec digest <code>{the_spec().digest}</code>.", "quiet"
    )


def _reasons(title: str, results: Sequence[Result]) -> str:
    groups = []
    for reason, group in by_reason(results).items():
        columns: dict[str, list[str]] = {}
        for result in group:
            columns.setdefault(result.id, []).append(result.column)
        cases = [escape(f"{it} with {', '.join(sorted(columns[it]))}") for it in sorted(columns)]
        groups.append(folded(f"{counted(len(group), 'check')}: {reason}", bullets(cases)))
    return folded(f"{title}: {len(results):,}", "".join(groups)) if results else ""


def _requirements(report: Report) -> str:
    rows = []
    for known, tests in report.coverage:
        named = ", ".join(escape(test) for test in tests[:_TESTS_NAMED_MAX])
        if len(tests) > _TESTS_NAMED_MAX:
            named += f" and {len(tests) - _TESTS_NAMED_MAX} more"
        failures = report.failures.get(known.id, [])
        kind = "failed" if failures else "passed" if tests else ""
        text = prose(known.text)
        if place := report.elsewhere.get(known.id):
            text += element("p", f"Tested outside this run: {prose(place)}", "quiet")
        rows.append(
            [
                cell(f"<code>{escape(known.id)}</code>", kind),
                cell(f"{escape(known.side)}, {escape(known.level)}"),
                cell(text),
                cell(named or "none in this run"),
                cell(", ".join(map(_link, failures)), "failed" if failures else ""),
            ]
        )
    head = ["requirement", "of", "text", "tests that passed", "tests that failed"]
    return table(head, rows, "requirements")


def _failure(result: Result) -> str:
    parts = [
        f"<p>{prose(result.about)}</p>",
        f"<p>Requirements: {escape(', '.join(result.requirements) or 'none')}</p>",
        f"<p>Again: <code>{escape(result.again)}</code></p>",
        f"<pre>{escape(result.reason)}</pre>",
    ]
    if result.transcript:
        parts.append(f"<h2>Steps</h2><pre>{escape('\n'.join(result.transcript))}</pre>")
    for stream in result.streams:
        way = "client to server" if stream.direction == "up" else "server to client"
        title = f"{stream.name}, connection {stream.connection}, {way}"
        parts.append(f"<h2>{escape(title)}</h2>{stream_table(stream)}")
    if result.log:
        parts.append(f"<h2>Log of the adapter</h2><pre>{escape('\n'.join(result.log))}</pre>")
    parts.append('<p><a href="index.html">All results</a></p>')
    return page(f"{result.id} with {result.column}", "".join(parts))
