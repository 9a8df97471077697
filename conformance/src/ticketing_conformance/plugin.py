"""A pytest plugin that collects the tests, and checks and records their outcomes."""

import fnmatch
import json
import shlex
import sys
import time
from collections.abc import Generator, Iterator
from pathlib import Path
from typing import Any

import pytest

from ticketing_conformance.adapters.languages import (
    CLONE_DIR,
    HARNESS_DIR,
    AdapterPool,
    chosen_languages,
)
from ticketing_conformance.expectations import Entry, Judged, judge, load_expectations
from ticketing_conformance.lockstep.search import FIXED_SEEDS
from ticketing_conformance.peers.server_pool import ServerPool
from ticketing_conformance.plan import Plan
from ticketing_conformance.progress import Progress
from ticketing_conformance.requirements import with_text
from ticketing_conformance.results import HARNESS_COMMAND, NO_VERDICT, SERVER_SUITE, Result
from ticketing_conformance.share import Share, names_in
from ticketing_conformance.streams import the_spec
from ticketing_conformance.suites.catalogue import SUFFIXES, Test, file_tests
from ticketing_conformance.suites.kaitai import KaitaiParser
from ticketing_conformance.suites.resources import Tools

PROPERTY = "ticketing"
EXPECTATIONS_DIR = HARNESS_DIR / "expectations"
DAEMON = "ticketingd"
"""The name of the expectations file that lists the tests that don't apply to this server."""
_STATE = pytest.StashKey["State"]()


class State:
    """The settings from `__main__`, and the resources shared by all tests in this process."""

    def __init__(self, config: pytest.Config) -> None:
        path = Path(config.getoption("--ticketing-state"))
        told: dict[str, Any] = json.loads(path.read_text(encoding="utf-8"))
        self.core: bool = told["core"]
        self.harness = _harness_command(told["adapters"], core=self.core)
        self._expectations = expectations_dir(told["adapters"])
        everything = chosen_languages(told["adapters"])
        if (seeds := range(*told["seeds"])) != FIXED_SEEDS:
            self.harness += f" --seeds={seeds[0]}-{seeds[-1]}"
        self.languages = [everything[name] for name in told["languages"]]
        self.patterns: list[str] = told["cases"]
        self.with_server: bool = told["with_server"]
        self.share: Share = tuple(told["share"])
        self.results_path = Path(told["results"])
        self.plan_path = Path(told["plan"])
        self.unwanted = 0
        """The number of tests that `--case` and `--with-server` have kept from being collected."""
        parser = KaitaiParser(Path(told["kaitai"])) if told["kaitai"] else None
        daemon: str = told["daemon"]
        servers = ServerPool([daemon] if daemon else None, told["leader"])
        options = (f"--{name}={told[name]}" for name in ("daemon", "leader") if told[name])
        self.server_options = shlex.join(options)
        self.tools = Tools(AdapterPool(), servers, parser, soak=told["soak"], seeds=seeds)
        self._excluded = _daemon_exclusions() if daemon else []
        self._speaks_version_3 = not daemon
        self.lacks: dict[str, str] = told["lacks"]
        self._entries: dict[str, list[Entry]] = {}

    def entries(self, client: str) -> list[Entry]:
        """Return a client's expected test outcomes.

        The expectations file is read once and then cached.
        """
        if client not in self._entries:
            self._entries[client] = load_expectations(self._expectations, client)
        return self._entries[client]

    def exclusion(self, test_id: str, *, uses_version_3: bool = False) -> str:
        """Return why a test doesn't apply to the server under test, or "" if it does."""
        if uses_version_3 and not self._speaks_version_3:
            return "only ticketing-server speaks protocol version 3"
        return next((entry.reason for entry in self._excluded if entry.matches(test_id)), "")

    def wants(self, test_id: str) -> bool:
        """Return whether the test matches `--case`."""
        return not self.patterns or any(matches_case(p, test_id) for p in self.patterns)


def expectations_dir(adapters: str) -> Path:
    """Return the folder of the clients' expectations, which is beside their adapters.toml."""
    return Path(adapters).with_name("expectations") if adapters else EXPECTATIONS_DIR


def _daemon_exclusions() -> list[Entry]:
    # The server suite is the clone's, even with a user's own folder of cases.
    folders = dict.fromkeys((EXPECTATIONS_DIR, CLONE_DIR / "conformance" / "expectations"))
    return [entry for folder in folders for entry in load_expectations(folder, DAEMON)]


def _harness_command(adapters: str, *, core: bool) -> str:
    command = HARNESS_COMMAND
    if adapters:  # The author of this client has not activated the clone's environment.
        nox = str(CLONE_DIR / "nox")
        command = shlex.join([nox, "-s", "conformance", "--", "--adapters", adapters])
    return f"{command} --core" if core else command


