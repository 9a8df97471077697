"""State shared between a test case's steps, and helpers for reading step arguments."""

import time
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from ticketing_conformance.streams import Connection, Fields
from ticketing_conformance.time_scale import TIME_SCALE

# All test cases use this secret, except those that test how secrets are handled.
SECRET = b"conformance-secret"
WAIT_SECONDS = 20.0


class StepFailed(Exception):
    """A step didn't have the expected result. The message appears in the report."""


class RunBroken(StepFailed):
    """Raised if the harness, a client or a server crashes or hangs during a test.

    The test result is then inconclusive.
    """


class Unsupported(Exception):
    """Raised with `--core` if the adapter answers `unsupported`, which skips the case."""


@dataclass
class Capture:
    """The traffic recorded on one connection.

    It is shown in the report and cross-checked with independent decoders.
    """

    name: str
    connection: Connection
    framed: bool = True


@dataclass
class Context:
    """The state of a running test case. Only the runner's thread uses it."""

    directory: Path
    deadline: float
    variables: dict[str, Any] = field(default_factory=dict)
    closers: list[Callable[[], None]] = field(default_factory=list)
    sources: list[Callable[[], list[Capture]]] = field(default_factory=list)
    running_loads: set[str] = field(default_factory=set)

    def seconds_left(self, at_most: float = WAIT_SECONDS) -> float:
        """Return how many more seconds a step may wait, capped at `at_most`."""
        return max(0.1, min(at_most * TIME_SCALE, self.deadline - time.monotonic()))

    def captures(self) -> list[Capture]:
        """Return the traffic recorded so far on each connection."""
        return [capture for source in self.sources for capture in source()]

    def close(self) -> None:
        """Run all clean-up callbacks in reverse order.

        If any of them fail, the rest still run, and the first error is raised afterwards.
        """
        first: Exception | None = None
        while self.closers:
            try:
                self.closers.pop()()
            except Exception as error:  # the remaining closers must still be called
                first = first or error
        if first is not None:
            raise first


class Arguments:
    """The positional arguments (words) and named arguments (fields) of a script step.

    Fields are removed as they are read. `finish` reports any that remain as unrecognised.
    """

    def __init__(self, verb: str, words: list[str], values: Mapping[str, Any]) -> None:
        self.verb = verb
        self.words = words
        self._values = dict(values)

    def word(self, number: int, what: str) -> str:
        """Return the positional argument at index `number`.

        Raises StepFailed if the argument is missing. `what` describes it in the error message.
        """
        if number >= len(self.words):
            raise StepFailed(f"{self.verb} needs {what}")
        return self.words[number]

    def integer(self, name: str, default: int) -> int:
        """Return an integer field, or `default` if the field is missing."""
        value = self._values.pop(name, default)
        if not isinstance(value, int):
            raise StepFailed(f"{self.verb}: {name} must be an integer (got {value!r})")
        return value

    def optional_integer(self, name: str) -> int | None:
        """Return an integer field, or None if the field is missing."""
        return self.integer(name, 0) if name in self._values else None

    def data(self, name: str, default: bytes) -> bytes:
        """Return a field as bytes, or `default` if it is missing. Strings are encoded as UTF-8."""
        value = self._values.pop(name, default)
        if isinstance(value, str):
            return value.encode("utf-8")
        if not isinstance(value, bytes):
            raise StepFailed(f"{self.verb}: {name} must be bytes (got {value!r})")
        return value

    def text(self, name: str, default: str | None = None) -> str:
        """Return a field as a string.

        Raises StepFailed if the field is missing and there is no default.
        """
        if name not in self._values and default is None:
            raise StepFailed(f"{self.verb} needs {name}=")
        value = self._values.pop(name, default)
        return value.decode("utf-8") if isinstance(value, bytes) else str(value)

    def integers(self, name: str) -> list[int]:
        """Return a field as a list of integers. The list is empty if the field is missing."""
        value = self._values.pop(name, [])
        items = value if isinstance(value, list) else [value]
        if not all(isinstance(item, int) for item in items):
            raise StepFailed(f"{self.verb}: {name} must be integers (got {value!r})")
        return items

    def has(self, name: str) -> bool:
        """Return whether a field exists and hasn't been read yet."""
        return name in self._values

    def take(self, name: str) -> Any:
        """Return a field's value without checking its type. The field must exist."""
        return self._values.pop(name)

    def rest(self) -> dict[str, Any]:
        """Return all fields that haven't been read yet."""
        values, self._values = self._values, {}
        return values

    def finish(self) -> None:
        """Raise StepFailed if any of the step's fields were not used."""
        if self._values:
            raise StepFailed(f"{self.verb} does not take {', '.join(sorted(self._values))}")


def frame_fields(values: Mapping[str, Any]) -> Fields:
    """Convert a step's fields to the format expected by the spec's codec.

    Strings become bytes, and a single value for `keys` becomes a list.
    """
    fields: Fields = {}
    for name, value in values.items():
        if name == "keys" and not isinstance(value, list):
            value = [value]
        fields[name] = value.encode("ascii") if isinstance(value, str) else value
    return fields
