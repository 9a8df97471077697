"""Runs the test harness: finds toolchains, builds adapters, runs pytest and writes the report."""

from __future__ import annotations

import argparse
import json
import os
import shlex
import shutil
import subprocess
import sys
import tempfile
from dataclasses import dataclass, field
from importlib.util import find_spec
from pathlib import Path

import pytest
from ticketing_spec.kaitai import ToolMissing

from ticketing_conformance.adapters.languages import (
    CLONE_DIR,
    HARNESS_DIR,
    BadEntry,
    Language,
    load_languages,
)
from ticketing_conformance.adapters.process import AdapterBroken, Hello
from ticketing_conformance.cluster.machine import lacks
from ticketing_conformance.cluster.nodes import KINDS
from ticketing_conformance.expectations import BadExpectation, load_expectations, stale
from ticketing_conformance.mixed import CLUSTER_SUITE
from ticketing_conformance.plugin import DAEMON, EXPECTATIONS_DIR, matches_case
from ticketing_conformance.report.files import write_report
from ticketing_conformance.report.summary import Report, digests_of, identity_faults
from ticketing_conformance.requirements import (
    BadRequirementLine,
    coverage_faults,
    load_elsewhere,
    spec_requirements,
)
from ticketing_conformance.results import SERVER_SUITE, Result
from ticketing_conformance.script.cases import ScriptError, load_cases
from ticketing_conformance.share import WHOLE, share_of
from ticketing_conformance.suites.catalogue import CASES_DIR, all_tests, suite_paths
from ticketing_conformance.suites.golden import stale_transcripts
from ticketing_conformance.suites.identity import SUITE as IDENTITY
from ticketing_conformance.suites.kaitai import KaitaiBroken, compile_parser
from ticketing_conformance.suites.wireshark import WiresharkMissing, captured_of, disagreements

SERVER_SUITE_DIR = Path(__file__).parent / "server_suite"
RELEASED_SUITE = "released"
REPORT_DIR = HARNESS_DIR / "report"
# Test cases spend most of their time waiting, so use more workers than cores.
WORKERS_PER_CORE = 6
WORKERS_MAX = 16
CLUSTER_WORKERS = 2
USAGE_EXIT = 2


@dataclass
class Found:
    """The clients that can be tested, plus the reason for skipping each of the others."""

    languages: list[Language] = field(default_factory=list)
    hellos: dict[str, Hello] = field(default_factory=dict)
    missing: dict[str, str] = field(default_factory=dict)
    broken: dict[str, str] = field(default_factory=dict)


