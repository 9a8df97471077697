"""The results of a run, from which every form of the report is made."""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from functools import cached_property

from ticketing_conformance.adapters.process import Hello
from ticketing_conformance.core_verdict import CoreVerdict
from ticketing_conformance.report.scope import Scope
from ticketing_conformance.requirements import Requirement, load_elsewhere, spec_requirements
from ticketing_conformance.results import SERVER_SUITE, Result, client_of

OUTCOMES = ("passed", "failed", "skipped")
_SUITE_ORDER = ("vectors", "identity", "behaviour", "hostile", "faults", "lockstep", "mixed")


@dataclass
class Report:
    """The results of a run. `faults` contains errors that don't belong to a particular test."""

    results: list[Result]
    faults: list[str]
    missing: Mapping[str, str]
    hellos: Mapping[str, Hello]
    scope: Scope
    kaitai: str = ""
    """The reason the Kaitai check of the recorded streams didn't run, or "" if it ran."""
    wireshark: str = ""
    """A one-sentence summary of the Wireshark check, or "" if it didn't run."""
    wireshark_missing: str = ""
    """The reason that Wireshark could not check the recorded streams, if there were any."""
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

    @property
    def other_faults(self) -> list[str]:
        """The faults, except those that the comparison of the clients' bytes shows."""
        compared = identity_faults(self.digests)
        return [fault for fault in self.faults if fault not in compared]

    @cached_property
    def skips(self) -> list[Result]:
        """The skipped tests, except those that need something that this machine lacks."""
        return [it for it in self.results if it.outcome == "skipped" and not it.machine_lacks]

    @cached_property
    def expected_failures(self) -> list[Result]:
        """The tests that count as passed, because they failed as the expectations say."""
        return [result for result in self.results if result.outcome == "passed" and result.reason]

    def results_of(self, client: str) -> list[Result]:
        """Return a client's own results, with all its APIs."""
        return [
            result
            for result in self.results
            if result.suite != SERVER_SUITE and client in (result.column, client_of(result.column))
        ]

    @staticmethod
    def in_order(suites: Iterable[str]) -> list[str]:
        """Return each of these suites once, beginning with those that are closest to the bytes."""
        names = set(suites)
        return [*(it for it in _SUITE_ORDER if it in names), *sorted(names - {*_SUITE_ORDER})]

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

    def other_readers(self) -> list[str]:
        """Return one-sentence summaries of the Kaitai and Wireshark checks."""
        if self.core:
            return []
        wireshark = self.wireshark or "no streams were captured"
        if self.wireshark_missing:
            wireshark = f"captured streams were not checked: {self.wireshark_missing}"
        return [self._kaitai(), f"Wireshark: {wireshark}"]

    def reader_findings(self) -> list[str]:
        """Return the summaries of those two checks, but only if they have read something."""
        has_read = (any(result.kaitai_streams for result in self.results), bool(self.wireshark))
        return [said for said, read in zip(self.other_readers(), has_read, strict=False) if read]

    def _kaitai(self) -> str:
        if self.kaitai:
            return f"Kaitai: captured streams were not checked: {self.kaitai}"
        read = sum(result.kaitai_streams for result in self.results)
        if not read:
            return "Kaitai: no streams were captured"
        return f"Kaitai: {read} captured streams read as the codec reads them"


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


def by_reason(results: Iterable[Result]) -> dict[str, list[Result]]:
    """Group results by their reason, with the largest group first."""
    groups: dict[str, list[Result]] = {}
    for result in results:
        groups.setdefault(result.reason, []).append(result)
    return dict(sorted(groups.items(), key=lambda group: (-len(group[1]), group[0])))
