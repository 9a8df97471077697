"""Counts a run's cases for the table of results, which has one row for each language."""

from collections.abc import Iterable
from dataclasses import dataclass

from ticketing_conformance import mixed
from ticketing_conformance.report.summary import Report
from ticketing_conformance.results import SERVER_SUITE, Result

HEADING = "Cases passed"
LEGEND = "A case counts once here, but is one check for each of a client's APIs."


@dataclass(frozen=True)
class Cell:
    """The cases of one suite in one row. A case has failed if it failed with any API."""

    passed: int = 0
    failed: int = 0
    not_run: int = 0
    """The cases that need something that this machine lacks."""
    skipped: int = 0

    @property
    def text(self) -> str:
        """The cell as the table shows it."""
        if self.failed:
            return f"{self.failed} FAILED"
        if self.not_run:
            return f"{self.passed} ({self.not_run} NOT RUN)"
        return str(self.passed or ("n/a" if self.skipped else "-"))

    @property
    def level(self) -> str:
        """How the cell stands out: `failed`, `missing`, `passed`, or "" for not at all."""
        if self.failed:
            return "failed"
        return "missing" if self.not_run else "passed" if self.passed else ""


@dataclass(frozen=True)
class Row:
    """The results of one language, of the clients together, or of the server."""

    title: str
    subject: str
    """The row's name within a sentence."""
    results: list[Result]
    cells: dict[str, Cell]
    untested: str = ""
    """The text that replaces the cells if the client could not be tested."""
    level: str = ""
    """How `untested` stands out."""

    def cell(self, suite: str) -> Cell:
        """Return the row's cell for a suite, which is empty if the row has no results in it."""
        return self.cells.get(suite, Cell())

    def phrases(self) -> list[tuple[str, str]]:
        """Return the text and level of each cell, for a row that doesn't use the columns."""
        return [
            (cell.text if suite == SERVER_SUITE else f"{cell.text} in {suite}", cell.level)
            for suite, cell in self.cells.items()
        ]


@dataclass(frozen=True)
class Table:
    """The table of results. `suites` are the columns of the rows in `clients`."""

    suites: list[str]
    clients: list[Row]
    shared: list[Row]
    """The rows that belong to no single language."""

    @property
    def rows(self) -> list[Row]:
        """All rows, in their order."""
        return [*self.clients, *self.shared]


def results_table(report: Report) -> Table:
    """Return the table of a run's results."""
    scope = report.scope
    clients = []
    for name in scope.languages:
        title = scope.title(name)
        if name in scope.without_toolchain:
            untested = "NOT TESTED: its toolchain is missing"
            clients.append(Row(title, title, [], {}, untested, "missing"))
        elif name in scope.broken:
            clients.append(Row(title, title, [], {}, "FAILED to build or start", "failed"))
        elif (row := _row(report, title, title, report.results_of(name))).cells:
            clients.append(row)
    together = [result for result in report.results if result.column == mixed.COLUMN]
    server = [result for result in report.results if result.suite == SERVER_SUITE]
    shared = [
        _row(report, "Together", "the clients together", together),
        _row(report, "Server", "the server", server),
    ]
    suites = report.in_order(suite for row in clients for suite in row.cells)
    return Table(suites, clients, [row for row in shared if row.cells])


def _row(report: Report, title: str, subject: str, results: list[Result]) -> Row:
    # A client's own result in a suite of all clients only says that it can't take part in a case.
    counted = [
        result
        for result in results
        if result.suite not in mixed.SUITES
        or result.column == mixed.COLUMN
        or result.outcome == "failed"
    ]
    cells = {
        suite: _cell(result for result in counted if result.suite == suite)
        for suite in report.in_order(result.suite for result in counted)
    }
    return Row(title, subject, results, cells)


def _cell(results: Iterable[Result]) -> Cell:
    cases: dict[str, set[str]] = {"passed": set(), "failed": set(), "skipped": set()}
    not_run = set()
    for result in results:
        cases[result.outcome].add(result.id)
        if result.machine_lacks:
            not_run.add(result.id)
    passed, failed = cases["passed"] - cases["failed"], cases["failed"]
    skipped = cases["skipped"] - passed - failed - not_run
    return Cell(len(passed), len(failed), len(not_run), len(skipped))
