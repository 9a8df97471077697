"""Test results, as sent from the workers to the main process."""

import json
from dataclasses import asdict, dataclass, field
from typing import Any

from ticketing_conformance import mixed
from ticketing_conformance.adapters.languages import APIS
from ticketing_conformance.script.context import Capture

SERVER_SUITE = "server"
NO_VERDICT = "no verdict"
"""The message prefix for test failures that aren't necessarily the server's fault."""
HARNESS_COMMAND = "python -m ticketing_conformance"

# Streams longer than this are truncated to keep the report small.
CAPTURE_BYTES_MAX = 20_000


@dataclass
class StreamText:
    """A recorded stream in hexadecimal."""

    name: str
    connection: int
    direction: str
    hex: str
    expected_hex: str | None = None


@dataclass
class Result:
    """The result of running one test against one client."""

    id: str
    suite: str
    column: str
    outcome: str
    about: str = ""
    reason: str = ""
    requirements: list[str] = field(default_factory=list)
    seconds: float = 0.0
    transcript: list[str] = field(default_factory=list)
    streams: list[StreamText] = field(default_factory=list)
    log: list[str] = field(default_factory=list)
    notes: list[str] = field(default_factory=list)
    """The text recorded by the test case's `note` steps. Most notes are measurements."""
    digest: str = ""
    """The SHA-256 hash of the bytes that the client sent. Set only in the identity suite."""
    kaitai_streams: int = 0
    """The number of recorded streams that were checked with the Kaitai parser."""
    captured: list[StreamText] = field(default_factory=list)
    """The streams recorded by the identity suite.

    They are checked with Wireshark, but left out of the report.
    """
    server_options: str = ""
    """The harness's options that chose the servers, quoted for a shell."""
    harness: str = HARNESS_COMMAND
    """The command that starts the harness for this client, quoted for a shell."""
    machine_lacks: bool = False
    """Whether the test was skipped because this machine lacks a tool or a privilege."""

    @property
    def again(self) -> str:
        """The command that reruns this test."""
        harness = f"{self.harness} {self.server_options}".rstrip()
        if self.suite == SERVER_SUITE:
            test = self.id.rpartition(".")[2]
            return f"{harness} --suite server -k {test}"
        is_together = self.suite in mixed.SUITES or self.column == mixed.COLUMN
        only = "" if is_together else f" --only {client_of(self.column)}"
        return f'{harness}{only} --case "{self.id}"'

    def to_json(self) -> str:
        """Convert the result to JSON, so that a worker can send it to the main process."""
        return json.dumps(asdict(self))

    @classmethod
    def from_json(cls, text: str) -> Result:
        """Create a result from the output of `to_json`."""
        values: dict[str, Any] = json.loads(text)
        for name in ("streams", "captured"):
            values[name] = [StreamText(**stream) for stream in values[name]]
        return cls(**values)


def client_of(column: str) -> str:
    """Return the client name for a report column by removing the API suffix."""
    name, _, api = column.rpartition("-")
    return name if name and api in APIS else column


def stream_texts(captures: list[Capture]) -> list[StreamText]:
    """Return the recorded streams in hexadecimal. Long streams are truncated."""
    texts = []
    for capture in captures:
        for direction in ("up", "down"):
            data = capture.connection.stream(direction).whole()[:CAPTURE_BYTES_MAX]
            texts.append(StreamText(capture.name, capture.connection.number, direction, data.hex()))
    return texts
