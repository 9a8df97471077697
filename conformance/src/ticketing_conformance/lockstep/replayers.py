"""Builds and runs the replayers, the test programs that pass lines to the clients' cores."""

import runpy
import socket
import subprocess
import tempfile
import tomllib
import traceback
from contextlib import ExitStack
from dataclasses import replace
from pathlib import Path
from typing import Protocol

from ticketing_server.driver.environment import clean_environment

from ticketing_conformance.adapters.languages import HARNESS_DIR, ROOT_DIR, Language, expand
from ticketing_conformance.adapters.process import ANSWER_SECONDS

REFERENCE = "python"
_LOG_BYTES_MAX = 3000


class Crashed(Exception):
    """A replayer has ended, or its core has raised an unexpected exception."""


class Core(Protocol):
    """A client's core behind its replayer."""

    def ask(self, lines: str) -> str:
        """Return the answers to one or more lines. Both are joined by `|`."""


def entry_of(language: Language) -> Path:
    """Return the file with the commands of a client's replayer, and its planted bugs."""
    return HARNESS_DIR / "replayers" / f"{language.name}.toml"


def has_replayer(language: Language) -> bool:
    """Return whether a client takes part in lockstep, as the official ones do."""
    return language.own_folder is None and entry_of(language).exists()


def replayer_of(language: Language) -> Language:
    """Return a client's entry, with the commands of its replayer instead of its adapter's."""
    entry = tomllib.loads(entry_of(language).read_text(encoding="utf-8"))
    build = tuple(tuple(command) for command in entry.get("build", ()))
    return replace(language, build=build, command=tuple(entry["command"]))


class Reference:
    """The Python core. It runs in this process, because it gets every line separately."""

    def __init__(self) -> None:
        module = runpy.run_path(str(ROOT_DIR / "clients/python/tests/replayer.py"))
        self._replayer: Core = module["Replayer"]()

    def ask(self, lines: str) -> str:
        """Return the answers. Raise Crashed after an unexpected exception."""
        try:
            return self._replayer.ask(lines)
        except Exception as error:
            raise Crashed(traceback.format_exc()) from error


class Process:
    """A replayer's process, which starts on first use and after a crash."""

    def __init__(self, replayer: Language) -> None:
        self._replayer = replayer
        self._running: ExitStack | None = None

    def _start(self) -> None:
        replayer = self._replayer
        ours, theirs = socket.socketpair()  # Unlike a pipe, it can time out.
        with theirs, ExitStack() as stack:
            self._socket = stack.enter_context(ours)
            self._socket.settimeout(ANSWER_SECONDS)
            self._answers = stack.enter_context(ours.makefile("rb"))
            self._log = stack.enter_context(tempfile.TemporaryFile())
            process = subprocess.Popen(
                expand(replayer.command, replayer.directory),
                cwd=replayer.directory,
                env={**clean_environment(), **replayer.environment},
                stdin=theirs.fileno(),
                stdout=theirs.fileno(),
                stderr=self._log,
            )
            stack.enter_context(process)
            stack.callback(process.kill)
            self._running = stack.pop_all()

    def ask(self, lines: str) -> str:
        """Return the answers. Raise Crashed if the process ends, and TimeoutError if it hangs."""
        if self._running is None:
            self._start()
        try:
            self._socket.sendall(f"{lines}\n".encode())
            answer = self._answers.readline()
        except ConnectionError:
            answer = b""
        except TimeoutError:
            self.close()
            name = self._replayer.name
            raise TimeoutError(f"{name} gave no answer within {ANSWER_SECONDS:g} s") from None
        if not answer.endswith(b"\n"):
            self._log.seek(0)
            log = self._log.read(_LOG_BYTES_MAX).decode("utf-8", "replace")
            self.close()
            raise Crashed(log)
        return answer.decode().rstrip()

    def close(self) -> None:
        """End the process."""
        if self._running is not None:
            self._running.close()
            self._running = None


class ReplayerPool:
    """The replayers of one test process. Not thread-safe."""

    def __init__(self) -> None:
        self._reference: Reference | None = None
        self._processes: dict[str, Process] = {}

    def reference(self) -> Core:
        """Return the core with which the others are compared."""
        self._reference = self._reference or Reference()
        return self._reference

    def get(self, language: Language) -> Core:
        """Return a client's core."""
        if language.name == REFERENCE:
            return self.reference()
        if language.name not in self._processes:
            self._processes[language.name] = Process(replayer_of(language))
        return self._processes[language.name]

    def close(self) -> None:
        """End all processes."""
        for process in self._processes.values():
            process.close()