def _explanation(result: Result) -> str:
    """Return what failed, why it matters, and how to run the test again."""
    lines = [f"{result.id} with {result.column}: {result.reason}", "", f"about: {result.about}"]
    lines += [with_text(name) for name in result.requirements]
    return "\n".join([*lines, f"again: {result.again}"])


def matches_case(pattern: str, test_id: str) -> bool:
    """Return whether a --case pattern matches a test.

    The pattern is a complete id, an id without its parameters, or a wildcard pattern with `*`.
    """
    bare = test_id.partition("[")[0]
    return pattern in (test_id, bare) or ("*" in pattern and fnmatch.fnmatchcase(bare, pattern))


class CaseFailed(Exception):
    """A test failed. The console shows this message instead of a traceback."""


class TestItem(pytest.Item):
    """The pytest item for a test."""

    __test__ = False

    def __init__(self, *, test: Test, state: State, **options: Any) -> None:
        super().__init__(**options)
        self._test = test
        self._state = state
        self.suite = test.suite

    def runtest(self) -> None:
        """Run the test, compare its outcome with the expected one, and record the result."""
        test = self._test
        started = time.monotonic()
        missing = sorted(test.missing)
        lacking = [reason for name, reason in self._state.lacks.items() if name in test.machine]
        exclusion = self._state.exclusion(test.id, uses_version_3=test.uses_version_3)
        if exclusion:
            result = Result("", "", "", "skipped", reason=exclusion)
        elif lacking:
            result = Result("", "", "", "skipped", reason=f"this machine: {'; '.join(lacking)}")
            result.machine_lacks = True
        elif missing:
            result = Result("", "", "", "skipped", reason=f"the client lacks {', '.join(missing)}")
        else:
            result = test.run(self._state.tools)
        result.seconds = round(time.monotonic() - started, 3)
        result.id, result.suite, result.column = test.id, test.suite, test.column
        result.about, result.requirements = test.about, list(test.requirements)
        result.server_options = self._state.server_options
        result.harness = self._state.harness
        # If this machine can't run the test, the skip doesn't have to be listed in the expectations
        # file. `__main__` reports why the test was skipped.
        judged = Judged(result.outcome, result.reason)
        if self._state.core:
            # No expectation excuses a failure, and the verdict on the rules judges the skips.
            core_ids = {rule.id for rule in the_spec().core}
            result.requirements = [name for name in test.requirements if name in core_ids]
            if result.outcome == "broken":
                judged = Judged("failed", result.reason)
        elif not lacking and not exclusion:
            entries = self._state.entries(test.client)
            judged = judge(result.outcome, result.reason, test.full_id, entries, missing)
        result.outcome, result.reason = judged.outcome, judged.reason
        self.user_properties.append((PROPERTY, result.to_json()))
        if judged.outcome == "failed":
            raise CaseFailed(_explanation(result))
        if judged.outcome == "skipped":
            pytest.skip(judged.reason)

    def repr_failure(
        self, excinfo: pytest.ExceptionInfo[BaseException], style: Any = None
    ) -> str | Any:
        """Return a test's failure message, or the traceback if the harness itself failed."""
        if isinstance(excinfo.value, CaseFailed):
            return str(excinfo.value)
        return super().repr_failure(excinfo, style)

    def reportinfo(self) -> tuple[Path, int | None, str]:
        """Return the file path and test name for pytest to display."""
        return self.path, None, f"{self._test.id} {self._test.column}"


class TestFile(pytest.File):
    """The pytest collector for a file of cases or vectors."""

    __test__ = False

    def collect(self) -> Iterator[pytest.Item]:
        """Yield the tests in the file that `--case` and `--with-server` select."""
        state = self.config.stash[_STATE]
        for test in file_tests(self.path, state.languages, core=state.core):
            if state.wants(test.id) and (test.starts_server or not state.with_server):
                name = f"{test.id.partition('/')[2]}:{test.column}"
                yield TestItem.from_parent(self, name=name, test=test, state=state)
            else:
                state.unwanted += 1


def pytest_addoption(parser: pytest.Parser) -> None:
    """Add the option that specifies the state file written by `__main__`."""
    parser.addoption("--ticketing-state", help="written by python -m ticketing_conformance")


def pytest_configure(config: pytest.Config) -> None:
    """Load the state file written by `__main__`.

    Without --ticketing-state, the plugin does nothing.
    """
    if config.getoption("--ticketing-state"):
        state = config.stash[_STATE] = State(config)
        if not hasattr(config, "workerinput"):
            config.pluginmanager.register(Gatherer(state.results_path))
            if config.getoption("verbose") <= 0:
                config.pluginmanager.register(Progress(state.plan_path, sys.stdout))


