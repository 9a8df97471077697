"""Writes to the `ticketing` logger, importing `logging` only if somebody can read the line."""

import sys
from collections.abc import Callable
from contextlib import suppress


def _to_logger(level: str, text: str) -> None:
    # A program that hasn't imported `logging` can't have enabled the lower levels.
    if level in ("debug", "info") and "logging" not in sys.modules:
        return
    import logging

    logging.getLogger("ticketing").log(getattr(logging, level.upper()), "%s", text)


sink: Callable[[str, str], None] = _to_logger
"""Receives each level and line. The `ticketing` command replaces it."""


def log(level: str, text: str) -> None:
    """Log a line at the level `debug`, `info`, `warning` or `error`. Never raise an error."""
    with suppress(Exception):
        sink(level, text)
