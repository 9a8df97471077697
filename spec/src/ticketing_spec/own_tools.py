"""Finds the tools installed in the user's cache directory by `nox -s toolchains`."""

import os
from pathlib import Path

FOLDER = Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache") / "ticketing"
PROGRAMS = FOLDER / "bin"


def put_on_path() -> None:
    """Append the cached tools directory to PATH, so that system tools take precedence."""
    folders = os.environ.get("PATH", os.defpath).split(os.pathsep)
    if str(PROGRAMS) not in folders:
        os.environ["PATH"] = os.pathsep.join([*folders, str(PROGRAMS)])
