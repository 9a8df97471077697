"""Runs parts side by side, and prints a line for each, the failures, and one total."""

import math
import os
import re
import shutil
import signal
import subprocess
import time
from collections import Counter
from collections.abc import Mapping, Sequence
from concurrent.futures import FIRST_COMPLETED, Future, ThreadPoolExecutor, wait
from dataclasses import dataclass, field
from pathlib import Path

from ticketing_server.driver.environment import clean_environment

from tools.builds.environments import ROOT
from tools.checks.hangs import Processes, Watchdog
from tools.checks.reports import OUTCOMES, count, failure_lines, readable, stream_suffix, summary

CORES = min(os.cpu_count() or 1, 8)
# Most tests spend much of their time waiting, so two of them share a core.
SLOTS = 2 * CORES
FAILURE_LINES = 80
SILENCE_S = 60.0
"""After this time without output, the runner says what is still running."""
SKIPPED_EXIT = 77
"""The exit code of a command that can't run on this machine, as in Automake and CTest."""
REPORTS = "{reports}"
"""In a command or a variable, this stands for the folder that takes the part's test reports."""
type Command = Sequence[str]


@dataclass(frozen=True)
class Part:
    """Commands that run in order at the root of the clone, until one fails."""

    name: str
    commands: Sequence[Command]
    environment: Mapping[str, str] = field(default_factory=dict)
    slots: int = 1
    """How much of the machine it takes. Only background parts run beside a part with `SLOTS`."""
    builds: frozenset[str] = frozenset()
    """The build folders that it uses. Two parts never use the same one at once."""
    has_tests: bool = False
    """Whether it fails if its reports have no test, which guards against a silent runner."""
    other_reports: str = ""
    """A pattern for the JUnit files that it writes outside `REPORTS`."""
    missing: str = ""
    """Why it can't run on this machine."""
    first: Sequence[Part] = ()
    """The builds that it waits for. Each runs once, however many parts need it."""
    is_background: bool = False
    """Whether it only computes, and so can use the processor time that other parts leave."""


@dataclass(frozen=True)
class Outcome:
    """What became of a part."""

    part: Part
    failure: str
    output: str
    seconds: float
    cpu_seconds: float
    tests: Counter[str]

    @property
    def counts(self) -> Counter[str]:
        """The part's tests. A linter adds nothing, unless it fails or is skipped."""
        if self.part.missing:
            return Counter(skipped=1)
        return self.tests | Counter(failed=1) if self.failure else self.tests

    def line(self) -> str:
        if self.part.missing:
            return f"skipped {self.part.name}: {self.part.missing}"
        word = "FAILED " if self.failure else "ok     "
        tests = f"  {summary(self.tests)}" if self.tests.total() else ""
        times = f"{self.seconds:5.0f} s, {self.cpu_seconds:4.0f} s of CPU"
        return f"{word} {self.part.name:<32}{times}{tests}"


