"""Checks that the test cases detect deliberately injected bugs (mutants).

`mutants/client.toml` lists bugs in the Python client, `mutants/server.toml` lists bugs in the
server, and `mutants/server_suite.toml` lists bugs that the server suite must catch. Each entry
names the test case that must catch the bug. That case must pass without the bug and fail with it.
If a client's bug breaks a core rule and names a core case, the case runs as it does with `--core`.
"""

import json
import sys
import threading
import time
from collections.abc import Iterable, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import asdict, dataclass, replace
from pathlib import Path
from typing import NamedTuple

from ticketing_conformance.adapters.languages import (
    HARNESS_DIR,
    AdapterPool,
    Language,
    load_languages,
)
from ticketing_conformance.adapters.process import AdapterBroken
from ticketing_conformance.peers.server_pool import ServerPool
from ticketing_conformance.results import Result
from ticketing_conformance.script.context import SECRET
from ticketing_conformance.streams import the_spec
from ticketing_conformance.suites.catalogue import Test, all_tests, file_tests
from ticketing_conformance.suites.resources import Tools
from ticketing_server.testing import ServerBroken

from server.sim.ticketing_sim.seeding import Stale
from tools.mutants.mutate import Mutant, check, load_mutants
from tools.mutants.server_suite import failure_with, failure_without

MUTANTS_DIR = HARNESS_DIR / "mutants"
SUITE_SIDE = "server_suite"
SIDES = ("client", "server", SUITE_SIDE)
LANGUAGE = "python"
# Cases spend most of their time waiting, so there can be more threads than cores.
THREADS = 8
# A seeded bug may make a case hang, so each case has a time limit: its baseline run time multiplied
# by PATIENCE_FACTOR, plus PATIENCE_SECONDS.
PATIENCE_FACTOR = 2
PATIENCE_SECONDS = 6.0
_MUTATE = ("-m", "tools.mutants.mutate")


@dataclass(frozen=True)
class Seeded:
    """An injected bug (mutant), together with the TOML file that defines it."""

    side: str
    path: Path
    mutant: Mutant


class CaseForm(NamedTuple):
    """A case for one API, either whole or reduced for `--core`."""

    case: str
    api: str
    core: bool


@dataclass(frozen=True)
class Verdict:
    """The result of running a case with or without a mutant."""

    id: str
    case: str
    requirement: str
    fault: str
    """A description of what went wrong, or "" if the case had the expected outcome."""
    reason: str
    """Why the case failed, or "" if it passed."""
    seconds: float


def all_mutants() -> list[Seeded]:
    """Return the mutants from all TOML files."""
    return [
        Seeded(side, path, mutant)
        for side in SIDES
        if (path := MUTANTS_DIR / f"{side}.toml").exists()
        for mutant in load_mutants(path)
    ]


def choose(mutants: Sequence[Seeded], share: tuple[int, int]) -> list[Seeded]:
    """Split the mutants into shards of similar size, and return one shard.

    If `share` is (K, N), shard K of N is returned. All shards contain about the same number of
    mutants from each file.
    """
    number, shares = share
    return list(mutants[number - 1 :: shares])


def _mutated(language: Language, seeded: Seeded) -> Language:
    interpreter, *program = language.command
    command = (interpreter, *_MUTATE, str(seeded.path), seeded.mutant.id, *program)
    return replace(language, command=command)


def _server_program(seeded: Seeded) -> list[str]:
    mutate = [str(seeded.path), seeded.mutant.id, "-m", "ticketing_server"]
    return [sys.executable, *_MUTATE, *mutate]


