"""Parses command-line argument values. Error messages describe the accepted values."""

from argparse import ArgumentTypeError
from collections.abc import Callable
from pathlib import Path

from ticketing_server.admin.cli.errors import USAGE, AdminError
from ticketing_server.admin.cli.token_lead import TOKENS_ABOVE_MAX
from ticketing_server.driver.logger import unescape
from ticketing_server.protocol.constants_gen import KEY_BYTES_MAX
from ticketing_server.settings.as_written import repaired, stray_directory, trimmed, unexpanded
from ticketing_server.settings.values import count, parse_duration_ms, parse_path


def value[T](takes: str, parse: Callable[[str], T], *, trims: bool = True) -> Callable[[str], T]:
    """Return a parser to pass as the `type` argument of `add_argument`.

    `takes` describes the allowed values in error messages.
    """

    def read(text: str) -> T:
        try:
            return parse(trimmed(text) if trims else text)
        except ValueError as error:
            reason = f": {error}" if error.args else ""
            meant = repaired(trimmed(text), parse, "") if trims else None
            hint = "" if meant is None else f"; did you mean {meant}?"
            raise ArgumentTypeError(f"must be {takes} (got {text!a}{reason}){hint}") from None

    return read


def _key(text: str) -> bytes:
    key = unescape(text)
    if not 1 <= len(key) <= KEY_BYTES_MAX:
        raise ValueError(f"{len(key)} bytes")
    return key


def _timeout_ms(text: str) -> int:
    if not (milliseconds := parse_duration_ms(text)):
        raise ValueError
    return milliseconds


def _path(text: str) -> Path:
    path = parse_path(text)
    if problem := unexpanded(text):
        raise ArgumentTypeError(problem)
    return path


def data_dir(text: str) -> Path:
    """Parse the path of a data directory, which must not exist under an untrimmed name."""
    path = PATH(text)
    if problem := stray_directory(text):
        raise AdminError(f"--data-dir: {problem}", USAGE)
    return path


def path_or_stream(text: str) -> Path | None:
    """Parse the path of a backup. Return None for `-`, which means standard input or output."""
    return None if trimmed(text) == "-" else PATH(text)


def _slots(text: str) -> int:
    if text not in ("1", "3", "5"):
        raise ValueError
    return int(text)


KEY = value(
    rf"a key of 1 to {KEY_BYTES_MAX} bytes, escaped with \xNN as in tables", _key, trims=False
)
PREFIX = value(
    rf"the first 1 to {KEY_BYTES_MAX} bytes of a key, escaped with \xNN as in tables",
    _key,
    trims=False,
)
TOKEN = value("a whole number from 0 to 2^64 - 1", count(0, (1 << 64) - 1))
TOKENS_ABOVE = value("a token from 0 to 9,000,000,000,000,000,000", count(0, TOKENS_ABOVE_MAX))
LIMIT = value("a whole number from 1 to 1,000,000", count(1, 1_000_000))
SLOT = value("a slot from 0 to 4", count(0, 4))
SLOTS = value("1, 3 or 5", _slots)
TEXT = value("valid UTF-8", lambda text: text.encode().decode())
PATH = value("a path", _path)
DURATION = value("a duration with its unit (ms, s, m, h, d), or 0", parse_duration_ms)
TIMEOUT = value("a duration with its unit (ms, s, m, h, d)", _timeout_ms)
