"""Says in words what a run has shown, and what it has not."""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass

from ticketing_conformance import mixed
from ticketing_conformance.report.comparison import Comparison, compare_bytes
from ticketing_conformance.report.summary import Report
from ticketing_conformance.report.table import results_table
from ticketing_conformance.results import SERVER_SUITE

_NAMES_MAX = 3
"""A sentence about more clients than this counts them, and another line names them."""
_SUITES_WITHOUT_STREAMS = ("vectors", "lockstep", SERVER_SUITE)


@dataclass(frozen=True)
class Line:
    """A sentence. Its level is `failed`, `missing`, `passed`, or "" if it needn't stand out."""

    text: str
    level: str = ""


@dataclass(frozen=True)
class Verdict:
    """The most important finding of a run, and the others."""

    headline: Line
    lines: list[Line]


def verdict_of(report: Report) -> Verdict:
    """Return the verdict. It begins with PASSED only if the run's exit code is 0."""
    comparison = compare_bytes(report)
    failures = [*_differences(report, comparison), *_failures(report)]
    unfinished = list(_unfinished(report))
    shown = [*_identical(report, comparison), _totals(report)]
    gaps = list(_gaps(report))
    rest = [*_missing_readers(report), *_extent(report, comparison), *_exceptions(report)]
    lines = [*failures, *unfinished, *shown, *gaps, *rest]
    if report.core:
        *remarks, conclusion = report.core_lines()
        level = "failed" if not report.green else "passed" if report.core.is_complete else "missing"
        return Verdict(Line(conclusion, level), [*lines, *map(Line, remarks)])
    if not report.count("passed") and not report.count("failed"):
        status, level = "NOTHING TESTED", "failed"
    elif unfinished and not failures:
        status, level = "INCOMPLETE", "missing"
    elif not report.green:
        status, level = "FAILED", "failed"
    elif gaps or failures:  # The expectations can excuse bytes that differ.
        status, level = "PASSED WITH GAPS", "missing"
    else:
        status, level = "PASSED", "passed"
    return Verdict(Line(f"{status}: {lines[0].text}", level), lines[1:])


def counted(number: int, noun: str) -> str:
    """Return a phrase such as `1 case` or `1,200 cases`."""
    return f"{number:,} {noun}{'' if number == 1 else 's'}"


def listed(words: Sequence[str]) -> str:
    """Return a phrase such as `a, b and c`."""
    return " and ".join(filter(None, (", ".join(words[:-1]), *words[-1:])))


def _differences(report: Report, comparison: Comparison) -> Iterator[Line]:
    for client in comparison.clients:
        if wrong := len(comparison.differences(client)):
            ran = counted(len(comparison.ran(client)), "scenario")
            title = report.scope.title(client)
            yield Line(f"{title} did not send the golden bytes in {wrong} of {ran}.", "failed")


def _identical(report: Report, comparison: Comparison) -> Iterator[Line]:
    clients = [client for client in comparison.clients if not comparison.differences(client)]
    if not clients:
        return
    scope = report.scope
    common = sum(set(clients) <= set(scenario.same) for scenario in comparison.scenarios)
    names = listed([scope.title(client) for client in clients])
    if not common:
        yield Line(f"{names} sent the golden bytes, but no scenario ran with all of them.")
        return
    if common == len(scope.golden):
        extent = f"all {common} scenarios" if common > 1 else "the only scenario"
    else:
        who = "it" if len(clients) == 1 else "both" if len(clients) == 2 else "they all"
        extent = f"the {counted(common, 'scenario')} that {who} ran, out of {len(scope.golden)}"
    if len(clients) <= _NAMES_MAX:
        subject = names
    elif len(clients) == len(scope.languages):
        subject = f"All {len(clients)} clients"
    elif clients != comparison.clients:
        subject = f"The other {len(clients)} clients"
    else:
        subject = f"{len(clients)} clients"
    sent = "the spec's golden bytes" if len(clients) == 1 else "identical bytes"
    yield Line(f"{subject} sent {sent} in {extent}.")
    if subject != names:
        yield Line(f"They are {names}.")


