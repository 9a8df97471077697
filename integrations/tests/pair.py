"""Runs two instances of an application against a durable server, and judges what their job wrote.

The application reads TICKETING_URL and JOB_LOG, and tries to run its job again and again, with a
lease of two seconds. The job appends the line `start PID TOKEN` to the log, works for about 100 ms,
and appends `end PID TOKEN`. PID is a process that lives as long as the instance.
"""

import json
import os
import re
import signal
import subprocess
import time
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import NoReturn, Self

import pytest
from ticketing_conformance.adapters.languages import load_languages
from ticketing_conformance.polling import eventually
from ticketing_conformance.time_scale import TIME_SCALE
from ticketing_server.driver.environment import clean_environment
from ticketing_server.testing import ServerProcess, free_ports

from tools.builds.environments import ROOT

PATIENCE_S = 120 * TIME_SCALE
LEASES_OVER_S = 3 * TIME_SCALE
RUNS_IN_CONTENTION = 10
_LINE = re.compile(r"(start|end) ([1-9]\d*) ([1-9]\d*)")


def toolchain(language: str) -> Mapping[str, str]:
    """Return the variables of an entry in conformance/adapters.toml. Skip if it isn't installed."""
    entry = load_languages()[language]
    if missing := entry.missing_toolchain():
        pytest.skip(missing)
    return entry.environment


def faults_in(lines: Sequence[str], killed: Collection[int] = ()) -> Iterator[str]:
    """Yield each way in which the log shows that the job ran twice at once, or without its lock.

    Only the last run of a process in `killed` may lack its end.
    """
    running: tuple[int, int] | None = None
    latest = (0, 0)
    dead: set[int] = set()
    for number, line in enumerate(lines, 1):
        if not (match := _LINE.fullmatch(line)):
            yield f"line {number} is not `start PID TOKEN` or `end PID TOKEN`: {line!r}"
            continue
        pid, token = run = int(match[2]), int(match[3])
        if pid in dead:
            yield f"line {number}: process {pid} went on after another had taken over"
        if match[1] == "end":
            if run != running:
                yield f"line {number}: {line!r} doesn't end the latest run"
            running = None
            continue
        if running and running[0] in killed:
            dead.add(running[0])
        elif running:
            yield f"line {number}: process {pid} started the job while {running[0]} was running it"
        # A leader runs the job many times with one ticket.
        if token <= latest[1] and run != latest:
            yield f"line {number}: the token {token} is not higher than {latest[1]}"
        running = latest = run


class Instance:
    """An application in a session of its own, which also holds the processes that it starts."""

    def __init__(
        self, command: Sequence[str], cwd: Path, variables: Mapping[str, str], output: Path
    ) -> None:
        self.output = output
        self.is_killed = False
        with output.open("wb") as file:
            self.process = subprocess.Popen(
                command,
                cwd=cwd,
                env={**clean_environment(), **variables},
                stdin=subprocess.DEVNULL,
                stdout=file,
                stderr=file,
                start_new_session=True,
            )

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.kill()

    def wait_for(self, pattern: str, start: int = 0) -> str:
        """Wait until the output from `start` onwards matches, and return that part of it."""

        def find() -> str | None:
            has_exited = self.process.poll() is not None
            if re.search(pattern, output := self.output.read_text()[start:]):
                return output
            assert not has_exited, output
            return None

        return eventually(find, self.output.read_text, PATIENCE_S, every_s=0.1)

    def owns(self, pid: int) -> bool:
        try:
            return os.getsid(pid) == self.process.pid
        except ProcessLookupError:
            return False

    def send(self, number: signal.Signals) -> None:
        for pid in filter(self.owns, (int(n) for n in os.listdir("/proc") if n.isdigit())):
            with suppress(ProcessLookupError):
                os.kill(pid, number)

    def kill(self) -> None:
        if not self.is_killed:
            self.is_killed = True
            self.send(signal.SIGSTOP)  # so that no process replaces another, or cleans up after it
            self.send(signal.SIGKILL)
            self.process.wait()


