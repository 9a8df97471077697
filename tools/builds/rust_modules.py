"""Builds the compiled table and the Rust node as modules for the tests and the simulator.

They stay out of the environment, so that one environment can test with and without them.
This module runs before anything is installed, so it uses only the standard library.
"""

import os
import shutil
import sys
from pathlib import Path

from server.sim.ticketing_sim.rust_build import NODE, SUFFIX, TABLE, build
from tools.builds.environments import DEV, ENGINE, WORK
from tools.builds.versions import lacks

__all__ = ["NODE", "TABLE", "built", "folder_of"]


def folder_of(module: str, profile: str = "checked") -> Path:
    """Return the folder to put on PYTHONPATH for a module with this cargo profile."""
    return WORK / "modules" / f"{module}-{profile}"


def built(module: str, profile: str = "checked") -> Path | None:
    """Build a module, and return its folder, or None without cargo."""
    if reason := lacks("cargo"):
        print(f"the module {module} is left out: {reason}", flush=True)
        return None
    python = shutil.which("python", path=DEV.bin) or sys.executable
    library = build(module, ENGINE, python, f"--profile={profile}")
    file = folder_of(module, profile) / (module + SUFFIX)
    if not file.exists() or file.read_bytes() != library.read_bytes():
        # Overwriting the file would crash a process that has loaded it.
        file.parent.mkdir(parents=True, exist_ok=True)
        os.replace(shutil.copy(library, file.with_suffix(f".{os.getpid()}")), file)
    return file.parent


if __name__ == "__main__":
    built(sys.argv[1])
