"""Finds out which commit a run tests, and when."""

import re
import subprocess
from dataclasses import dataclass
from datetime import UTC, datetime
from pathlib import Path

from ticketing_conformance.time_scale import TIME_SCALE

_UNKNOWN = "unknown"
_GIT_SECONDS = 60.0 * TIME_SCALE


@dataclass(frozen=True)
class Origin:
    """The commit and the start of a run."""

    commit: str = _UNKNOWN
    """It ends in `-dirty` if a tracked file has changed since."""
    date: str = _UNKNOWN

    @property
    def text(self) -> str:
        """Both as the report's pages show them."""
        return f"Ticketing commit: {self.commit}. Date: {self.date}."


def origin_of(clone: Path, now: datetime) -> Origin:
    """Return the origin of a run that starts now. Without Git or a clone, its commit is unknown."""
    return Origin(_commit_of(clone), f"{now.astimezone(UTC):%Y-%m-%d %H:%M} UTC")


def _commit_of(clone: Path) -> str:
    # Without --git-dir, an export inside another repository would get that repository's commit.
    git = ["git", "--git-dir=.git", "--no-optional-locks"]
    command = [*git, "status", "--porcelain=v2", "--branch", "--untracked-files=no"]
    try:
        status = subprocess.run(
            command, cwd=clone, capture_output=True, check=True, timeout=_GIT_SECONDS
        ).stdout
    except OSError, subprocess.SubprocessError:
        return _UNKNOWN
    head = re.search(rb"(?m)^# branch\.oid ([0-9a-f]{12})", status)
    is_dirty = any(not line.startswith(b"#") for line in status.splitlines())
    return head[1].decode() + "-dirty" * is_dirty if head else _UNKNOWN
