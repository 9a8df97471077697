"""Notices that a part hangs, and ends all the processes that it started."""

import shlex
import threading
import time
import uuid
from contextlib import suppress

import psutil

_POLL_S = 5.0
_CLEAN_UP_S = 10.0
_COMPILERS = {
    "rustc",
    "clippy-driver",
    "cc1",
    "cc1plus",
    "clang",
    "clang-22",
    "clang++-22",
    "clang++",
    "compile",
}


class Processes:
    """The processes of one part."""

    def __init__(self) -> None:
        self.marker = f"TEST_PART_{uuid.uuid4().hex}"
        """A variable that they inherit. It identifies a daemon whose parent has gone."""

    def find(self) -> list[psutil.Process]:
        """Return those that still run, oldest first."""
        found: set[psutil.Process] = set()
        for pid in psutil.pids():
            with suppress(psutil.Error):
                process = psutil.Process(pid)
                if process not in found and self.marker in process.environ():
                    found.update([process, *process.children(recursive=True)])
        return sorted(found, key=psutil.Process.create_time)

    def commands(self) -> list[list[str]]:
        """Return the command line of each."""
        commands = []
        for process in self.find():
            with suppress(psutil.Error):
                commands.append(process.cmdline())
        return [command for command in commands if command]

    def is_compiling(self) -> bool:
        """Return whether one of them is a compiler."""
        return any(command[0].rpartition("/")[2] in _COMPILERS for command in self.commands())

    def end(self) -> None:
        """Ask them to end, and kill those that don't."""
        asked = self.find()
        for process in asked:
            with suppress(psutil.Error):
                process.terminate()
        # psutil's own wait would take the exit status that the runner is waiting for.
        give_up_s = time.monotonic() + _CLEAN_UP_S
        while self.commands() and time.monotonic() < give_up_s:
            time.sleep(0.1)
        for process in {*asked, *self.find()}:
            with suppress(psutil.Error):
                process.kill()


class Watchdog:
    """Ends a part's processes at its time limit. The clock stops while a compiler runs."""

    def __init__(self, processes: Processes, limit_s: float) -> None:
        self.failure = ""
        """What hung, once the limit has passed."""
        self._processes = processes
        self._limit_s = limit_s
        self._is_over = threading.Event()
        self._thread = threading.Thread(target=self._watch)

    def __enter__(self) -> Watchdog:
        self._thread.start()
        return self

    def __exit__(self, *exception: object) -> None:
        self._is_over.set()
        self._thread.join()

    def _watch(self) -> None:
        step_s = min(_POLL_S, self._limit_s)
        left_s = self._limit_s
        while left_s > 0:
            if self._is_over.wait(step_s):
                return
            if not self._processes.is_compiling():
                left_s -= step_s
        running = "".join(f"\n    {shlex.join(words):.200}" for words in self._processes.commands())
        self.failure = (
            f"it did not finish within {self._limit_s:g} s (on a slow machine, raise"
            f" TEST_TIME_SCALE). These processes were still running:{running}"
        )
        while not self._is_over.is_set():
            self._processes.end()
            self._is_over.wait(step_s)