class _Trial:
    def __init__(self, server: ServerProcess, log: Path) -> None:
        self.server = server
        self.log = log
        self.instances: list[Instance] = []
        self.killed: set[int] = set()

    def lines(self) -> list[str]:
        return self.log.read_text().split("\n")[:-1]

    def ended_by(self, instance: Instance | None, since: int) -> int:
        """Count the runs that an instance, or any, has ended after the first `since` lines."""
        ends = [int(line.split()[1]) for line in self.lines()[since:] if line.startswith("end ")]
        return sum(instance is None or instance.owns(pid) for pid in ends)

    def connections(self) -> int:
        return int(json.loads(self.server.get("/status", PATIENCE_S))["connections"])

    def report(self, why: str) -> str:
        outputs = [
            (one.output.name, one.output.read_text(errors="replace")) for one in self.instances
        ]
        shown = [*outputs, ("JOB_LOG", self.log.read_text()), ("the server", self.server.log)]
        return "\n".join([why, *(f"--- {n}\n{text[-3000:]}" for n, text in shown)])

    def fail(self, why: str) -> NoReturn:
        raise AssertionError(self.report(why))

    def check(self) -> None:
        for fault in faults_in(self.lines(), self.killed):
            self.fail(fault)
        for one in self.instances:
            if not one.is_killed and (code := one.process.poll()) is not None:
                self.fail(f"{one.output.stem} ended with {code}")

    def wait_for[T](self, what: str, find: Callable[[], T | None]) -> T:
        def checked() -> T | None:
            self.check()
            return find()

        return eventually(checked, lambda: self.report(what), PATIENCE_S)

    def wait_for_runs(self, what: str, count: int, instance: Instance | None = None) -> None:
        since = len(self.lines())
        self.wait_for(what, lambda: self.ended_by(instance, since) >= count)

    def add(self, start: Callable[[int], Instance]) -> None:
        """Start another instance, and let it contend with the one that is running."""
        before = self.connections()
        self.instances.append(new := start(len(self.instances)))
        self.wait_for(
            f"{new.output.stem} to connect",
            lambda: self.ended_by(new, 0) or self.connections() > before,
        )
        self.wait_for_runs("the job to run with two instances", RUNS_IN_CONTENTION)

    def kill_in_a_run(self) -> bool:
        """Kill the instance that is running the job, if there is one."""
        lines = self.lines()
        if not lines or not lines[-1].startswith("start "):
            return False
        pid = int(lines[-1].split()[1])
        holder = next((one for one in self.instances if one.owns(pid)), None)
        if holder is None or holder.is_killed:
            return False
        holder.send(signal.SIGSTOP)
        if self.lines() != lines:
            holder.send(signal.SIGCONT)
            return False
        self.killed.add(pid)
        holder.kill()
        return True

    def take_over(self) -> None:
        self.wait_for("a run in which to kill its instance", self.kill_in_a_run)
        (survivor,) = (one for one in self.instances if not one.is_killed)
        self.wait_for_runs(f"{survivor.output.stem} to take over", 2, survivor)

    def restart_server(self) -> None:
        """Kill the server, and start it again once every lease is over."""
        self.server.kill()
        time.sleep(LEASES_OVER_S)
        since = len(self.lines())
        time.sleep(TIME_SCALE)
        if any(line.startswith("start ") for line in self.lines()[since:]):
            self.fail("the job started without a server")
        self.server.start()
        self.wait_for_runs("the job to run after the server's restart", 3)


def check_pair(
    command: Sequence[str],
    folder: Path,
    *,
    cwd: Path = ROOT,
    variables: Mapping[str, str] | None = None,
) -> None:
    """Assert that two instances exclude each other, take over, and survive the server's restart.

    `folder` is an empty folder. Three instances are started in all, and each finds its number (0, 1
    or 2) in the variable INSTANCE.
    """
    log = folder / "job.log"
    log.touch()
    (port,) = free_ports(1)
    server = ServerProcess(
        listen=f"127.0.0.1:{port}", data_dir=str(folder / "data"), failover_grace="1s"
    )
    with server, ExitStack() as stack:

        def start(number: int) -> Instance:
            own = {"TICKETING_URL": server.url, "JOB_LOG": str(log), "INSTANCE": str(number)}
            output = folder / f"instance-{number}.out"
            return stack.enter_context(Instance(command, cwd, {**(variables or {}), **own}, output))

        trial = _Trial(server, log)
        trial.instances.append(start(0))
        trial.wait_for_runs("the first instance to run the job", 1)
        trial.add(start)
        trial.take_over()
        trial.add(start)
        trial.restart_server()
        # One instance may get every turn, so only its death shows that the other works too.
        trial.take_over()
        trial.check()
