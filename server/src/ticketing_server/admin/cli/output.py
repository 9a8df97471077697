"""Writes a command's results to standard output."""

import sys

from ticketing_server.driver.logger import escape


def write(text: str) -> None:
    """Print text at once. Characters that can't be encoded are escaped as keys are."""
    encoding = sys.stdout.encoding or "utf-8"
    missing = {ord(c): escape(c) for c in set(text) if not c.encode(encoding, "ignore")}
    print(text.translate(missing), end="", flush=True)
