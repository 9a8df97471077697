"""Reads environment variables."""

import os
import re


def variable(name: str) -> str | None:
    """Return a variable without the white space around it, or None if that leaves nothing."""
    return os.environ.get(name, "").strip() or None


def unexpanded_hint(path: str) -> str:
    """Return advice to append to the error for a missing file, if its path has `~` or `$HOME`."""
    found = re.search(r"(?:^|[/\\])(~|\$HOME|\$\{HOME\})([/\\].*|$)", path)
    if found is None:
        return ""
    home = variable("HOME") or "/home/USER"
    return f"; nothing expanded {found[1]}, so write the full path, such as {home}{found[2]}"
