"""Compiles `dist/ticketing.ksy` to a Python parser.

Compiling requires Node.js and the Kaitai compiler, and running the parser requires the
`kaitaistruct` Python package. The parser shares no code with this package's codec, so the test
harness uses it as an independent decoder.
"""

import importlib.util
import json
import shutil
import subprocess
from pathlib import Path
from types import ModuleType

from ticketing_spec.model import SPEC_DIR

KSY = SPEC_DIR / "dist" / "ticketing.ksy"
TOOLS = SPEC_DIR / "tools"
COMPILE = TOOLS / "compile_ksy.js"
COMPILE_TIMEOUT_S = 120


class ToolMissing(Exception):
    """Raised if a required program or package is missing. The message says which one."""


def missing_tool() -> str | None:
    """Return a message naming the first missing tool, or None if all tools are installed."""
    if shutil.which("node") is None:
        return "node is not installed"
    if not (TOOLS / "node_modules" / "kaitai-struct-compiler").is_dir():
        return (
            "kaitai-struct-compiler is missing: npm install --no-package-lock --prefix spec/tools"
        )
    if importlib.util.find_spec("kaitaistruct") is None:
        return "the Python package kaitaistruct is missing: pip install './spec[kaitai]'"
    return None


def compile_parser(directory: Path) -> ModuleType:
    """Compile ticketing.ksy to a module in `directory`, and import it.

    The module's `Ticketing` class parses one peer's entire stream. `Ticketing.ClientFrame` and
    `Ticketing.ServerFrame` each parse a single frame. Raise ToolMissing if a tool is missing, or
    ValueError if compilation fails.
    """
    reason = missing_tool()
    if reason is not None:
        raise ToolMissing(reason)
    done = subprocess.run(
        ["node", str(COMPILE), str(KSY), "python"],
        capture_output=True,
        text=True,
        timeout=COMPILE_TIMEOUT_S,
        check=False,
    )
    if done.returncode != 0:
        raise ValueError(f"ticketing.ksy does not compile: {done.stderr.strip()}")
    path = directory / "ticketing_kaitai.py"
    path.write_text(json.loads(done.stdout)["ticketing.py"])
    module_spec = importlib.util.spec_from_file_location("ticketing_kaitai", path)
    assert module_spec is not None
    assert module_spec.loader is not None
    module = importlib.util.module_from_spec(module_spec)
    module_spec.loader.exec_module(module)
    return module