def parse_arguments(arguments: list[str]) -> tuple[argparse.Namespace, list[str]]:
    """Parse the harness's own options.

    Return the parsed options and the remaining arguments, which are passed on to pytest.
    """
    suites = [*suite_paths(), SERVER_SUITE]
    parser = argparse.ArgumentParser(
        prog="python -m ticketing_conformance",
        description="Drive every client against the reference server. Other options go to pytest.",
    )
    parser.add_argument(
        "--only", action="append", default=[], metavar="LANGUAGE", help="test only this client"
    )
    parser.add_argument(
        "--suite", action="append", default=[], metavar="SUITE", help=f"one of {', '.join(suites)}"
    )
    parser.add_argument(
        "--case",
        action="append",
        default=[],
        metavar="ID",
        help="run this case: its id, with or without [parameters], or a pattern with *",
    )
    parser.add_argument("--require-all", action="store_true", help="fail if a toolchain is missing")
    parser.add_argument("--no-build", action="store_true", help="use the adapters as they are")
    parser.add_argument(
        "--server",
        metavar="HOST:PORT",
        help="run only the server suite, against this server",
    )
    parser.add_argument(
        "--daemon",
        default="",
        metavar="PROGRAM",
        help="start this ticketingd instead of the reference server",
    )
    parser.add_argument(
        "--leader",
        choices=KINDS,
        help="with --daemon: mix both servers in each cluster, and make this kind lead",
    )
    parser.add_argument(
        "--with-server",
        action="store_true",
        help="leave out the cases that start no real server",
    )
    parser.add_argument(
        "--report",
        type=Path,
        default=REPORT_DIR,
        metavar="FOLDER",
        help="the folder for the report",
    )
    parser.add_argument(
        "--mutants",
        action="store_true",
        help="check that the tests catch deliberate bugs",
    )
    parser.add_argument("--soak", action="store_true", help="run the long versions of the cases")
    parser.add_argument(
        "--share",
        type=share_of,
        default=WHOLE,
        metavar="K/N",
        help="split the cases, or the bugs of --mutants, into N parts, and run only part K",
    )
    parser.add_argument(
        "--write-golden", action="store_true", help="only update the golden transcripts"
    )
    parser.add_argument(
        "--mutant", action="append", default=[], metavar="ID", help="check only this deliberate bug"
    )
    options, rest = parser.parse_known_args(arguments)
    if options.server and not options.suite:
        options.suite = [SERVER_SUITE]
    for suite in options.suite:
        if suite not in suites:
            parser.error(f"--suite must be one of {', '.join(suites)} (got {suite})")
    if options.server and options.suite != [SERVER_SUITE]:
        parser.error(
            "--server works only with the server suite; other suites start their own servers"
        )
    if options.leader and not options.daemon:
        parser.error("--leader needs --daemon, the ticketingd to mix with the reference server")
    if options.leader and find_spec("grpc") is None:
        parser.error("--leader needs gRPC to move the lead; install ticketing-server[admin]")
    if options.daemon:
        if options.server or options.mutants or options.mutant:
            parser.error("--daemon can't be combined with --server or --mutants")
        if (program := shutil.which(options.daemon)) is None:
            parser.error(f"--daemon must be a program (got {options.daemon})")
        options.daemon = os.path.abspath(program)
    for name in options.only:
        if name not in load_languages():
            parser.error(f"--only must be one of {', '.join(load_languages())} (got {name})")
    return options, rest


def find_clients(only: list[str], *, build: bool = True) -> Found:
    """Determine which clients can be tested.

    Check the toolchains, build the adapters, and start each adapter once.
    """
    found = Found()
    for name, language in load_languages().items():
        if only and name not in only:
            continue
        if reason := language.missing_toolchain():
            found.missing[name] = reason
            print(f"MISSING TOOLCHAIN: {reason}", flush=True)
            continue
        if build and language.build:
            print(f"building {name} …", flush=True)
            if reason := language.build_adapter():
                found.broken[name] = f"the build failed: {reason}"
                continue
        try:
            adapter, hello = language.start()
            adapter.stop()
        except AdapterBroken as error:
            found.broken[name] = str(error)
            continue
        found.languages.append(language)
        found.hellos[name] = hello
        print(f"{name}: client {hello.client}, runtime {hello.runtime}", flush=True)
    return found


def find_kaitai(folder: Path, faults: list[str]) -> tuple[str, str]:
    """Compile the Kaitai parser.

    Return (path, "") on success, or ("", error message) on failure.
    """
    try:
        return str(compile_parser(folder)), ""
    except ToolMissing as error:
        return "", str(error)
    except KaitaiBroken as error:
        faults.append(str(error))
        return "", str(error)


def ask_wireshark(results: list[Result], folder: Path, faults: list[str]) -> str:
    """Use Wireshark to check the byte streams that the `identity` suite recorded.

    Return a one-sentence summary for the report. Add an error to `faults` whenever Wireshark and
    the spec's codec decode the data differently.
    """
    streams = captured_of(results)
    for result in results:
        result.captured = []
    if not streams:
        return "no streams were captured"
    try:
        found = disagreements(streams, folder)
    except WiresharkMissing as error:
        return f"captured streams were not checked: {error}"
    faults += found
    return f"{len(streams)} captured connections dissected, {len(found)} disagreements"


def stale_golden() -> dict[Path, str | None]:
    """Return the new text of each outdated golden transcript, or None if its case is gone."""
    paths = sorted((CASES_DIR / IDENTITY).glob("*.case"))
    return stale_transcripts([case for path in paths for case in load_cases(path)])


