"""Compares the bytes that each client sent in the identity suite with the golden bytes."""

from dataclasses import dataclass

from ticketing_conformance.report.summary import Report
from ticketing_conformance.results import Result
from ticketing_conformance.suites.golden import Transcript

_FIRST_SCENARIO = "single-key"


@dataclass(frozen=True)
class Scenario:
    """The clients that ran one scenario. A client is `same` only if all its APIs are."""

    golden: Transcript
    about: str
    same: list[str]
    different: dict[str, Result]
    """For each client that did not send the golden bytes, a result that shows it."""

    @property
    def name(self) -> str:
        """The id of the scenario's case, without its suite."""
        return self.golden.scenario

    @property
    def size(self) -> int:
        """The number of bytes that a client must send."""
        return sum(map(len, self.golden.up))


@dataclass(frozen=True)
class Comparison:
    """The scenarios that ran, and the clients that ran any of them."""

    scenarios: list[Scenario]
    clients: list[str]

    def ran(self, client: str) -> list[Scenario]:
        """Return the scenarios that a client ran."""
        return [it for it in self.scenarios if client in it.same or client in it.different]

    def differences(self, client: str) -> list[Scenario]:
        """Return the scenarios in which a client did not send the golden bytes."""
        return [scenario for scenario in self.scenarios if client in scenario.different]

    def example(self) -> Scenario:
        """Return the scenario whose bytes are worth showing: a simple one, with any difference."""
        return min(
            self.scenarios, key=lambda it: (not it.different, it.name != _FIRST_SCENARIO, it.size)
        )


def compare_bytes(report: Report) -> Comparison:
    """Return the comparison. It goes by the bytes alone, even if a case failed in another way."""
    sent: dict[str, list[tuple[str, Result]]] = {}
    for client in report.scope.languages:
        for result in report.results_of(client):
            if result.digest:
                sent.setdefault(result.id.partition("/")[2], []).append((client, result))
    scenarios = []
    for name, golden in report.scope.golden.items():
        if results := sent.get(name):
            digest = golden.digest
            different = {client: result for client, result in results if result.digest != digest}
            same = dict.fromkeys(client for client, _ in results if client not in different)
            scenarios.append(Scenario(golden, results[0][1].about, list(same), different))
    took_part = {client for it in scenarios for client in (*it.same, *it.different)}
    return Comparison(scenarios, [name for name in report.scope.languages if name in took_part])
