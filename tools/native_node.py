"""Builds `ticketing_native`, through which the simulator and the tests call the Rust node.

This module runs before anything is installed, so it uses only the standard library.
"""

from __future__ import annotations

import json
import os
import shutil
import subprocess
import sys
from pathlib import Path

from tools.environments import DEV, ENGINE, WORK

FOLDER = WORK / "native"
_MODULE = "ticketing_native"


def native_folder() -> Path | None:
    """Build the module, and return the folder to put on PYTHONPATH, or None without cargo."""
    if not shutil.which("cargo"):
        print("the Rust node is left out: cargo is not installed", flush=True)
        return None
    command = ["cargo", "rustc", "--locked", "--profile=checked", "-pticketing-sim-node"]
    command.append("--message-format=json-render-diagnostics")
    if sys.platform == "darwin":
        command += ["--", "-Clink-arg=-undefined", "-Clink-arg=dynamic_lookup"]
    # An extension module takes Python's symbols from the process that loads it.
    python = shutil.which("python", path=DEV.bin) or sys.executable
    variables = {**os.environ, "PYO3_BUILD_EXTENSION_MODULE": "1", "PYO3_PYTHON": python}
    done = subprocess.run(command, cwd=ENGINE, env=variables, stdout=subprocess.PIPE, check=True)
    (built,) = (
        Path(message["filenames"][0])
        for message in map(json.loads, done.stdout.splitlines())
        if message["reason"] == "compiler-artifact" and message["target"]["name"] == _MODULE
    )
    module = FOLDER / (_MODULE + (".pyd" if os.name == "nt" else ".so"))
    if not module.exists() or module.read_bytes() != built.read_bytes():
        # Overwriting the file would crash a process that has loaded it.
        FOLDER.mkdir(parents=True, exist_ok=True)
        os.replace(shutil.copy(built, module.with_suffix(f".{os.getpid()}")), module)
    return FOLDER


if __name__ == "__main__":
    native_folder()
