"""Builds the full test list: one test for every combination of case, client and API."""

from collections.abc import Callable, Collection, Iterator, Mapping
from dataclasses import dataclass, field, replace
from functools import cache, partial
from pathlib import Path

from ticketing_spec.model import SPEC_DIR

from ticketing_conformance import mixed
from ticketing_conformance.adapters.languages import HARNESS_DIR, Language
from ticketing_conformance.lockstep.replayers import has_replayer
from ticketing_conformance.lockstep.traces import load_traces
from ticketing_conformance.requirements import spec_requirements
from ticketing_conformance.results import Result, stream_texts
from ticketing_conformance.runner import run_case
from ticketing_conformance.script.cases import Case, ScriptError, load_cases
from ticketing_conformance.script.core_form import CORE_FLAG, OPTIONAL_FLAG, core_form
from ticketing_conformance.suites import identity, lockstep, vectors
from ticketing_conformance.suites.kaitai import second_opinion
from ticketing_conformance.suites.resources import Tools

CASES_DIR = HARNESS_DIR / "cases"
VECTORS_DIR = SPEC_DIR / "vectors"
SUFFIXES = (".case", ".trace", ".vec")


@dataclass(frozen=True)
class Test:
    """A runnable test, built from a scripted case or a group of test vectors.

    It runs against either a single client API or all clients together.
    """

    __test__ = False

    id: str
    suite: str
    about: str
    requirements: tuple[str, ...]
    path: Path
    client: str
    """The client's name in adapters.toml."""
    api: str
    missing: frozenset[str]
    """The features that the test needs but the client lacks."""
    run: Callable[[Tools], Result]
    """Runs the test and returns the raw result: `passed`, `failed` or `broken`."""
    machine: frozenset[str] = field(default=frozenset(), kw_only=True)
    """The capabilities that the test machine must have.

    `network` is the ability to simulate network partitions, and `disk` is the ability to create
    small disks that a test can fill up.
    """
    starts_server: bool = field(default=False, kw_only=True)
    uses_version_3: bool = field(default=False, kw_only=True)
    is_optional: bool = field(default=False, kw_only=True)
    """Whether a client may skip the test and still pass `--core`."""

    @property
    def column(self) -> str:
        """The test's report column: the client name followed by the API name."""
        return f"{self.client}-{self.api}" if self.api else self.client

    @property
    def full_id(self) -> str:
        """The test id with its API suffix, used to match patterns in expectations files."""
        return f"{self.id}:{self.api}" if self.api else self.id


def _run_script(
    case: Case,
    language: Language,
    api: str,
    tools: Tools,
    others: Mapping[str, tuple[Language, str]] | None = None,
) -> Result:
    if tools.soak:
        case = case.at_length()
    if tools.case_seconds is not None:
        case = replace(case, seconds=min(case.seconds, tools.case_seconds))
    outcome = run_case(case, language, api, tools.adapters, tools.servers, others)
    streams = second_opinion(tools.kaitai, outcome)
    result = Result("", "", "", outcome.verdict, reason=outcome.failure or outcome.skip_reason)
    if outcome.failure:
        result.transcript = outcome.transcript
        result.streams = stream_texts(outcome.captures)
        result.log = outcome.adapter_log
    result.kaitai_streams = streams
    result.notes = outcome.notes
    return result


def _case_tests(case: Case, language: Language, api: str) -> Iterator[Test]:
    base = Test(
        id=case.id,
        suite=case.suite,
        about=case.about,
        requirements=case.requirements,
        path=case.path,
        client=language.name,
        api=api,
        missing=language.can(case.needs, api),
        run=partial(_run_script, case, language, api),
        machine=case.machine,
        starts_server=case.starts_server,
        uses_version_3=case.uses_version_3,
        is_optional=OPTIONAL_FLAG in case.flags,
    )
    if case.suite != identity.SUITE:
        yield base
        return
    yield replace(base, run=partial(identity.run_scripted, case, language, api))
    if identity.REAL_FLAG in case.flags:
        real = partial(identity.run_real, case, language, api)
        yield replace(base, id=f"{case.id}+real", run=real, starts_server=True)


