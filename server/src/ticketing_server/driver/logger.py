"""Rate-limited logging, with one line of text or JSON per event.

A separate thread writes the lines, so a slow terminal or log collector never delays the event loop.
If the thread's queue is full, new lines are dropped and counted.
"""

import json
import os
import queue
import re
import sys
import threading
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from datetime import UTC, datetime
from typing import TextIO

LEVELS = {"debug": 10, "info": 20, "warning": 30, "error": 40}
_PRIORITIES = {"debug": "<7>", "info": "<6>", "warning": "<4>", "error": "<3>"}
BURST_LINES = 20
LINES_PER_S = 2.0
_HIGHER_RATES = {"holder_disconnected": 20.0}
"""Each `ticketing acquire` ends like a crashed holder, and must not crowd out the real ones."""
_QUEUE_LINES_MAX = 10_000
_VALUE_CHARS_MAX = 1_024
_WIDE_FIELDS = ("token", "client_id")
"""These numbers have 64 bits. JSON gets them as strings, because many readers would round them."""
_ESCAPED = re.compile(rb"\\x([0-9a-fA-F]{2})")
_HIDDEN = re.compile(
    r"[\x00-\x1f\x7f-\x9f\u061c\u200b\u200e\u200f\u2028-\u202e\u2060-\u206f\ufeff\udc80-\udcff]"
)
"""Control characters, direction marks, and the surrogates that stand for invalid bytes.

`readable` in the console's `format.js` escapes the same characters.
"""
_AMBIGUOUS = re.compile(r"\A | \Z|\\(?=x[0-9a-fA-F]{2})")
_ENDS_A_FIELD = re.compile(r'"|\\(?!x[0-9a-f]{2})')

type Item = str | bytes | int
type Value = Item | float | bool | tuple[Item, ...] | None


def escape(value: bytes | str) -> str:
    r"""Escape bytes or text as printable ASCII without spaces, quotes or backslashes.

    Text is encoded as UTF-8. All bytes that aren't allowed become `\xNN`, so different keys always
    look different.
    """
    data = value.encode("utf-8", "surrogateescape") if isinstance(value, str) else value
    return "".join(
        chr(byte) if 0x21 <= byte <= 0x7E and byte not in b'\\"' else f"\\x{byte:02x}"
        for byte in data
    )


def readable(value: bytes | str) -> str:
    r"""Return a key or name as text for people, which `unescape` turns back into the same bytes.

    Besides what `defused` escapes, a space at either end and a backslash that would be taken for
    an escape become `\xNN`.
    """
    text = value if isinstance(value, str) else value.decode("utf-8", "surrogateescape")
    return defused(_AMBIGUOUS.sub(_escape_match, text))


def defused(text: str) -> str:
    r"""Replace control characters, direction marks and invalid bytes with `\xNN`."""
    return _HIDDEN.sub(_escape_match, text)


def _escape_match(match: re.Match[str]) -> str:
    return escape(match[0])


def unescape(text: str) -> bytes:
    r"""Convert a key to bytes. `\xNN` stands for one byte, and everything else for itself."""
    data = text.encode("utf-8", "surrogateescape")
    return _ESCAPED.sub(lambda match: bytes.fromhex(match[1].decode()), data)


@dataclass(slots=True)
class _Allowance:
    """A token bucket that limits how often events with the same name are logged."""

    lines: float
    refilled_s: float
    suppressed: int = 0