def write_golden() -> int:
    """Update the outdated golden transcripts."""
    for path, text in stale_golden().items():
        if text is None:
            path.unlink()
        else:
            path.parent.mkdir(exist_ok=True)
            path.write_text(text, encoding="utf-8")
        print(f"updated {path.relative_to(HARNESS_DIR)}")
    return 0


def prove_mutants(options: argparse.Namespace) -> int:
    """Hand over to `tools/mutants`, which seeds the bugs and runs the cases against them."""
    share = "/".join(map(str, options.share))
    words = [f"--share={share}", f"--report={options.report.resolve()}", *options.mutant]
    return subprocess.call([sys.executable, "-m", "tools.mutants", *words], cwd=CLONE_DIR)


def default_suites() -> list[str]:
    """Return all suites except `cluster` and `released`.

    The cluster suite is timing-sensitive, so it must run on an otherwise idle machine. The other
    one needs the released server.
    """
    apart = (CLUSTER_SUITE, RELEASED_SUITE)
    return [suite for suite in suite_paths() if suite not in apart] + [SERVER_SUITE]


def chosen_suites(options: argparse.Namespace) -> list[str]:
    """Return the suites selected by --suite or --case, or an empty list if there are none."""
    if options.suite or not options.case:
        return list(options.suite)
    named = {case.partition("/")[0] for case in options.case}
    return [] if "*" in "".join(named) else sorted(named)


def pytest_arguments(options: argparse.Namespace, rest: list[str], state: Path) -> list[str]:
    """Return the command-line arguments for pytest."""
    chosen = chosen_suites(options) or default_suites()
    paths = [str(path) for suite in chosen for path in suite_paths().get(suite, [])]
    arguments = [
        f"--rootdir={HARNESS_DIR}",
        "--config-file",
        str(HARNESS_DIR / "pyproject.toml"),
        "-p",
        "ticketing_conformance.plugin",
        "-p",
        "no:cacheprovider",
        f"--ticketing-state={state}",
        "-qq",
        "--no-header",
        "--tb=short",
        "--show-capture=no",
        "-rN",
        "--disable-warnings",
    ]
    if not any(word.startswith(("-n", "--numprocesses")) for word in rest) and not options.case:
        workers = min(WORKERS_PER_CORE * (os.cpu_count() or 1), WORKERS_MAX)
        # A slow case comes once for each client in a row, so idle workers must take over tests.
        arguments.append("--dist=worksteal")
        arguments.append(f"-n{CLUSTER_WORKERS if chosen == [CLUSTER_SUITE] else workers}")
    if SERVER_SUITE in chosen:
        paths.append(str(SERVER_SUITE_DIR))
        if options.server:
            arguments.append(f"--server={options.server}")
        if options.daemon:
            arguments += [f"--server-program={shlex.quote(options.daemon)}", "--without-v3"]
    return [*arguments, *rest, *paths]


def expectation_faults(languages: list[Language], suites: list[str]) -> list[str]:
    """Return an error for each outdated entry in the clients' expectations files.

    Also report any expectations file that belongs to no known client. If `suites` isn't empty,
    check only the entries for those suites.
    """
    faults: list[str] = []
    known = load_languages()
    for path in sorted(EXPECTATIONS_DIR.glob("*.txt")):
        if path.stem not in known and path.stem not in (SERVER_SUITE, DAEMON):
            faults.append(f"{path.name}: adapters.toml has no client {path.stem}")
    for language in languages:
        entries = load_expectations(EXPECTATIONS_DIR, language.name)
        if suites:
            entries = [e for e in entries if e.pattern.partition("/")[0] in suites]
        catalogue = [(test.full_id, test.missing) for test in all_tests([language], suites)]
        faults += stale(entries, catalogue)
    return faults


def stale_server_lines(results: list[Result]) -> list[str]:
    """Check the server suite's expectations file for lines that match no test.

    Return an error for each such line. `results` must come from a complete run of the suite.
    """
    ran = [(result.id, ()) for result in results if result.suite == SERVER_SUITE]
    return stale(load_expectations(EXPECTATIONS_DIR, SERVER_SUITE), ran) if ran else []