def _trace_tests(path: Path, languages: list[Language]) -> Iterator[Test]:
    for trace in load_traces(path):
        if unknown := set(trace.requirements) - requirement_ids():
            raise ScriptError(f"{path}: no requirement {', '.join(sorted(unknown))}")
        together = Test(
            id=f"{lockstep.SUITE}/{trace.name}",
            suite=lockstep.SUITE,
            about=trace.about,
            requirements=trace.requirements,
            path=path,
            client=mixed.COLUMN,
            api="",
            missing=frozenset(),
            run=partial(lockstep.run_generated, trace, languages),
        )
        if not trace.generated:
            for language in languages:
                run = partial(lockstep.run_fixed, trace, language)
                yield replace(together, client=language.name, run=run)
        elif languages:
            yield together


def file_tests(path: Path, languages: list[Language], *, core: bool = False) -> list[Test]:
    """Return all tests in a file of cases, traces or vectors, or with `core`, those of `--core`.

    Raises ScriptError or VectorError if the file is invalid.
    """
    if path.suffix == ".trace":
        return [] if core else list(_trace_tests(path, list(filter(has_replayer, languages))))
    found: list[Test] = []
    if path.suffix == ".vec":
        if core:
            return []
        for check in vectors.load_checks(path):
            found += [
                Test(
                    id=check.id,
                    suite=vectors.SUITE,
                    about=check.about,
                    requirements=(),
                    path=path,
                    client=language.name,
                    api="",
                    missing=language.can(check.needs, ""),
                    run=partial(vectors.run_check, check, language),
                )
                for language in languages
            ]
        return found
    cases = load_cases(path)
    if core:
        cases = [core_form(case) for case in cases if CORE_FLAG in case.flags]
    for case in cases:
        if unknown := set(case.requirements) - requirement_ids():
            raise ScriptError(f"{path}:{case.line}: no requirement {', '.join(sorted(unknown))}")
        tests = [
            test
            for language in languages
            for api in language.apis
            if case.apis is None or api in case.apis
            for test in _case_tests(case, language, api)
        ]
        found += _together(case, tests, languages) if case.suite in mixed.SUITES else tests
    return found


def _together(case: Case, tests: list[Test], languages: list[Language]) -> list[Test]:
    """Merge a case's per-client tests into one test in which the clients run together.

    A client that lacks a required feature is left out. Its individual test is kept and marked as
    skipped, so that the report shows which feature is missing.
    """
    by_name = {language.name: language for language in languages}
    able = [(by_name[test.client], test.api) for test in tests if not test.missing]
    unable = [test for test in tests if test.missing]
    if not able:
        return unable
    run = partial(_run_script, case, *able[0], others=mixed.seats(able))
    together = replace(tests[0], client=mixed.COLUMN, api="", missing=frozenset(), run=run)
    return [together, *unable]


@cache
def requirement_ids() -> frozenset[str]:
    """Return all requirement ids from both protocol versions."""
    return frozenset(requirement.id for requirement in spec_requirements())


def _test_files(folder: Path) -> list[Path]:
    return sorted(path for path in folder.iterdir() if path.suffix in SUFFIXES)


def suite_paths() -> dict[str, list[Path]]:
    """Map each suite to the directories that contain its test cases or test vectors."""
    paths = {
        path.name: [path]
        for path in sorted(CASES_DIR.iterdir())
        if path.is_dir() and _test_files(path)
    }
    return {vectors.SUITE: [VECTORS_DIR], **paths}


def all_tests(
    languages: list[Language], suites: Collection[str] = (), *, core: bool = False
) -> list[Test]:
    """Return all tests in these suites, or in all suites if none are given."""
    return [
        test
        for suite, folders in suite_paths().items()
        if not suites or suite in suites
        for folder in folders
        for path in _test_files(folder)
        for test in file_tests(path, languages, core=core)
    ]
