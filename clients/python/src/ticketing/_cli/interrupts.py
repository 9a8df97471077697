"""Decides whether Ctrl-C has ended a command, or has only cancelled something inside it."""

from __future__ import annotations

import signal

INTERRUPTS = (signal.SIGINT, signal.SIGQUIT)
"""The signals of Ctrl-C and Ctrl-backslash."""
_FAILURE_S = 2.0
"""For how many seconds an interrupt explains any failure of the command."""


def is_ended_by(number: int, code: int | None, after_s: float) -> bool:
    """Return whether signal `number` explains an exit code that came `after_s` seconds later."""
    return bool(code) and (code in (-number, 128 + number) or after_s <= _FAILURE_S)
