"""Runs a scheduled job on three instances, through an outage, a graceful shutdown and a kill.

    check_ticks(["node", "main.js"], tmp_path, Schedule(period_s=10, hold_s=5, lease_s=20), cwd=app)

The instances share a durable server, and each clock is a second behind the one before. No tick may
run twice, and every tick outside the outage and the dead instance's lease must run. Healthy runs
must end no ticket by its lease. A graceful shutdown must keep the key until the job has ended and
its minimum hold is over, and no longer. The scenario takes about ten periods.

Durations: divide all of a page's durations by one factor, state the factor in the test, and keep
everything else as the page has it. Only a period of hours or days may shrink further. A period of
10 s with a hold of 5 s leaves room for a loaded machine. Ticks are the multiples of the period
since 1970, as with the cron expression `*/10 * * * * *`.

The application reads TICKETING_URL, and may read INSTANCE (0, 1 or 2). Its job does three things:

1. It appends `start PID TIME` to the file JOB_LOG. TIME is the instance's wall clock in whole
   milliseconds since 1970, or the time for which the run was scheduled.
2. It waits for as long as the file JOB_GATE exists, looking every 20 ms or so.
3. It appends `end PID`, also during a graceful shutdown, which is SIGTERM to the command's process.

Clocks: shifted_clock.c shifts the wall clock of the command and its children. A program that reads
the clock without libc, as in Go, must add CLOCK_OFFSET_MS (0, -1000 or -2000) to the clock that its
scheduler reads, or delay its schedule by as much, and must add it to TIME too.

For a recipe like cron's, pass `per_tick=True`: each instance then starts the command at every tick
of its clock, and exit codes are ignored. If the command is a shell, let it `exec` the program.
"""

import json
import math
import re
import shutil
import signal
import subprocess
import threading
import time
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from contextlib import ExitStack
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Any, NoReturn

import pytest
from pair import PATIENCE_S, Instance
from ticketing_conformance.polling import eventually
from ticketing_conformance.time_scale import TIME_SCALE
from ticketing_server.testing import ServerProcess, free_ports

from tools.builds.environments import ROOT

OFFSETS_S = (0, -1, -2)
SPREAD_S = max(OFFSETS_S) - min(OFFSETS_S)
GRACE_S = 1
SLACK_S = 2 * TIME_SCALE
RECONNECT_S = 5 * TIME_SCALE
STALL_S = 0.5
EARLY_S = 0.25  # A timer may fire just before its tick.
_LINE = re.compile(r"start ([1-9]\d*) (\d+)|end ([1-9]\d*)")
type Span = tuple[float, float]


@dataclass(frozen=True)
class Schedule:
    """The application's durations, after scaling. `hold_s` is 0 if a leader keeps the key."""

    period_s: int
    hold_s: float
    lease_s: float

    def tick_at(self, time_s: float) -> int:
        """Return the time of the latest tick."""
        return math.floor((time_s + EARLY_S) / self.period_s) * self.period_s


def faults_in(
    lines: Sequence[str], schedule: Schedule, killed: Collection[int] = (), *, queued: bool = False
) -> Iterator[str]:
    """Yield each way in which the log shows that a tick ran twice, or that two runs overlapped.

    A process in `killed` may leave a run unfinished. If `queued`, that tick may run again.
    """
    ran: dict[int, int] = {}
    running: tuple[int, int] | None = None
    for number, line in enumerate(lines, 1):
        if not (match := _LINE.fullmatch(line)):
            yield f"line {number} is not `start PID TIME` or `end PID`: {line!r}"
        elif match[3]:
            if not running or running[0] != int(match[3]):
                yield f"line {number}: {line!r} doesn't end the latest run"
            running = None
        else:
            pid, tick = int(match[1]), schedule.tick_at(int(match[2]) / 1000)
            if running and running[0] not in killed:
                yield f"line {number}: process {pid} started while {running[0]} was running"
            elif running and queued:
                del ran[running[1]]
            if tick in ran:
                yield f"line {number}: tick {tick} ran twice, in {ran[tick]} and in {pid}"
            ran[tick] = pid
            running = pid, tick


