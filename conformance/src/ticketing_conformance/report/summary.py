"""The test run report and its console summary."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from functools import cached_property
from pathlib import Path

from ticketing_conformance.adapters.process import Hello
from ticketing_conformance.core_verdict import CoreVerdict
from ticketing_conformance.requirements import Requirement, load_elsewhere, spec_requirements
from ticketing_conformance.results import Result, client_of

OUTCOMES = ("passed", "failed", "skipped")


@dataclass
class Report:
    """The results of a run. `faults` contains errors that don't belong to a particular test."""

    results: list[Result]
    faults: list[str]
    missing: Mapping[str, str]
    hellos: Mapping[str, Hello]
    kaitai: str = ""
    """The reason the Kaitai check of the recorded streams didn't run, or "" if it ran."""
    wireshark: str = ""
    """A one-sentence summary of the Wireshark check."""
    requirements: list[Requirement] = field(default_factory=spec_requirements)
    elsewhere: Mapping[str, str] = field(default_factory=load_elsewhere)
    """Maps a requirement id to the place where that requirement is tested.

    It only lists requirements that have no conformance test case.
    """

    core: CoreVerdict | None = None

    def core_lines(self) -> list[str]:
        """Return the verdict of `--core`, or no lines for any other run."""
        return self.core.lines(green=self.green) if self.core else []

    def count(self, outcome: str) -> int:
        """Return the number of tests with this outcome.

        Each entry in `faults` counts as a failure, and each missing toolchain counts as a skipped
        test.
        """
        extra = {"failed": len(self.faults), "skipped": len(self.missing)}
        counted = sum(result.outcome == outcome for result in self.results)
        return counted + extra.get(outcome, 0)

    @property
    def green(self) -> bool:
        """Whether the run succeeded: at least one test passed, and there were no failures."""
        return self.count("failed") == 0 and self.count("passed") > 0

    @cached_property
    def suites(self) -> list[str]:
        """The suites that ran, in alphabetical order."""
        return sorted({result.suite for result in self.results})

    @cached_property
    def columns(self) -> list[str]:
        """The report's columns: one for each combination of client and API that was tested."""
        return sorted({result.column for result in self.results})

    def cell(self, suite: str, column: str) -> dict[str, int]:
        """Return the number of tests with each outcome, for one suite and one column."""
        counts = dict.fromkeys(OUTCOMES, 0)
        for result in self.results:
            if result.suite == suite and result.column == column:
                counts[result.outcome] += 1
        return counts

    @cached_property
    def digests(self) -> dict[str, dict[str, str]]:
        """Hashes of the bytes that each client sent in the identity suite.

        They are keyed by scenario, then by report column.
        """
        return digests_of(self.results)

    @cached_property
    def identity_clients(self) -> list[str]:
        """The clients that ran the identity suite. Each has a column in the suite's table."""
        return sorted({client_of(column) for row in self.digests.values() for column in row})

    def identity_cell(self, scenario: str, client: str) -> str:
        """Return the digest of the bytes that a client sent in a scenario.

        Returns a dash if the client didn't run the scenario, and several digests if the client's
        APIs sent different bytes.
        """
        row = self.digests[scenario]
        found = {digest for column, digest in row.items() if client_of(column) == client}
        return " ≠ ".join(sorted(found)) or "-"

    @cached_property
    def coverage(self) -> list[tuple[Requirement, list[str]]]:
        """Each requirement, with the ids of the passing tests that cover it."""
        by_requirement: dict[str, set[str]] = {}
        for result in self.results:
            for name in result.requirements:
                if result.outcome == "passed":
                    by_requirement.setdefault(name, set()).add(result.id)
        return [(known, sorted(by_requirement.get(known.id, ()))) for known in self.requirements]

    @cached_property
    def failures(self) -> dict[str, list[Result]]:
        """The failed tests of each requirement that has any."""
        by_requirement: dict[str, list[Result]] = {}
        for result in self.results:
            if result.outcome == "failed":
                for name in result.requirements:
                    by_requirement.setdefault(name, []).append(result)
        return by_requirement

    def console(self, folder: Path | None = None) -> str:
        """Return the console summary: errors, the results table, the report's path and totals."""
        lines = [""]
        for fault in self.faults:
            lines.append(f"FAILED: {fault}")
        for reason in self.missing.values():
            lines.append(f"SKIPPED, NOT TESTED: {reason}")
        lines += [f"{r.id}: {note}" for r in self.results for note in r.notes]
        lines += ["", *self.table(), "", *self.other_readers(), *self.core_lines()]
        if folder:
            lines.append(f"Report: {folder.resolve() / 'index.html'}")
        lines.append(", ".join(f"{self.count(outcome)} {outcome}" for outcome in OUTCOMES))
        return "\n".join(lines)

    def other_readers(self) -> list[str]:
        """Return one-sentence summaries of the Kaitai and Wireshark checks."""
        if self.core:
            return []
        return [self._kaitai(), f"Wireshark: {self.wireshark or 'no streams were captured'}"]

    def _kaitai(self) -> str:
        if self.kaitai:
            return f"Kaitai: captured streams were not checked: {self.kaitai}"
        read = sum(result.kaitai_streams for result in self.results)
        if not read:
            return "Kaitai: no streams were captured"
        return f"Kaitai: {read} captured streams read as the codec reads them"

    def table(self) -> list[str]:
        """Return a plain-text table with a row for each client, as a list of lines."""
        rows = [["passed", *self.suites]]
        for column in self.columns:
            rows.append([column, *(_short(self.cell(suite, column)) for suite in self.suites)])
        widths = [max(len(row[i]) for row in rows) for i in range(len(rows[0]))]
        return [
            "  ".join(text.ljust(width) for text, width in zip(row, widths, strict=True)).rstrip()
            for row in rows
        ]


def digests_of(results: Iterable[Result]) -> dict[str, dict[str, str]]:
    """Return the SHA-256 hashes of the bytes that the clients sent in the identity suite.

    The result is keyed by scenario, then by report column.
    """
    table: dict[str, dict[str, str]] = {}
    for result in results:
        if result.digest:
            table.setdefault(result.id.partition("/")[2], {})[result.column] = result.digest
    return table


def identity_faults(digests: Mapping[str, Mapping[str, str]]) -> list[str]:
    """Return an error for each scenario in which not all clients sent the same bytes."""
    faults = []
    for scenario, row in sorted(digests.items()):
        if len(set(row.values())) > 1:
            sent = ", ".join(f"{column} {digest[:16]}" for column, digest in sorted(row.items()))
            faults.append(f"identity/{scenario}: clients sent different bytes: {sent}")
    return faults


def _short(counts: Mapping[str, int]) -> str:
    """Return a narrow table cell: `12`, `12/13` if one was skipped, or `1 FAILED`."""
    if counts["failed"]:
        return f"{counts['failed']} FAILED"
    if counts["skipped"]:
        return f"{counts['passed']}/{sum(counts.values())}"
    return str(counts["passed"] or "-")


def cell_text(counts: Mapping[str, int]) -> str:
    """Return a table cell such as `12 passed, 1 failed`, or a dash if there were no tests."""
    if not any(counts.values()):
        return "-"
    parts = [f"{counts['passed']} passed"]
    parts += [f"{counts[outcome]} {outcome}" for outcome in OUTCOMES[1:] if counts[outcome]]
    return ", ".join(parts)