class Proof:
    """Runs cases with and without mutants."""

    def __init__(self, language: Language, mutants: Sequence[Seeded]) -> None:
        self._language = language
        self._mutants = mutants
        suites = sorted({seeded.mutant.case.partition("/")[0] for seeded in mutants})
        self._tests = {
            CaseForm(test.id, test.api, core): test
            for core in (False, True)
            for test in all_tests([language], suites, core=core)
        }
        self._print = threading.Lock()
        self._mine = threading.local()
        self._all_tools: list[Tools] = []
        self._took: dict[CaseForm, float] = {}

    def form_of(self, seeded: Seeded) -> CaseForm:
        """Return the form of the case that must catch a mutant."""
        mutant = seeded.mutant
        core = (
            seeded.side == "client"
            and any(rule.id == mutant.req for rule in the_spec().core)
            and CaseForm(mutant.case, mutant.api, core=True) in self._tests
        )
        return CaseForm(mutant.case, mutant.api, core)

    def run(self) -> list[Verdict]:
        """Run the cases first without mutants and then with them, and return all the results."""
        wanted = {self.form_of(one) for one in self._mutants}
        known = sorted(form for form in wanted if form in self._tests)
        verdicts = self._suite_without()
        try:
            with ThreadPoolExecutor(THREADS) as threads:
                verdicts += threads.map(self._without, known)
                verdicts += threads.map(self._with, self._mutants)
                return verdicts
        finally:
            for tools in self._all_tools:
                tools.servers.close()
                tools.adapters.close()

    def _tools(self) -> Tools:
        """Return this thread's adapters and servers for running tests without a mutant."""
        if not hasattr(self._mine, "tools"):
            self._mine.tools = Tools(AdapterPool(), ServerPool())
            self._all_tools.append(self._mine.tools)
        tools: Tools = self._mine.tools
        return tools

    def _suite_without(self) -> list[Verdict]:
        """Run the server suite's tests against the unmutated server, in a single pytest run."""
        cases = [one.mutant.case for one in self._mutants if one.side == SUITE_SIDE]
        if not cases:
            return []
        started = time.monotonic()
        reason = failure_without(cases)
        fault = f"the server suite fails without any bug: {reason}" if reason else ""
        return [Verdict("(none) server", "server", "", fault, reason, _since(started))]

    def _without(self, form: CaseForm) -> Verdict:
        test = self._tests[form]
        tools = self._tools()
        tools.adapters.get(self._language)
        started = time.monotonic()
        try:
            reason = reason_of(_run(test, self._language, tools, core=form.core))
        except RuntimeError as error:
            reason = str(error)
        took = self._took[form] = _since(started)
        fault = f"{test.id} fails without any bug: {reason}" if reason else ""
        return Verdict(f"(none) {test.id}", test.id, "", fault, reason, took)

    def _with(self, seeded: Seeded) -> Verdict:
        mutant = seeded.mutant
        started = time.monotonic()
        reason = ""
        try:
            check(mutant)
            test = self._tests.get(self.form_of(seeded))
            if seeded.side == SUITE_SIDE:
                reason = failure_with(seeded.path, mutant)
                fault = "" if reason else f"{mutant.case} passes: {mutant.about}"
            elif test is None:
                fault = f"there is no case {mutant.case} under {mutant.api}"
            elif mutant.req not in test.requirements and test.requirements:
                fault = f"{mutant.case} does not name {mutant.req}"
            else:
                reason = self._seed(seeded, test)
                fault = "" if reason else f"{mutant.case} passes: {mutant.about}"
        except (Stale, AdapterBroken, ServerBroken, RuntimeError) as error:
            fault = f"{error}"
        with self._print:
            print(
                f"{'FAULT ' if fault else 'caught'} {mutant.id}: {fault or mutant.case}", flush=True
            )
        return Verdict(mutant.id, mutant.case, mutant.req, fault, reason, _since(started))

    def _seed(self, seeded: Seeded, test: Test) -> str:
        """Run a test with an injected bug. Return why the test failed, or "" if it passed.

        Raise an error if the client or server fails to start.
        """
        took = self._took.get(self.form_of(seeded), 0.0)
        patience = PATIENCE_FACTOR * took + PATIENCE_SECONDS
        result = self._run_seeded(seeded, test, patience)
        if result.outcome == "broken" and not seeded.mutant.breaks:
            # The case may have timed out only because the machine is busy, so retry it with its
            # normal time limit.
            result = self._run_seeded(seeded, test, None)
        return reason_of(result, seeded.mutant.breaks)

    def _run_seeded(self, seeded: Seeded, test: Test, seconds: float | None) -> Result:
        tools = replace(self._tools(), case_seconds=seconds)
        if seeded.side == "client":
            language = _mutated(self._language, seeded)
            tools.adapters = AdapterPool()
            try:
                tools.adapters.get(language)
                return _run(test, language, tools, core=self.form_of(seeded).core)
            finally:
                tools.adapters.close()
        tools.servers = ServerPool(_server_program(seeded))
        try:
            environment = {"TICKETING_SECRET": SECRET.decode("ascii")}
            tools.servers.give_back(tools.servers.take([], environment, "127.0.0.1:0"))
            return _run(test, self._language, tools)
        finally:
            tools.servers.close()


def _run(test: Test, language: Language, tools: Tools, *, core: bool = False) -> Result:
    again = file_tests(test.path, [language], core=core)
    meant = next(one for one in again if (one.id, one.api) == (test.id, test.api))
    return meant.run(tools)


def reason_of(result: Result, breaks: str = "") -> str:
    """Return why a test failed, or "" if it passed.

    Raise RuntimeError if a program crashed or hung, because such a failure doesn't show that the
    test detects the bug. If the bug is meant to cause a crash or hang, set `breaks` to a substring
    of the expected error message.
    """
    if result.outcome == "passed":
        return ""
    if result.outcome == "skipped":
        raise RuntimeError(f"the case was skipped: {result.reason}")
    if result.outcome == "broken" and not (breaks and breaks in result.reason):
        raise RuntimeError(f"the case came to no verdict: {result.reason}")
    if result.outcome == "failed" and breaks:
        raise RuntimeError(f"the case should break with {breaks!r}, and fails: {result.reason}")
    return result.reason or "failed"


def _since(started: float) -> float:
    return round(time.monotonic() - started, 2)


def prove(share: tuple[int, int], only: Iterable[str], report: Path) -> int:
    """Test one shard of the mutants, print the results, and return the exit code.

    A non-empty `only` restricts the run to the given mutant ids. The results are also written to
    `mutants.json` in the `report` directory.
    """
    names = set(only)
    mutants = [one for one in all_mutants() if not names or one.mutant.id in names]
    unknown = names - {one.mutant.id for one in mutants}
    if unknown or not mutants:
        print(f"there is no mutant {', '.join(sorted(unknown))}", file=sys.stderr)
        return 2
    started = time.monotonic()
    verdicts = Proof(load_languages()[LANGUAGE], choose(mutants, share)).run()
    report.mkdir(parents=True, exist_ok=True)
    told = json.dumps([asdict(verdict) for verdict in verdicts], indent=1)
    (report / "mutants.json").write_text(told + "\n", encoding="utf-8")
    tried = [verdict for verdict in verdicts if verdict.requirement]
    caught = [verdict for verdict in tried if not verdict.fault]
    faults = [verdict for verdict in verdicts if verdict.fault]
    requirements = {verdict.requirement for verdict in caught}
    for verdict in faults:
        print(f"FAULT   {verdict.id}: {verdict.fault}")
    print(
        f"{len(tried)} mutants, {len(caught)} caught, {len(faults)} faults;"
        f" {len(requirements)} requirements proved; {_since(started):.0f} s",
        flush=True,
    )
    return 1 if faults else 0