def missed_ticks(
    lines: Sequence[str], schedule: Schedule, judged: Span, excused: Collection[Span]
) -> list[int]:
    """Return the ticks in `judged` that didn't run, though no instance had them in `excused`."""
    ran = {schedule.tick_at(time_s) for _, time_s in _starts(lines)}
    first = math.ceil(judged[0] / schedule.period_s) * schedule.period_s
    return [
        tick
        for tick in range(first, math.floor(judged[1]) + 1, schedule.period_s)
        if tick not in ran and not any(a <= tick + SPREAD_S and tick <= b for a, b in excused)
    ]


def _starts(lines: Sequence[str]) -> list[tuple[int, float]]:
    matches = filter(None, map(_LINE.fullmatch, lines))
    return [(int(match[1]), int(match[2]) / 1000) for match in matches if match[1]]


def _build_clock(folder: Path) -> dict[str, str]:
    """Return the variable that makes a program's wall clock follow CLOCK_OFFSET_MS."""
    if not shutil.which("cc"):
        pytest.skip("no C compiler is installed; run `./nox -s toolchains`")
    source, library = Path(__file__).with_name("shifted_clock.c"), folder / "shifted_clock.so"
    subprocess.run(["cc", "-shared", "-fPIC", "-o", library, source], check=True)
    return {"LD_PRELOAD": str(library)}


class _Host:
    """One of the three instances: a lasting process, or one process for each tick."""

    def __init__(self, number: int, start: Callable[[int, str], Instance]) -> None:
        self.name = f"instance-{number}"
        self.offset_s = OFFSETS_S[number]
        self.processes: list[Instance] = []
        self.is_up = True
        self._start = partial(start, number)
        self._lock = threading.Lock()

    def launch(self) -> None:
        with self._lock:
            if self.is_up:
                self.processes.append(self._start(f"{self.name}.{len(self.processes)}.out"))

    def output(self) -> str:
        return "".join(one.output.read_text(errors="replace") for one in self.processes)

    def owns(self, pid: int) -> bool:
        return any(one.owns(pid) for one in self.processes)

    def has_exited(self) -> bool:
        return all(one.process.poll() is not None for one in self.processes)

    def terminate(self) -> None:
        with self._lock:
            self.is_up = False
        for one in self.processes:
            one.process.send_signal(signal.SIGTERM)

    def kill(self) -> None:
        with self._lock:
            self.is_up = False
        for one in self.processes:
            one.kill()