def stale_daemon_lines(results: list[Result]) -> list[str]:
    """Return an error for each exclusion that matches no test of a suite that ran completely."""
    suites = {result.suite for result in results}
    entries = load_expectations(EXPECTATIONS_DIR, DAEMON)
    entries = [entry for entry in entries if entry.pattern.partition("/")[0] in suites]
    return stale(entries, [(result.id, ()) for result in results])


def unknown_cases(languages: list[Language], patterns: list[str], suites: list[str]) -> list[str]:
    """Return the --case patterns that match no test."""
    if not patterns:
        return []
    ids = [test.id for test in all_tests(languages, suites)]
    return [
        pattern
        for pattern in patterns
        if not pattern.startswith(f"{SERVER_SUITE}/")
        and not any(matches_case(pattern, test_id) for test_id in ids)
    ]


def main(arguments: list[str]) -> int:
    """Run the harness and return the exit code.

    The exit code is 0 only if nothing failed and at least one test passed.
    """
    options, rest = parse_arguments(arguments)
    if options.mutants or options.mutant:
        return prove_mutants(options)
    if options.write_golden:
        return write_golden()
    suites = chosen_suites(options)
    try:
        outdated = stale_golden() if not suites or IDENTITY in suites else {}
        faults = [f"{path.name} is stale: update it with --write-golden" for path in outdated]
        has_clients = suites != [SERVER_SUITE]
        found = find_clients(options.only, build=not options.no_build) if has_clients else Found()
        faults += expectation_faults(found.languages, suites)
        faults += [f"{name}: {reason}" for name, reason in found.broken.items()]
        if unknown := unknown_cases(found.languages, options.case, suites):
            print(*faults, f"no case is called {', '.join(unknown)}", sep="\n", file=sys.stderr)
            return USAGE_EXIT
        load_elsewhere()
    except (BadEntry, ScriptError, BadExpectation, BadRequirementLine) as error:
        print(error, file=sys.stderr)
        return USAGE_EXIT
    lacking = lacks() if CLUSTER_SUITE in suites else {}
    found.missing |= {name: f"this machine: {reason}" for name, reason in lacking.items()}
    if options.require_all:
        faults += [f"missing toolchain: {reason}" for reason in found.missing.values()]
    with tempfile.TemporaryDirectory(prefix="ticketing-conformance-") as folder:
        state, results_path = Path(folder) / "state.json", Path(folder) / "results.json"
        parser, kaitai = find_kaitai(Path(folder), faults)
        state.write_text(
            json.dumps(
                {
                    "languages": [language.name for language in found.languages],
                    "cases": options.case,
                    "with_server": options.with_server,
                    "share": options.share,
                    "results": str(results_path),
                    "kaitai": parser,
                    "soak": options.soak,
                    "daemon": options.daemon,
                    "leader": options.leader or "",
                    "lacks": lacking,
                }
            )
        )
        code = pytest.main(pytest_arguments(options, rest, state))
        told = json.loads(results_path.read_text()) if results_path.exists() else {}
        results = [Result.from_json(text) for text in told.get("results", [])]
        wireshark = ask_wireshark(results, Path(folder), faults)
    faults += told.get("wrong", [])
    faults += identity_faults(digests_of(results))
    is_complete = not rest and not options.case and options.share == WHOLE
    if is_complete and not options.server:
        faults += stale_server_lines(results)
    if is_complete and options.daemon:
        faults += stale_daemon_lines(results)
    if is_complete and not (suites or options.only or options.with_server):
        named = {name for result in results for name in result.requirements}
        shown_there = all_tests(found.languages, [CLUSTER_SUITE])
        named |= {name for test in shown_there for name in test.requirements}
        faults += coverage_faults(spec_requirements(), named, load_elsewhere())
    if code not in (pytest.ExitCode.OK, pytest.ExitCode.TESTS_FAILED):
        faults.append(f"pytest exited with code {pytest.ExitCode(code).name}")
    report = Report(
        results=results,
        faults=faults,
        missing={} if options.require_all else found.missing,
        hellos=found.hellos,
        kaitai=kaitai,
        wireshark=wireshark,
    )
    write_report(report, options.report)
    print(report.console(), flush=True)
    return 0 if report.green else 1


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
