"""Runs an adapter process, sends it commands and reads its responses (see ADAPTER.md)."""

import queue
import subprocess
import threading
from collections import deque
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path

from ticketing_server.driver.environment import clean_environment

from ticketing_conformance.adapters.values import (
    LINE_BYTES_MAX,
    BadLine,
    Value,
    as_list,
    format_line,
    parse_line,
)
from ticketing_conformance.time_scale import TIME_SCALE

STATUSES = ("ok", "err", "unsupported", "fail")
ANSWER_SECONDS = 60.0 * TIME_SCALE
EXIT_SECONDS = 10.0 * TIME_SCALE
LOG_LINES_MAX = 400
# A deliberately invalid command, which adapters must reject. If an adapter accepted unknown
# commands, typos in test cases would go unnoticed.
PROBE_VERB = "florble"


class AdapterBroken(Exception):
    """The adapter violated the protocol, hung or crashed, and can no longer be used."""


@dataclass(frozen=True)
class Answer:
    """An adapter's response to a command, consisting of a status and named fields."""

    status: str
    fields: dict[str, Value]

    def text(self) -> str:
        """Format the response for reports and error messages."""
        parts = [self.status]
        for name, value in self.fields.items():
            if name == "text" and isinstance(value, bytes):
                parts.append(f"text={value.decode('utf-8', 'replace')!r}")
            else:
                parts.append(f"{name}={value!r}")
        return " ".join(parts)


@dataclass(frozen=True)
class Hello:
    """An adapter's `hello` response, describing the client, its runtime and its features."""

    language: str
    client: str
    runtime: str
    features: frozenset[str]
    digest: str


class Adapter:
    """A running adapter process. Not thread-safe."""

    def __init__(
        self, command: Sequence[str], directory: Path, environment: Mapping[str, str] | None = None
    ) -> None:
        self.command = list(command)
        self._next_number = 1
        self._lines: queue.SimpleQueue[bytes] = queue.SimpleQueue()
        self.log: deque[str] = deque(maxlen=LOG_LINES_MAX)
        self._process = subprocess.Popen(
            self.command,
            cwd=directory,
            env={**clean_environment(), **(environment or {})},
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
        )
        self._readers = [
            threading.Thread(target=self._read_answers, daemon=True),
            threading.Thread(target=self._read_log, daemon=True),
        ]
        for reader in self._readers:
            reader.start()

    def _read_answers(self) -> None:
        assert self._process.stdout is not None
        while line := self._process.stdout.readline(LINE_BYTES_MAX + 1):
            self._lines.put(line)
        self._lines.put(b"")

    def _read_log(self) -> None:
        assert self._process.stderr is not None
        for line in self._process.stderr:
            self.log.append(line.decode("utf-8", "replace").rstrip("\n"))

    def ask(
        self, verb: str, fields: Mapping[str, Value] | None = None, seconds: float = ANSWER_SECONDS
    ) -> Answer:
        """Send a command and return the response.

        If the adapter exits, sends an invalid response or takes longer than `seconds`, kill the
        process and raise AdapterBroken.
        """
        number = self._next_number
        self._next_number += 1
        request = format_line(number, verb, fields or {})
        assert self._process.stdin is not None
        try:
            self._process.stdin.write(request)
            self._process.stdin.flush()
            line = self._lines.get(timeout=seconds)
        except queue.Empty:
            self.kill()
            raise AdapterBroken(f"no answer to {verb} within {seconds:g} s") from None
        except OSError as error:
            self.kill()
            raise AdapterBroken(f"the adapter is gone: {error}{self._last_words()}") from None
        if not line:
            self.kill()
            raise AdapterBroken(f"the adapter ended during {verb}{self._last_words()}")
        try:
            answered, status, values = parse_line(line)
        except BadLine as error:
            self.kill()
            raise AdapterBroken(f"bad answer to {verb}: {error}") from None
        if answered != number or status not in STATUSES:
            self.kill()
            raise AdapterBroken(f"bad answer to request {number} {verb}: {line!r}")
        return Answer(status, values)

    def _last_words(self) -> str:
        for reader in self._readers:
            reader.join(EXIT_SECONDS)
        return "; its log ends: " + " | ".join(list(self.log)[-5:]) if self.log else ""

    def hello(self) -> Hello:
        """Ask the adapter to describe its client, runtime and features.

        Raise AdapterBroken unless it answers a deliberately invalid command with `unsupported`.
        """
        probe = self.ask(PROBE_VERB)
        if probe.status != "unsupported":
            self.kill()
            raise AdapterBroken(f"an unknown verb must be unsupported, got: {probe.text()}")
        answer = self.ask("hello")
        values = answer.fields
        try:
            if answer.status != "ok" or values["protocol"] != 1:
                raise KeyError("protocol")
            return Hello(
                language=str(values["language"]),
                client=str(values["client"]),
                runtime=str(values["runtime"]),
                features=frozenset(str(word) for word in as_list(values["features"])),
                digest=str(values.get("digest", "")),
            )
        except KeyError as error:
            self.kill()
            raise AdapterBroken(f"hello lacks {error.args[0]}: {answer.text()}") from None

    @property
    def alive(self) -> bool:
        """Whether the process is still running."""
        return self._process.poll() is None

    @property
    def pid(self) -> int:
        """The id of the process."""
        return self._process.pid

    def send_signal(self, number: int) -> None:
        """Send the process a signal."""
        self._process.send_signal(number)

    def kill(self) -> None:
        """Kill the process."""
        if self.alive:
            self._process.kill()
        self._process.wait(EXIT_SECONDS)

    def stop(self) -> int:
        """Close the adapter's stdin, wait for the process to exit, and return its exit code.

        The exit code should be 0. Raise AdapterBroken if the process doesn't exit in time.
        """
        assert self._process.stdin is not None
        try:
            self._process.stdin.close()
        except OSError:
            pass  # the pipe is broken; the exit code explains why
        try:
            code = self._process.wait(EXIT_SECONDS)
        except subprocess.TimeoutExpired:
            self.kill()
            raise AdapterBroken(
                f"the adapter did not end within {EXIT_SECONDS:g} s of EOF"
            ) from None
        for reader in self._readers:
            reader.join(EXIT_SECONDS)
        for pipe in (self._process.stdout, self._process.stderr):
            if pipe is not None:
                pipe.close()
        return code