class _Trial:
    def __init__(
        self, server: ServerProcess, folder: Path, schedule: Schedule, per_tick: bool, queued: bool
    ) -> None:
        self.server = server
        self.log = folder / "job.log"
        self.gate = folder / "job.gate"
        self.schedule = schedule
        self.per_tick = per_tick
        self.queued = queued
        self.hosts: list[_Host] = []
        self.killed: set[int] = set()
        self.excused: list[Span] = []
        self.stalls: list[Span] = []
        self.events: list[str] = []
        self.is_over = threading.Event()
        self.log.touch()

    def keep_time(self) -> None:
        """Play cron's part, and note when this machine is too busy for anything to be on time."""
        before = time.time()
        while not self.is_over.wait(0.02):
            now = time.time()
            if now - before > STALL_S:
                self.stalls.append((before, now))
            for one in self.hosts if self.per_tick else ():
                was, has = ((t + one.offset_s) // self.schedule.period_s for t in (before, now))
                if has > was:
                    one.launch()
            before = now

    def lines(self) -> list[str]:
        return self.log.read_text().split("\n")[:-1]

    def status(self) -> dict[str, Any]:
        found: dict[str, Any] = json.loads(self.server.get("/status", PATIENCE_S))
        return found

    def locks(self) -> list[dict[str, Any]]:
        """Return the tickets, except Spring Boot's claims, which block no later tick."""
        listed = self.status()["tickets_listed"]
        return [one for one in listed if "/main.report@" not in one["keys"][0]]

    def note(self, event: str) -> float:
        now = time.time()
        self.events.append(f"{now:.3f} {event}")
        return now

    def report(self, why: str) -> str:
        shown = [
            ("the scenario", "\n".join(self.events)),
            ("JOB_LOG", self.log.read_text()),
            *((one.name, one.output()) for one in self.hosts),
            ("the server", self.server.log),
        ]
        return "\n".join([why, *(f"--- {n}\n{text[-3000:]}" for n, text in shown)])

    def fail(self, why: str) -> NoReturn:
        raise AssertionError(self.report(why))

    def wait_for[T](self, what: str, find: Callable[[], T | None], plus_s: float = 0) -> T:
        def checked() -> T | None:
            for fault in faults_in(self.lines(), self.schedule, self.killed, queued=self.queued):
                self.fail(fault)
            for one in () if self.per_tick else self.hosts:
                if one.is_up and one.has_exited():
                    self.fail(f"{one.name} ended with {one.processes[0].process.returncode}")
            return find()

        return eventually(checked, lambda: self.report(what), PATIENCE_S + plus_s, every_s=0.05)

    def wait_until(self, time_s: float) -> None:
        self.wait_for("the clock", lambda: time.time() >= time_s, time_s - time.time())

    def wait_for_run(self, after_s: float) -> int:
        """Wait until the job has ended for a tick later than `after_s`, and return that tick."""

        def find() -> int | None:
            lines = self.lines()
            if not lines or not lines[-1].startswith("end "):
                return None
            tick = max((self.schedule.tick_at(t) for _, t in _starts(lines)), default=0)
            return tick if tick > after_s else None

        return self.wait_for(f"a run after {after_s:.0f}", find, after_s - time.time())

    def catch_run(self) -> tuple[_Host, int]:
        """Keep the next run from ending, and return its instance and process."""
        self.gate.touch()
        since = len(self.lines())
        pid, time_s = self.wait_for("a run to start", lambda: _starts(self.lines()[since:]))[0]
        holder = next((one for one in self.hosts if one.owns(pid)), None)
        if holder is None:
            self.fail(f"process {pid} belongs to no instance, or didn't wait for JOB_GATE")
        if not self.queued and time_s > time.time() + holder.offset_s + EARLY_S:
            self.fail(f"the clock of {holder.name} is not shifted by {holder.offset_s} s")
        return holder, pid

    def tickets_of(self, holder: _Host) -> dict[str, float]:
        """Return the time of each grant by its client, except those of other instances."""
        others = [one for one in self.hosts if one is not holder]
        now = time.time()
        return {
            ticket["client"]: now - ticket["held_s"]
            for ticket in self.locks()
            if not (pid := re.search(r":(\d+);", ticket["label"]))
            or not any(one.owns(int(pid[1])) for one in others)
        }

    def stay_healthy(self) -> None:
        """Watch two ticks, and return a second before the third."""
        period_s = self.schedule.period_s
        for _ in range(3):
            stalls, before = len(self.stalls), self.status()["tickets_ended_total"]["lease_over"]
            self.wait_for_run(self.schedule.tick_at(time.time()) + period_s)
            self.wait_until(self.schedule.tick_at(time.time() + 1) + period_s - 1)
            if self.status()["tickets_ended_total"]["lease_over"] == before:
                return
            if len(self.stalls) == stalls:
                break
        self.fail("a lease ran out while everything was healthy")

    def interrupt_server(self) -> None:
        """Keep the server down until the next tick is older than the minimum hold."""
        began = self.note("the server is killed")
        self.server.kill()
        self.wait_until(began + 1 + max(self.schedule.hold_s, SPREAD_S) + 1)
        self.server.start()
        # A ticket that survives the outage may have lost its holder.
        left_s = max((one["left_s"] for one in self.locks()), default=0)
        back = self.note("the server is back")
        self.excused.append((began - SLACK_S, back + max(RECONNECT_S, left_s + GRACE_S)))
        self.wait_for_run(back)

    def shut_down_in_a_run(self) -> None:
        holder, pid = self.catch_run()
        since = len(self.lines())
        tickets = self.tickets_of(holder)
        if not tickets and not self.queued:
            self.fail(f"{holder.name} runs the job without a ticket")
        hold_over = max(tickets.values(), default=0) + self.schedule.hold_s

        def has_ended() -> bool:
            return f"end {pid}" in self.lines()[since:]

        def is_locked() -> bool:
            locked = not tickets.keys().isdisjoint(self.tickets_of(holder))
            if tickets and not locked and not has_ended():
                self.fail(f"{holder.name} gave up its key before its job had ended")
            if tickets and not locked and time.time() < hold_over - 1:
                self.fail(f"{holder.name} gave up its key before its minimum hold was over")
            return locked

        asked = self.note(f"{holder.name} gets SIGTERM")
        holder.terminate()
        self.wait_until(asked + 1.5)
        is_locked()
        self.gate.unlink()
        self.wait_for("the job to end", lambda: holder.has_exited() or has_ended())
        if not has_ended():
            self.fail(f"{holder.name} exited in the middle of its job")
        self.wait_for(f"{holder.name} to exit", lambda: holder.has_exited() or not is_locked())
        due = max(self.note(f"{holder.name} has finished"), hold_over) + SLACK_S

        def is_free() -> bool:
            is_late = time.time() > due + sum(b - a for a, b in self.stalls if b > asked)
            if (locked := is_locked()) and is_late:
                self.fail(f"{holder.name} left its key locked beyond its minimum hold")
            return not locked

        self.wait_for("the key to be free", is_free)
        self.wait_for(f"{holder.name} to exit", holder.has_exited)

    def kill_in_a_run(self) -> int:
        """Return the first tick that ran after the dead instance's lease."""
        holder, pid = self.catch_run()
        self.killed.add(pid)
        holder.kill()
        died = self.note(f"{holder.name} is killed")
        self.gate.unlink()
        self.excused.append((died, died + self.schedule.lease_s + SLACK_S))
        return self.wait_for_run(died + self.schedule.lease_s)

    def run(self, ready: str | None) -> None:
        if not self.per_tick:
            for one in self.hosts:
                one.launch()
            self.wait_for("three instances to be ready", lambda: self.are_ready(ready))
        first = self.wait_for_run(self.note("the instances are ready") - self.schedule.period_s)
        first = max(first, int(time.time()))
        self.stay_healthy()
        self.interrupt_server()
        self.shut_down_in_a_run()
        last = self.kill_in_a_run()
        excused = [*self.excused, *((a - SLACK_S, b + SLACK_S) for a, b in self.stalls)]
        if missed := missed_ticks(self.lines(), self.schedule, (first, last), excused):
            self.fail(f"these ticks never ran: {missed}")

    def are_ready(self, ready: str | None) -> bool:
        if ready is None:
            return bool(self.status()["connections"] >= len(self.hosts))
        return all(re.search(ready, one.output()) for one in self.hosts)


def check_ticks(
    command: Sequence[str],
    folder: Path,
    schedule: Schedule,
    *,
    cwd: Path = ROOT,
    variables: Mapping[str, str] | None = None,
    per_tick: bool = False,
    queued: bool = False,
    ready: str | None = None,
) -> list[str]:
    """Assert that the job runs once per tick, and return the output of each instance.

    `folder` is an empty folder. An instance is ready when its output matches the regular expression
    `ready`, or by default when the server has three connections. Pass `queued=True` if a broker
    hands the job to any instance's worker: TIME must then come from the scheduler, and the tick of
    a killed run may be delivered again.
    """
    if schedule.hold_s and not SPREAD_S < schedule.hold_s < schedule.period_s:
        raise ValueError(f"the hold must be between {SPREAD_S} s and the period (got {schedule})")
    clock = _build_clock(folder)
    (port,) = free_ports(1)
    server = ServerProcess(
        listen=f"127.0.0.1:{port}", data_dir=str(folder / "data"), failover_grace=f"{GRACE_S}s"
    )
    with server, ExitStack() as stack:
        trial = _Trial(server, folder, schedule, per_tick, queued)
        files = {"JOB_LOG": str(trial.log), "JOB_GATE": str(trial.gate)}
        shared = {**(variables or {}), **files, **clock, "TICKETING_URL": server.url}

        def start(number: int, output: str) -> Instance:
            own = {"INSTANCE": str(number), "CLOCK_OFFSET_MS": str(OFFSETS_S[number] * 1000)}
            return Instance(command, cwd, {**shared, **own}, folder / output)

        trial.hosts = [_Host(number, start) for number in range(len(OFFSETS_S))]
        for one in trial.hosts:
            stack.callback(one.kill)
        timekeeper = threading.Thread(target=trial.keep_time)
        timekeeper.start()
        stack.callback(timekeeper.join)
        stack.callback(trial.is_over.set)
        trial.run(ready)
        return [one.output() for one in trial.hosts]
