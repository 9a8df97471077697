"""Decides whether the results of `--core` show that a client follows the core rules."""

from collections.abc import Sequence
from dataclasses import dataclass, field

from ticketing_spec.model import CoreRule

from ticketing_conformance.adapters.languages import Language
from ticketing_conformance.requirements import with_text
from ticketing_conformance.results import Result
from ticketing_conformance.suites.catalogue import Test

NEEDED_FEATURES = frozenset({"detach", "background"})


@dataclass
class CoreVerdict:
    """The findings about the core rules. Each fault fails the run."""

    faults: list[str] = field(default_factory=list)
    remarks: list[str] = field(default_factory=list)
    is_complete: bool = True

    def lines(self, *, green: bool) -> list[str]:
        """Return the remarks and the conclusion. `green` says that nothing in the run failed."""
        if not green:
            conclusion = "FAILED"
        elif self.is_complete:
            conclusion = "PASSED"
        else:
            conclusion = "NO VERDICT, because only some of the cases ran"
        return [*self.remarks, f"Core rules: {conclusion}"]


def judge_core(
    rules: Sequence[CoreRule],
    languages: Sequence[Language],
    tests: Sequence[Test],
    results: Sequence[Result],
) -> CoreVerdict:
    """Judge each API of each client. `tests` are all core tests, whether they ran or not."""
    by_test = {(result.id, result.column): result for result in results}
    if not languages or any((test.id, test.column) not in by_test for test in tests):
        return CoreVerdict(is_complete=False)
    verdict = CoreVerdict()
    for language in languages:
        for api in language.apis:
            column = f"{language.name}-{api}"
            if lacking := language.can(NEEDED_FEATURES, api):
                verdict.faults.append(
                    f"{column} lacks {' and '.join(sorted(lacking))}, which --core needs;"
                    ' see "A client without threads" in conformance/ADAPTER.md'
                )
            ran = [(test, by_test[test.id, column]) for test in tests if test.column == column]
            for rule in rules:
                if rule.only_with and language.can(frozenset({rule.only_with}), api):
                    verdict.remarks.append(
                        f"{column}: {rule.id} was not tested: it applies only with {rule.only_with}"
                    )
                elif rule.by_reading:
                    verdict.remarks.append(f"{column}: check by reading {with_text(rule.id)}")
                elif reason := _why_untested(rule, ran):
                    verdict.faults.append(f"{column}: {rule.id} was not tested: {reason}")
    failed = {name for one in results if one.outcome == "failed" for name in one.requirements}
    verdict.remarks += [f"A case failed for {with_text(r.id)}" for r in rules if r.id in failed]
    return verdict


def _why_untested(rule: CoreRule, ran: Sequence[tuple[Test, Result]]) -> str:
    """Return why a rule counts as untested, or "" if all its required cases ran.

    One case is not enough, because each tests another part of the rule.
    """
    required = [
        result for test, result in ran if rule.id in test.requirements and not test.is_optional
    ]
    if not required:
        return "no core case names it"
    for result in required:
        if result.outcome == "skipped":
            return f"{result.id} was skipped, because {result.reason}"
    return ""
