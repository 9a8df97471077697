"""Compiles the Rust code that Python imports: the Rust node, and the compiled table.

The tools import this module before anything is installed, so it uses only the standard library.
"""

import json
import os
import subprocess
import sys
from pathlib import Path

ENGINE = Path(__file__).parents[2] / "engine"
NODE, TABLE = "ticketing_rust_node", "ticketing_engine"
_CRATES = {NODE: "ticketing-sim-node", TABLE: "ticketing-engine"}
SUFFIX = ".pyd" if os.name == "nt" else ".so"
"""Python finds a library under the module's name with this suffix."""


def build(module: str, workspace: Path, python: str, *options: str) -> Path:
    """Build the module for this interpreter with these cargo options, and return the library.

    Raises `CalledProcessError` if cargo fails. Its messages go to the standard error.
    """
    command = ["cargo", "rustc", "--locked", f"-p{_CRATES[module]}", *options]
    command.append("--message-format=json-render-diagnostics")
    if sys.platform == "darwin":
        command += ["--", "-Clink-arg=-undefined", "-Clink-arg=dynamic_lookup"]
    # An extension module takes Python's symbols from the process that loads it.
    names = {**os.environ, "PYO3_BUILD_EXTENSION_MODULE": "1", "PYO3_PYTHON": python}
    done = subprocess.run(command, cwd=workspace, env=names, stdout=subprocess.PIPE, check=True)
    (built,) = (
        Path(message["filenames"][0])
        for message in map(json.loads, done.stdout.splitlines())
        if message["reason"] == "compiler-artifact" and message["target"]["name"] == module
    )
    return built