class Logger:
    """Formats and rate-limits log lines. Thread-safe."""

    def __init__(
        self,
        write: Callable[[str], None],
        *,
        style: str = "text",
        level: str = "info",
        wall_clock: Callable[[], datetime] = lambda: datetime.now(UTC),
        is_journal: bool = False,
    ) -> None:
        """`write` is called with each line, including its line ending. `style` is `text` or
        `json`."""
        self._write = write
        self._is_journal = is_journal
        self._json = style == "json"
        self._level = LEVELS[level]
        self._wall_clock = wall_clock
        self._allowances: dict[str, _Allowance] = {}
        self._lock = threading.Lock()

    def writes(self, level: str) -> bool:
        """Return whether logging is enabled for this level."""
        return LEVELS[level] >= self._level

    def event(
        self, now_s: float, level: str, event: str, fields: Mapping[str, Value], *, text: str = ""
    ) -> None:
        """Log an event, subject to rate limiting.

        `now_s` is the monotonic time in seconds. Events over the limit are counted but not written.
        The next line logged for the same event name reports how many were suppressed.
        """
        if self.writes(level) and (added := self.admit(now_s, event)) is not None:
            self.always(level, event, {**fields, **added}, text=text)

    def admit(self, now_s: float, event: str) -> dict[str, Value] | None:
        """Count an event against the rate limit.

        Return the fields to add to its log line, or None if the event must be suppressed.
        """
        with self._lock:
            allowance = self._allowances.get(event)
            if allowance is None:
                allowance = self._allowances[event] = _Allowance(BURST_LINES, now_s)
            passed_s = max(0.0, now_s - allowance.refilled_s)
            lines_per_s = _HIGHER_RATES.get(event, LINES_PER_S)
            allowance.lines = min(BURST_LINES, allowance.lines + passed_s * lines_per_s)
            allowance.refilled_s = now_s
            if allowance.lines < 1:
                allowance.suppressed += 1
                return None
            allowance.lines -= 1
            suppressed, allowance.suppressed = allowance.suppressed, 0
        return {"suppressed": suppressed} if suppressed else {}

    def always(
        self, level: str, event: str, fields: Mapping[str, Value] | None = None, *, text: str = ""
    ) -> None:
        """Log an event without a rate limit. Use this for rare events, such as startup or a
        reload."""
        if LEVELS[level] < self._level:
            return
        when = self._wall_clock().isoformat(timespec="milliseconds").replace("+00:00", "Z")
        fields = fields or {}
        show = escape if self._json else defused
        text = " ".join(_cut(show(word)) for word in text.split())
        if self._json:
            record: dict[str, object] = {"time": when, "level": level, "event": event}
            for name, value in fields.items():
                record[name] = str(value) if name in _WIDE_FIELDS else _json_value(value)
            if text:
                record["text"] = text
            line = json.dumps(record) + "\n"
        else:
            pairs = (f" {name}={_quoted(_text_value(value))}" for name, value in fields.items())
            line = f"{when} {level} {event}{''.join(pairs)}{': ' + text if text else ''}\n"
        self._write(_PRIORITIES[level] + line if self._is_journal else line)

    def raw(self, text: str) -> None:
        """Write text verbatim, for example the startup banner."""
        self._write(text)


def logs_to_journal() -> bool:
    """Return whether standard error is systemd's journal.

    The variable alone may be inherited by a process whose output is redirected.
    """
    try:
        own = os.fstat(2)
    except OSError:
        return False
    return os.environ.get("JOURNAL_STREAM") == f"{own.st_dev}:{own.st_ino}"


def with_priority(level: str, text: str) -> str:
    """Return text for standard error. The journal reads each line's priority, and removes it."""
    return re.sub(r"(?m)^(?!\Z)", _PRIORITIES[level], text) if logs_to_journal() else text


def _cut(shown: str) -> str:
    return shown if len(shown) <= _VALUE_CHARS_MAX else shown[:_VALUE_CHARS_MAX] + "..."


def _json_value(value: Value) -> object:
    if isinstance(value, tuple):
        return [_json_value(item) for item in value]
    return _cut(escape(value)) if isinstance(value, (str, bytes)) else value


def _quoted(text: str) -> str:
    return f'"{text}"' if any(map(str.isspace, text)) else text


def _text_value(value: Value) -> str:
    if isinstance(value, tuple):
        # Escape commas, so that a key with a comma doesn't look like two keys.
        return ",".join(_text_value(item).replace(",", "\\x2c") for item in value) or "-"
    if isinstance(value, (str, bytes)):
        return _cut(_ENDS_A_FIELD.sub(_escape_match, readable(value))) or "-"
    if isinstance(value, float):
        return f"{value:.3f}"
    return "-" if value is None else str(value)


class LineWriter:
    """A thread that writes lines to a stream. `write` never blocks."""

    def __init__(self, stream: TextIO | None = None) -> None:
        """Start the thread. The default stream is standard error."""
        self._stream = stream if stream is not None else sys.stderr
        self._lines: queue.Queue[str | None] = queue.Queue(_QUEUE_LINES_MAX)
        self.dropped = 0
        self._thread = threading.Thread(target=self._run, name="ticketing-log", daemon=True)
        self._thread.start()

    def write(self, line: str) -> None:
        """Add a line to the queue. If the queue is full, the line is dropped and counted."""
        try:
            self._lines.put_nowait(line)
        except queue.Full:
            self.dropped += 1

    def close(self, timeout_s: float = 2.0) -> bool:
        """Flush the remaining lines and stop the thread. Return False after `timeout_s`."""
        try:
            self._lines.put(None, timeout=timeout_s)
        except queue.Full:
            return False
        self._thread.join(timeout_s)
        return not self._thread.is_alive()

    def _run(self) -> None:
        reported = 0
        while (line := self._lines.get()) is not None:
            if self.dropped != reported:
                line += with_priority("warning", f"log lines dropped so far: {self.dropped}\n")
                reported = self.dropped
            try:
                self._stream.write(line)
                self._stream.flush()
            except OSError, ValueError:
                self.dropped += 1