def _failures(report: Report) -> Iterator[Line]:
    for row in results_table(report).rows:
        failed = {suite: cell.failed for suite, cell in row.cells.items() if cell.failed}
        if failed:
            places = listed([f"{number} in {suite}" for suite, number in failed.items()])
            where = "" if SERVER_SUITE in failed else f": {places}"
            cases = counted(sum(failed.values()), "case")
            yield Line(f"{cases} failed with {row.subject}{where}.", "failed")
    scope = report.scope
    if scope.broken:
        names = listed([scope.title(client) for client in scope.broken])
        yield Line(f"{names} could not be built or started.", "failed")
    # A broken client and an interruption are one fault each, and have their own lines.
    if (errors := len(report.other_faults) - len(scope.broken) - scope.is_interrupted) > 0:
        yield Line(f"The run had {counted(errors, 'error')} outside its checks.", "failed")


def _unfinished(report: Report) -> Iterator[Line]:
    finished, chosen = len(report.results), report.scope.chosen
    if finished < chosen:
        some = f"Only {finished:,}" if finished else "None"
        yield Line(f"{some} of {counted(chosen, 'check')} finished.", "missing")
    elif report.scope.is_interrupted:
        yield Line("The run was interrupted.", "missing")


def _totals(report: Report) -> Line:
    passed = report.count("passed")
    failed = sum(result.outcome == "failed" for result in report.results)
    if not passed and not failed:
        return Line("No check ran.")
    suites = listed(_suites_run(report))
    return Line(f"{counted(passed, 'check')} passed and {failed or 'none'} failed, in {suites}.")


def _suites_run(report: Report) -> list[str]:
    return report.in_order(it.suite for it in report.results if it.outcome != "skipped")


def _gaps(report: Report) -> Iterator[Line]:
    """Yield what this machine kept the run from testing."""
    if names := [report.scope.title(client) for client in report.scope.without_toolchain]:
        why = "its toolchain is" if len(names) == 1 else "their toolchains are"
        yield Line(f"NOT TESTED: {listed(names)}, because {why} missing.", "missing")
    if cases := {result.id for result in report.results if result.machine_lacks}:
        number = counted(len(cases), "case")
        yield Line(
            f"NOT RUN: {number}, because this machine lacks a tool or a privilege.", "missing"
        )


def _missing_readers(report: Report) -> Iterator[Line]:
    if report.kaitai and set(_suites_run(report)).difference(_SUITES_WITHOUT_STREAMS):
        yield Line(f"NOT CHECKED with Kaitai: {report.kaitai}", "missing")
    if report.wireshark_missing:
        yield Line(f"NOT CHECKED with Wireshark: {report.wireshark_missing}", "missing")


def _extent(report: Report, comparison: Comparison) -> Iterator[Line]:
    """Yield what the run covered, and what its options left out."""
    scope = report.scope
    tested = [client for client in scope.started if _took_part(report, client)]
    if not tested:
        yield Line("No client was tested.")
    elif tested != comparison.clients:
        yield Line(f"Clients tested: {listed([scope.title(client) for client in tested])}.")
    if scope.left_out:
        whole = counted(scope.chosen + scope.left_out, "check")
        yield Line(f"This is a sample: the options chose {scope.chosen:,} of {whole}.")
    if report.core:
        return
    known = {*tested, *scope.without_toolchain, *scope.broken}
    if tested and (others := [scope.title(it) for it in scope.languages if it not in known]):
        yield Line(f"Clients not run: {listed(others)}.")
    if tested and not comparison.scenarios:
        yield Line("No identity scenario ran, so the clients' bytes were not compared.")
    if suites := report.in_order(set(scope.suites).difference(_suites_run(report))):
        yield Line(f"Suites not run: {listed(suites)}.")


def _took_part(report: Report, client: str) -> bool:
    own = report.results_of(client)
    skipped = {result.id for result in own if result.outcome == "skipped"}
    together = [it for it in report.results if it.column == mixed.COLUMN and it.id not in skipped]
    return any(result.outcome != "skipped" for result in (*own, *together))


def _exceptions(report: Report) -> Iterator[Line]:
    if known := len(report.expected_failures):
        yield Line(f"The passed checks include {counted(known, 'expected failure')}.")
    if skipped := len(report.skips):
        checks = counted(skipped, "check")
        why = " as not applicable" if report.scope.skips_are_reviewed else ""
        yield Line(f"The run skipped {checks}{why}; the report gives the reasons.")
