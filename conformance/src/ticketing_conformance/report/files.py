"""Writes the test report as report.json, junit.xml, report.md and HTML pages."""

import json
from dataclasses import asdict
from pathlib import Path
from xml.sax.saxutils import escape, quoteattr

from ticketing_conformance.report.html import write_site
from ticketing_conformance.report.markdown import MARKDOWN_START, markdown
from ticketing_conformance.report.markup import PAGE_START
from ticketing_conformance.report.summary import OUTCOMES, Report
from ticketing_conformance.report.verdict import verdict_of
from ticketing_conformance.results import Result
from ticketing_conformance.streams import the_spec

_STARTS = {
    "report.json": '{\n "spec_digest": ',
    "junit.xml": '<?xml version="1.0" encoding="utf-8"?>\n<testsuites>\n<',
    "report.md": MARKDOWN_START,
    "index.html": PAGE_START,
}
"""How the report's files begin, which tells them from a user's files with the same names."""


def _starts_with(file: Path, start: str) -> bool:
    return file.is_file() and file.read_text("utf-8", "replace").startswith(start)


def file_in_the_way(folder: Path) -> Path | None:
    """Return a file that the report would overwrite, although no earlier report has made it."""
    for name, start in _STARTS.items():
        if (folder / name).exists() and not _starts_with(folder / name, start):
            return folder / name
    return None


def write_report(report: Report, folder: Path) -> None:
    """Replace the report in `folder`, in every format. Other files there stay."""
    folder.mkdir(parents=True, exist_ok=True)
    for page in folder.glob("failure-*.html"):
        if _starts_with(page, PAGE_START):
            page.unlink()
    (folder / "report.json").write_text(report_json(report), encoding="utf-8")
    (folder / "junit.xml").write_text(junit(report), encoding="utf-8")
    (folder / "report.md").write_text(markdown(report), encoding="utf-8")
    write_site(report, folder)


def report_json(report: Report) -> str:
    """Return the complete report as JSON."""
    verdict = verdict_of(report)
    return json.dumps(
        {
            "spec_digest": the_spec().digest,
            **asdict(report.scope.origin),
            "counts": {outcome: report.count(outcome) for outcome in OUTCOMES},
            "verdict": [line.text for line in (verdict.headline, *verdict.lines)],
            "clients": {
                name: {**asdict(hello), "features": sorted(hello.features)}
                for name, hello in report.hellos.items()
            },
            "missing_toolchains": dict(report.missing),
            "faults": report.faults,
            "other_readers": report.other_readers(),
            "core": report.core_lines(),
            "identity": report.digests,
            "requirements": {known.id: tests for known, tests in report.coverage},
            "results": [asdict(result) for result in report.results],
        },
        indent=1,
    )


def junit(report: Report) -> str:
    """Return the report as JUnit XML."""
    lines = ['<?xml version="1.0" encoding="utf-8"?>', "<testsuites>"]
    for suite in report.suites:
        for column in report.columns:
            results = [r for r in report.results if (r.suite, r.column) == (suite, column)]
            if not results:
                continue
            counts = report.cell(suite, column)
            lines.append(
                f'<testsuite name={quoteattr(f"{suite} {column}")} tests="{len(results)}"'
                f' failures="{counts["failed"]}" skipped="{counts["skipped"]}">'
            )
            for result in results:
                lines += _junit_case(result)
            lines.append("</testsuite>")
    if report.faults or report.missing:
        total = len(report.faults) + len(report.missing)
        lines.append(
            f'<testsuite name="run" tests="{total}" failures="{len(report.faults)}"'
            f' skipped="{len(report.missing)}">'
        )
        for number, fault in enumerate(report.faults, 1):
            lines.append(
                f'<testcase classname="run" name="fault {number}">'
                f"<failure message={quoteattr(_xml_text(fault[:200]))}/></testcase>"
            )
        for name, reason in report.missing.items():
            lines.append(
                f'<testcase classname="run" name={quoteattr(name)}>'
                f"<skipped message={quoteattr(_xml_text(reason))}/></testcase>"
            )
        lines.append("</testsuite>")
    lines.append("</testsuites>")
    return "\n".join(lines) + "\n"


def _junit_case(result: Result) -> list[str]:
    head = (
        f"<testcase classname={quoteattr(f'{result.suite}.{result.column}')}"
        f' name={quoteattr(result.id)} time="{result.seconds}"'
    )
    if result.outcome == "passed":
        return [head + "/>"]
    reason = _xml_text(result.reason)
    if result.outcome == "skipped":
        return [head + f"><skipped message={quoteattr(reason)}/></testcase>"]
    first = reason.splitlines()[0] if reason else "failed"
    return [head + f"><failure message={quoteattr(first)}>{escape(reason)}</failure></testcase>"]


def _xml_text(text: str) -> str:
    return "".join(c if c in "\n\t" or " " <= c <= "\ud7ff" else "?" for c in text)
