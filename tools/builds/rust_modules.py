"""Builds `ticketing_native`, through which the simulator and the tests call the Rust node.

This module runs before anything is installed, so it uses only the standard library.
"""

from __future__ import annotations

import os
import shutil
import sys
from pathlib import Path

from server.sim.ticketing_sim.native_build import FILE_NAME, build
from tools.builds.environments import DEV, ENGINE, WORK

FOLDER = WORK / "native"


def native_folder() -> Path | None:
    """Build the module, and return the folder to put on PYTHONPATH, or None without cargo."""
    if not shutil.which("cargo"):
        print("the Rust node is left out: cargo is not installed", flush=True)
        return None
    python = shutil.which("python", path=DEV.bin) or sys.executable
    built, module = build(ENGINE, python, "--profile=checked"), FOLDER / FILE_NAME
    if not module.exists() or module.read_bytes() != built.read_bytes():
        # Overwriting the file would crash a process that has loaded it.
        FOLDER.mkdir(parents=True, exist_ok=True)
        os.replace(shutil.copy(built, module.with_suffix(f".{os.getpid()}")), module)
    return FOLDER


if __name__ == "__main__":
    native_folder()