class Runner:
    """Runs parts, and keeps the output and the reports of each in `logs`.

    The file `LEVEL.total` there gets the numbers of passed, failed and skipped tests.
    A part fails if it runs for `limit_s`, not counting the time in which it compiles.
    """

    def __init__(self, logs: Path, level: str, limit_s: float = math.inf) -> None:
        self._limit_s = limit_s
        self._logs = logs
        self._total = logs / f"{level}.total"
        self._processes: set[subprocess.Popen[bytes]] = set()
        self._is_interrupted = False

    def run(self, parts: Sequence[Part]) -> int:
        """Run the parts in order, as far as there is room and their builds are done.

        Return the exit code. If a build fails, its parts don't run: they would test older code.
        """
        self._logs.mkdir(parents=True, exist_ok=True)
        began = time.monotonic()
        builds = {it.name: it for part in parts if not part.missing for it in part.first}
        if builds:
            names = ", ".join(name.removeprefix("build/") for name in builds)
            print(f"building {names}; a first build takes minutes", flush=True)
        outcomes = self._run_all([*builds.values(), *parts])
        failed = [outcome for outcome in outcomes if outcome.failure]
        for outcome in failed:
            print(f"\n=== {outcome.part.name}: {outcome.failure}")
            print(*outcome.output.splitlines()[-FAILURE_LINES:], sep="\n")
            print(f"=== all of its output: {self._log_of(outcome.part)}")
        print(f"\n{len(outcomes)} parts in {time.monotonic() - began:.0f} s", end="")
        print(f"; failed: {', '.join(one.part.name for one in failed)}" if failed else "", end="")
        print(f"; output and reasons for skips are in {os.path.relpath(self._logs)}")
        total = sum((outcome.counts for outcome in outcomes), Counter[str]())
        self._total.write_text(" ".join(str(total[outcome]) for outcome in OUTCOMES) + "\n")
        print(summary(total) if total else "these parts are checks without tests", flush=True)
        return 1 if failed else 0

    def _run_all(self, waiting: list[Part]) -> list[Outcome]:
        outcomes: list[Outcome] = []
        running: dict[Future[Outcome], Part] = {}
        with ThreadPoolExecutor(SLOTS + CORES) as threads:
            try:
                while True:
                    passed = {outcome.part.name for outcome in outcomes if not outcome.failure}
                    for part in startable(waiting, list(running.values()), passed):
                        waiting.remove(part)
                        running[threads.submit(self._run_part, part)] = part
                    if not running:
                        break
                    finished = wait(running, SILENCE_S, FIRST_COMPLETED).done
                    if not finished:
                        names = ", ".join(part.name for part in running.values())
                        print(f"still running: {names}", flush=True)
                    for done in finished:
                        del running[done]
                        outcomes.append(done.result())
                        print(outcomes[-1].line(), flush=True)
            except BaseException:
                self._is_interrupted = True
                for process in list(self._processes):
                    os.killpg(process.pid, signal.SIGINT)
                raise
        if waiting:
            print(f"not run, because a build failed: {', '.join(part.name for part in waiting)}")
        return outcomes

    def _log_of(self, part: Part) -> Path:
        return self._logs / (re.sub(r"\W+", "-", part.name) + ".log")

    def _run_part(self, part: Part) -> Outcome:
        began = time.monotonic()
        log = self._log_of(part)
        log.write_text(part.missing)
        folder = log.with_suffix("")
        shutil.rmtree(folder, ignore_errors=True)
        folder.mkdir()
        for outdated in _reports_of(part, folder):
            outdated.unlink()
        failure, cpu_seconds = "", 0.0
        tests: Counter[str] = Counter()
        processes = Processes()
        with Watchdog(processes, self._limit_s) as watchdog:
            try:
                for number, command in enumerate(() if part.missing else part.commands):
                    code, used = self._run_command(command, part, folder / str(number), processes)
                    cpu_seconds += used
                    if code == SKIPPED_EXIT:
                        tests["skipped"] += 1
                        reason = log.read_text("utf-8", "replace").splitlines()[-1]
                        print(f"skipped a step of {part.name}: {reason}", flush=True)
                    if watchdog.failure or code not in (0, SKIPPED_EXIT):
                        failure = watchdog.failure or f"`{' '.join(command)}` ended with {code}"
                        processes.end()
                        break
                tests += count(_reports_of(part, folder))
            except (OSError, ValueError) as error:
                failure = failure or str(error)
        if not failure and tests["failed"]:
            failure = "it reported failed tests"
        if part.has_tests and not (failure or part.missing or tests.total()):
            failure = "it reported no tests"
        output = log.read_text(encoding="utf-8", errors="replace")
        if watchdog.failure and (earlier := failure_lines(output)):
            failure += "\n    ".join(["\nThese tests had failed before:", *earlier])
        return Outcome(part, failure, output, time.monotonic() - began, cpu_seconds, tests)

    def _run_command(
        self, command: Command, part: Part, stem: Path, processes: Processes
    ) -> tuple[int, float]:
        """Return a command's exit code and CPU time. A streamed report is named `stem`."""
        if self._is_interrupted:
            raise InterruptedError("interrupted")
        folder = str(stem.parent)
        words = [word.replace(REPORTS, folder) for word in command]
        variables = {name: text.replace(REPORTS, folder) for name, text in part.environment.items()}
        log = self._log_of(part)
        suffix = stream_suffix(command)
        printed = stem.with_suffix(suffix) if suffix else log
        with log.open("ab", buffering=0) as output, printed.open("ab") as stdout:
            output.write(f"$ {' '.join(words)}\n".encode())
            process = subprocess.Popen(
                ["nice", "-n15", *words] if part.is_background else words,
                cwd=ROOT,
                env={**clean_environment(), **variables, processes.marker: "1"},
                stdin=subprocess.DEVNULL,
                stdout=stdout,
                stderr=output,
                process_group=0,
            )
            self._processes.add(process)
            _, status, usage = os.wait4(process.pid, 0)
            process.returncode = os.waitstatus_to_exitcode(status)
            self._processes.discard(process)
            if suffix:
                output.write(readable(printed).encode(errors="replace"))
        return process.returncode, usage.ru_utime + usage.ru_stime


def _reports_of(part: Part, folder: Path) -> list[Path]:
    found = [path for suffix in ("xml", "go", "cargo") for path in folder.glob(f"*.{suffix}")]
    return [*found, *(ROOT.glob(part.other_reports) if part.other_reports else [])]


def startable(waiting: Sequence[Part], running: Sequence[Part], passed: set[str]) -> list[Part]:
    """Return the parts to start now. `passed` has the names of those that have succeeded."""
    chosen: list[Part] = []
    is_reserved = False
    for part in waiting:
        if is_reserved and not part.is_background:
            continue
        is_built = part.missing or all(build.name in passed for build in part.first)
        if is_built and fits(part, [*running, *chosen]):
            chosen.append(part)
        elif part.slots == SLOTS:
            # If later parts overtook this one, it would find no room until they had all run.
            is_reserved = True
    return chosen


def fits(part: Part, running: Sequence[Part]) -> bool:
    """Return whether a part can start beside those that are running."""
    taken = sum(other.slots for other in running if other.is_background == part.is_background)
    has_room = part.slots + taken <= (CORES if part.is_background else SLOTS)
    return has_room and not any(part.builds & other.builds for other in running)
