"""Builds `ticketingd` for tests and demos, unless the variable TICKETINGD names a build to use."""

import os
import shutil
import subprocess
from functools import cache

from tools.builds.environments import ENGINE
from tools.builds.versions import lacks


@cache
def ticketingd_path() -> str:
    """Return the program's path. Raise SystemExit if building it needs the missing cargo."""
    if given := os.environ.get("TICKETINGD"):
        if (found := shutil.which(given)) is None:
            raise FileNotFoundError(f"TICKETINGD must be a program (got {given!r})")
        return os.path.abspath(found)
    if reason := lacks("cargo"):
        raise SystemExit(f"ticketingd can't be built: {reason}; see https://rustup.rs")
    build = ["cargo", "build", "--locked", "--profile=checked", "-pticketingd"]
    subprocess.run([*build, "--target-dir=target"], cwd=ENGINE, check=True)
    return str(ENGINE / "target" / "checked" / "ticketingd")
