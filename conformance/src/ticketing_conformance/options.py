"""Parses and checks the harness's command line."""

import argparse
import os
import shutil
from importlib.util import find_spec
from pathlib import Path

from ticketing_spec.model import SPEC_DIR

from ticketing_conformance.adapters.languages import (
    CLONE_DIR,
    HARNESS_DIR,
    BadEntry,
    chosen_languages,
)
from ticketing_conformance.cluster.nodes import KINDS
from ticketing_conformance.lockstep.search import FIXED_SEEDS
from ticketing_conformance.lockstep.steps import BadStep, Step, parse_steps
from ticketing_conformance.report.files import file_in_the_way
from ticketing_conformance.results import SERVER_SUITE
from ticketing_conformance.share import WHOLE, share_of
from ticketing_conformance.suites.catalogue import CASES_DIR, suite_paths
from ticketing_conformance.suites.lockstep import SUITE as LOCKSTEP

REPORT_DIR = HARNESS_DIR / "report"
_OWN_CLIENT = '--adapters "$PWD/adapters.toml"'


def missing_files() -> str:
    """Return why the harness can't find the spec or the cases, or "" if it can."""
    if os.environ.get("TICKETING_CONFORMANCE_DIR") and not CASES_DIR.is_dir():
        return (
            f"TICKETING_CONFORMANCE_DIR must name a folder with its own cases/ (got {HARNESS_DIR})."
            f" To test your client with Ticketing's cases, unset it and use {_OWN_CLIENT}."
        )
    if not CASES_DIR.is_dir() or not (SPEC_DIR / "ticketing.toml").is_file():
        return (
            "The harness reads its cases and the spec from a clone of Ticketing, so run"
            " `./nox -s conformance` there, or install it with"
            " `pip install -e spec -e server -e clients/python -e conformance`."
        )
    return ""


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
        "--core", action="store_true", help="check only the core rules, which every client needs"
    )
    parser.add_argument(
        "--adapters",
        type=_adapters_file,
        metavar="FILE",
        help="test the clients of this adapters.toml instead of the official ones",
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
        "--seeds",
        type=_seeds,
        metavar="FIRST-LAST",
        help="run the lockstep suite with these seeds instead of the fixed ones",
    )
    parser.add_argument(
        "--steps", type=_steps, help="only show what the clients' cores do in this lockstep trace"
    )
    parser.add_argument(
        "--write-golden", action="store_true", help="only update the golden transcripts"
    )
    parser.add_argument(
        "--mutant", action="append", default=[], metavar="ID", help="check only this deliberate bug"
    )
    # argparse would read pytest's --co as an abbreviation of --core.
    arguments = ["--collect-only" if word == "--co" else word for word in arguments]
    options, rest = parser.parse_known_args(arguments)
    options.arguments = arguments
    options.adapters = options.adapters or ""
    if options.server and not options.suite:
        options.suite = [SERVER_SUITE]
    _check_lockstep(parser, options)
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
    _check_clients(parser, options)
    _check_report(parser, options)
    return options, rest


def _check_lockstep(parser: argparse.ArgumentParser, options: argparse.Namespace) -> None:
    """Let `--seeds` and `--steps` choose the lockstep suite, and refuse what would ignore them."""
    chosen = [*options.suite, *(case.partition("/")[0] for case in options.case)]
    if options.seeds or options.steps:
        has_other_job = options.mutants or options.mutant or options.write_golden
        if has_other_job or (chosen and LOCKSTEP not in chosen):
            parser.error("--seeds and --steps work only with the lockstep suite")
        if options.steps and (options.seeds or options.case):
            parser.error("--steps can't be combined with --seeds or --case")
        if not chosen:
            chosen = options.suite = [LOCKSTEP]
    if LOCKSTEP in chosen and (options.core or options.adapters):
        parser.error("lockstep compares only the official clients, without --core or --adapters")
    options.seeds = options.seeds or FIXED_SEEDS


def _seeds(text: str) -> range:
    first, _, last = text.partition("-") if "-" in text else (text, "", text)
    if not (first.isdecimal() and last.isdecimal() and int(first) <= int(last)):
        raise argparse.ArgumentTypeError(f"must be a seed, or a range such as 0-999 (got {text!r})")
    return range(int(first), int(last) + 1)


def _steps(text: str) -> list[Step]:
    try:
        return parse_steps(text)
    except BadStep as error:
        raise argparse.ArgumentTypeError(str(error)) from None


def _check_clients(parser: argparse.ArgumentParser, options: argparse.Namespace) -> None:
    """Check the options that choose the clients, and set `options.languages` to all entries."""
    has_other_job = options.server or options.mutants or options.mutant or options.write_golden
    if (options.core or options.adapters) and has_other_job:
        parser.error(
            "--core and --adapters can't be combined with --server, --mutants or --write-golden"
        )
    if options.core and not (options.adapters or options.only):
        parser.error(f"--core needs {_OWN_CLIENT} for your client, or --only for an official one")
    try:
        options.languages = chosen_languages(options.adapters)
    except BadEntry as error:
        parser.error(str(error))
    for name in options.only:
        if name not in options.languages:
            parser.error(f"--only must be one of {', '.join(options.languages)} (got {name})")


def _adapters_file(text: str) -> str:
    path = Path(text).expanduser()
    # A relative path could name the clone's own file, and the wrong clients would pass.
    if not path.is_absolute() and Path.cwd() == CLONE_DIR:
        raise argparse.ArgumentTypeError(
            f"the path must be absolute, because ./nox runs in the clone's root (got {text!r});"
            f" write {_OWN_CLIENT}"
        )
    if path.is_dir():
        path /= "adapters.toml"
    if not path.is_file():
        raise argparse.ArgumentTypeError(
            f"there is no file {path}; a path with spaces needs quotes"
        )
    return os.path.abspath(path)


def _check_report(parser: argparse.ArgumentParser, options: argparse.Namespace) -> None:
    """Refuse a folder for the report if writing there would fail, or destroy a user's file."""
    folder = options.report.resolve()
    if any(path.is_file() for path in (folder, *folder.parents)):
        parser.error(f"--report must be a folder (got {folder})")
    if file := file_in_the_way(folder):
        parser.error(f"--report would overwrite {file}, which no report made; name another folder")
