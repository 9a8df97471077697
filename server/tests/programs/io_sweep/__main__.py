"""Fails the system calls of real nodes, and checks that they lose nothing and name the cause."""

import argparse
import random
import sys
import tempfile
import time
from collections import Counter
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor, as_completed
from fnmatch import fnmatchcase
from pathlib import Path

from ticketing_server.testing import ServerProcess

from tests.programs.io_sweep import trial
from tests.programs.io_sweep.cases import Case, Depth, Recording, cases_of, record
from tests.programs.io_sweep.life import STEPS, Programs, Step
from tests.programs.io_sweep.tracer import why_unavailable
from tools.builds import ticketingd_build
from tools.checks.runner import CORES, SKIPPED_EXIT

SERVERS = {"ticketingd": Depth.STEP, "ticketing-server": Depth.LIFE}
"""A run of the Python server takes several times as much work, so it gets fewer."""
FIRED_SHARE_MIN = 0.8
"""Calls depend on timing, so a few faults never fire. If more don't, the sweep itself is broken."""


def _options(arguments: list[str]) -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="sweep", description=__doc__)
    steps = [step.name for step in STEPS]
    parser.add_argument("--server", action="append", choices=SERVERS, help="only this server")
    parser.add_argument("--step", action="append", choices=steps, help="only this step")
    parser.add_argument("--only", metavar="PATTERN", help="only the cases that match, as */EIO/*")
    parser.add_argument(
        "--case", action="append", type=Case.parse, help="run this case, whose fault must fire"
    )
    parser.add_argument("--whole", action="store_true", help="take every call, not a sample")
    parser.add_argument("--list", action="store_true", help="list the cases instead")
    parser.add_argument("--verbose", action="store_true", help="print a line for each case")
    parser.add_argument("--jobs", type=int, default=4 * CORES, help="how many cases run at once")
    options = parser.parse_args(arguments)
    for case in options.case or []:
        if case.server not in SERVERS or case.step not in steps:
            parser.error(f"--case must begin with a server and a step (got {case})")
    return options


def _lives(names: set[str]) -> list[Sequence[Step]]:
    """Return the steps that lead up to these, once without a cluster and once in one."""
    lives = [[step for step in STEPS if step.is_in_cluster == it] for it in (False, True)]
    for steps in lives:
        while steps and steps[-1].name not in names:
            steps.pop()
    return lives


def _record(wanted: dict[str, set[str]], folder: Path) -> dict[str, dict[str, Recording]]:
    daemon = [ticketingd_build.ticketingd_path()]
    commands = {"ticketingd": daemon, "ticketing-server": ServerProcess.command()}
    found: dict[str, dict[str, Recording]] = {server: {} for server in wanted}
    with ThreadPoolExecutor() as pool:
        lives = [
            (server, record(Programs(commands[server], daemon), steps, folder / f"{server}-{at}"))
            for server, names in wanted.items()
            for at, steps in enumerate(_lives(names))
        ]
        for server, life in [(server, pool.submit(list, life)) for server, life in lives]:
            found[server] |= {recording.step.name: recording for recording in life.result()}
    return found


def _show(result: trial.Result, *, is_verbose: bool) -> None:
    if result.problem:
        print(f"FAILED {result.case}: {result.problem}")
        print("".join(f"    {line}\n" for line in result.details.splitlines()[:40]), flush=True)
    elif is_verbose:
        ending = result.ending if result.has_fired else "the fault didn't fire"
        print(f"ok     {result.case}: {ending} ({result.seconds:.0f} s)", flush=True)


def _sum_up(server: str, results: list[trial.Result], fired_share_min: float) -> bool:
    """Print a server's totals, and return whether it has passed."""
    fired = [result for result in results if result.has_fired]
    failed = sum(bool(result.problem) for result in results)
    endings = Counter(result.ending for result in fired if not result.problem)
    print(f"{server}: the fault fired in {len(fired)} of {len(results)} runs, and {failed} failed")
    print("".join(f"  {count:4} {ending}\n" for ending, count in endings.most_common()), end="")
    if len(fired) < fired_share_min * len(results):
        print(f"FAILED {server}: too few faults have fired; --verbose shows which")
        return False
    return not failed


def main(arguments: list[str]) -> int:
    options, begun_s = _options(arguments), time.monotonic()
    if reason := why_unavailable():
        print(reason)
        return SKIPPED_EXIT
    wanted: dict[str, set[str]] = {}
    for case in options.case or []:
        wanted.setdefault(case.server, set()).add(case.step)
    steps = set(options.step or (step.name for step in STEPS))
    wanted = wanted or dict.fromkeys(options.server or SERVERS, steps)
    with tempfile.TemporaryDirectory(prefix="ticketing-sweep-") as temporary:
        folder = Path(temporary).resolve()
        lives = _record(wanted, folder)
        cases = options.case or [
            case
            for server, life in lives.items()
            for case in cases_of(
                server, life.values(), Depth.WHOLE if options.whole else SERVERS[server]
            )
            if case.step in steps and fnmatchcase(str(case), options.only or "*")
        ]
        if options.list or not cases:
            print(*cases or ["no case matches"], sep="\n")
            return 0 if cases else 1
        # Some steps mostly wait and others mostly work, so a mix uses the machine best.
        random.Random(0).shuffle(cases)
        pool, results = ThreadPoolExecutor(options.jobs), []
        try:
            runs = [
                pool.submit(trial.run, case, lives[case.server][case.step], folder / str(number))
                for number, case in enumerate(cases)
            ]
            for run in as_completed(runs):
                results.append(run.result())
                _show(results[-1], is_verbose=options.verbose or bool(options.case))
        finally:
            pool.shutdown(cancel_futures=True)
    share = 1 if options.case else FIRED_SHARE_MIN
    passed = [
        _sum_up(server, own, share)
        for server in wanted
        if (own := [result for result in results if result.case.server == server])
    ]
    print(f"{time.monotonic() - begun_s:.0f} s")
    return 0 if all(passed) else 1


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