@pytest.hookimpl(wrapper=True)
def pytest_collection_modifyitems(
    config: pytest.Config, items: list[pytest.Item]
) -> Generator[None]:
    """Keep only the share that `--share` names, and record what is left after pytest's filters.

    A case is in the same share for all clients.
    """
    if (state := config.stash.get(_STATE, None)) is None:
        return (yield)
    whole = len(items) + state.unwanted
    names = [item.name.rsplit(":", 1)[0] for item in items]
    wanted = names_in(state.share, names)
    items[:] = [item for item, name in zip(items, names, strict=True) if name in wanted]
    yield
    suites = {it.nodeid: it.suite if isinstance(it, TestItem) else SERVER_SUITE for it in items}
    Plan(suites, whole - len(items)).write(state.plan_path)


def pytest_collect_file(file_path: Path, parent: pytest.Collector) -> pytest.Collector | None:
    """Return a collector for a file of cases or vectors, or None for any other file."""
    if file_path.suffix in SUFFIXES and _STATE in parent.config.stash:
        return TestFile.from_parent(parent, path=file_path)
    return None


@pytest.hookimpl(tryfirst=True)
def pytest_sessionfinish(session: pytest.Session) -> None:
    """Stop the adapters and servers started by this process.

    This hook must run first, because pytest-xdist kills a worker 10 s after it reports completion.
    Any adapters and servers still running at that point would be orphaned.
    """
    if _STATE in session.config.stash:
        tools = session.config.stash[_STATE].tools
        tools.servers.close()
        tools.replayers.close()
        wrong = tools.adapters.close()
        if wrong:
            raise pytest.UsageError("; ".join(wrong))


def _server_test_id(item: pytest.Item) -> str:
    return f"server/{item.path.stem.removeprefix('test_')}.{item.name}"


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_setup(item: pytest.Item) -> None:
    """Skip a server suite test that doesn't apply to the server under test."""
    state = None if isinstance(item, TestItem) else item.config.stash.get(_STATE, None)
    if state is not None and (reason := state.exclusion(_server_test_id(item))):
        pytest.skip(reason)


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(
    item: pytest.Item, call: pytest.CallInfo[None]
) -> Generator[None, pytest.TestReport, pytest.TestReport]:
    """Check the outcome of a server suite test against the expectations file.

    These tests need a separate hook because they are ordinary pytest functions.
    """
    report = yield
    decides = call.when == "call" or (call.when == "setup" and report.outcome != "passed")
    if isinstance(item, TestItem) or not decides or _STATE not in item.config.stash:
        return report
    state, test_id = item.config.stash[_STATE], _server_test_id(item)
    reason = "" if report.passed else report.longreprtext.strip()
    if report.skipped and call.excinfo is not None:
        reason = str(call.excinfo.value)
    outcome = "broken" if reason.startswith(NO_VERDICT) else report.outcome
    judged = judge(outcome, reason, test_id, state.entries(SERVER_SUITE))
    if report.skipped and (item.config.getoption("--server", None) or state.exclusion(test_id)):
        # If --server is given, tests that start their own server are skipped. These skips don't
        # have to be listed in the expectations file.
        judged = Judged("skipped", reason)
    requirements = [str(name) for mark in item.iter_markers("requirement") for name in mark.args]
    doc = getattr(getattr(item, "function", None), "__doc__", None) or ""
    result = Result(
        id=test_id,
        suite=SERVER_SUITE,
        column=SERVER_SUITE,
        outcome=judged.outcome,
        about=" ".join(doc.split()),
        reason=judged.reason,
        requirements=requirements,
        seconds=round(call.duration, 3),
        server_options=state.server_options,
    )
    if judged.outcome != report.outcome:
        report.outcome = judged.outcome  # type: ignore[assignment]
        report.longrepr = judged.reason
    report.user_properties.append((PROPERTY, result.to_json()))
    return report


class Gatherer:
    """Collects the results from all workers and writes them to a file."""

    def __init__(self, path: Path) -> None:
        self._path = path
        self._results: list[str] = []
        self._wrong: list[str] = []

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        """Record a test's result, or the error if its setup, teardown or worker failed."""
        values = [value for name, value in report.user_properties if name == PROPERTY]
        if report.when == "call" or (report.when == "setup" and not report.passed):
            if values:
                self._results.append(str(values[-1]))
            elif report.failed:
                self._wrong.append(f"{report.nodeid}: {_last_line(report.longreprtext)}")
        elif report.failed:
            self._wrong.append(f"{report.nodeid}: {_last_line(report.longreprtext)}")

    def pytest_collectreport(self, report: pytest.CollectReport) -> None:
        """Record any error that occurs while collecting a file's tests."""
        if report.failed:
            self._wrong.append(f"{report.nodeid}: {_last_line(report.longreprtext)}")

    def pytest_sessionfinish(self) -> None:
        """Write all results to the file."""
        self._path.write_text(json.dumps({"results": self._results, "wrong": self._wrong}))


def _last_line(text: str) -> str:
    """Return the last line of a traceback. The whole traceback is already on the console."""
    lines = [line for line in text.splitlines() if line.strip()]
    return lines[-1].strip() if lines else "no reason given"
