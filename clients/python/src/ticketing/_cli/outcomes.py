"""User-facing messages and exit codes for the `ticketing` command."""

import enum
import re
import sys
from collections.abc import Iterable
from contextlib import suppress

from ticketing._core.keys import Key
from ticketing.errors import (
    AuthError,
    ConnectionFailedError,
    InvalidArgumentError,
    LostError,
    NotHeldError,
    OverloadedError,
    TicketingError,
    WaitTimeoutError,
)

CONNECT_FOR_S = 3.0
"""How many seconds to keep trying to connect, unless `--wait` is longer. This is long enough for a
cluster to elect a new leader."""
PREFIX_VARIABLE = "TICKETING_KEY_PREFIX"
"""The command has its own warning about this variable, because the client's warning names an option
that the command lacks."""


class Exit(enum.IntEnum):
    """Exit codes produced by `ticketing` itself.

    If the wrapped command exits normally, `ticketing run` passes its exit code through.
    """

    OK = 0
    USAGE = 64
    NO_SERVER = 69
    BUG = 70
    NOT_OBTAINED = 75
    LOST = 76
    AUTH = 77
    OVERDUE = 124
    CANNOT_START = 126
    NOT_FOUND = 127


_BY_ERROR: tuple[tuple[type[TicketingError], Exit], ...] = (
    (InvalidArgumentError, Exit.USAGE),
    (WaitTimeoutError, Exit.NOT_OBTAINED),
    (AuthError, Exit.AUTH),
    (LostError, Exit.LOST),
    (NotHeldError, Exit.LOST),
    (ConnectionFailedError, Exit.NO_SERVER),
    (OverloadedError, Exit.NO_SERVER),
)


def exit_for(error: TicketingError) -> Exit:
    """Return the exit code for a client error."""
    return next((code for kind, code in _BY_ERROR if isinstance(error, kind)), Exit.BUG)


def report(error: TicketingError) -> Exit:
    """Print a client error, and return its exit code."""
    say(error)
    return exit_for(error)


def shown(keys: Iterable[Key]) -> str:
    """Quote keys or names for a message."""
    return ", ".join(f"'{escaped(key)}'" for key in keys)


def escaped(text: str | bytes) -> str:
    """Escape control characters, direction marks and invalid bytes."""
    unsafe = r"[\x00-\x1f\x7f-\x9f\\\u061c\u200e\u200f\u2028-\u202e\u2066-\u2069\udc80-\udcff]"

    def escape(found: re.Match[str]) -> str:
        return repr(found[0].encode(errors="surrogateescape"))[2:-1]

    if isinstance(text, bytes):
        text = text.decode(errors="surrogateescape")
    return re.sub(unsafe, escape, text)


def say_warning(level: str, text: str) -> None:
    """Print a line of the client's log, if it is a warning or an error."""
    if level in ("warning", "error"):
        say(text)


def say_error(level: str, text: str) -> None:
    """Print a line of the client's log, if it is an error."""
    if level == "error":
        say(text)


def say(text: object) -> None:
    """Print a message to stderr. Errors such as a closed pipe are ignored."""
    if sys.stderr is None:  # The caller has closed it, and `print` would use stdout instead.
        return
    with suppress(OSError):
        print(f"ticketing: {text}\n", end="", file=sys.stderr, flush=True)
