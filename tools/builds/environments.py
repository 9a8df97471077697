"""Creates the Python environments, each only once.

This module runs before anything is installed, so it uses only the standard library.
"""

from __future__ import annotations

import hashlib
import os
import shutil
import subprocess
import sys
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
WORK = ROOT / ".nox"
ENGINE = ROOT / "server" / "engine"
TABLE_SOURCES = [
    ENGINE / name for name in ("Cargo.toml", "Cargo.lock", "pyproject.toml", "python", "table")
]
_FOR_RELEASES = ROOT / "tools" / "requirements-release.txt"
_NOT_SOURCE = {"__pycache__", "target"}


@dataclass(frozen=True)
class Environment:
    """A virtual environment in `.nox`."""

    name: str

    @property
    def bin(self) -> Path:
        return WORK / self.name / ("Scripts" if os.name == "nt" else "bin")

    def variables(self) -> dict[str, str]:
        """Return the variables that activate it."""
        return {
            "VIRTUAL_ENV": str(self.bin.parent),
            "PATH": os.pathsep.join([str(self.bin), os.environ.get("PATH", os.defpath)]),
        }

    def pip(self, *words: str) -> None:
        """Run pip, after creating the environment if necessary."""
        if not shutil.which("python", path=self.bin):
            subprocess.run([sys.executable, "-m", "venv", "--clear", self.bin.parent], check=True)
        pip = [str(self.bin / "python"), "-m", "pip", "--quiet", "--disable-pip-version-check"]
        subprocess.run([*pip, *words], cwd=ROOT, check=True)

    def install(self, what: str, words: Sequence[str], inputs: Iterable[Path]) -> None:
        """Run `pip install`, unless `inputs` are as they were when `what` was last installed."""
        stamp = self.bin.parent / "installed" / what
        wanted = digest(inputs) + " ".join(words)
        has_python = shutil.which("python", path=self.bin)
        if has_python and stamp.exists() and stamp.read_text() == wanted:
            return
        print(f"installing {what} in .nox/{self.name} …", flush=True)
        self.pip("install", *words)
        stamp.parent.mkdir(exist_ok=True)
        stamp.write_text(wanted)


DEV = Environment("dev")
"""The packages, editable, with the tools that test them."""
SERVE = Environment("serve")
"""The server and the Python client, installed as a user would install them."""


def digest(inputs: Iterable[Path]) -> str:
    """Return a short hash of these files, and of the source files in these folders."""
    found = hashlib.sha256()
    for top in inputs:
        for folder, inner, names in os.walk(top) if top.is_dir() else [("", [], [str(top)])]:
            inner[:] = sorted(set(inner) - _NOT_SOURCE)
            for name in sorted(names):
                found.update(name.encode() + b"\0" + Path(folder, name).read_bytes())
    return found.hexdigest()[:16]


def development(*, checks: bool = False, frameworks: bool = False) -> Environment:
    """Return the environment for tests.

    `checks` adds the tools for slower checks, and `frameworks` what `integrations/tests` runs.
    """
    projects = ("spec", "server", "clients/python", "conformance")
    manifests = [ROOT / project / "pyproject.toml" for project in projects] + [_FOR_RELEASES]
    for what in ["tests"] + ["checks"] * checks + ["frameworks"] * frameworks:
        listing = ROOT / "tools" / f"requirements-{what}.txt"
        DEV.install(f"the tools for {what}", ["-r", str(listing)], [listing, *manifests])
    return DEV


def releasing() -> Environment:
    """Return an environment with only the tools that build and publish packages."""
    environment = Environment("publish")
    environment.install("the tools for releases", ["-r", str(_FOR_RELEASES)], [_FOR_RELEASES])
    return environment


def serving() -> Environment:
    """Return the environment of `./nox -s serve`, with the compiled table if it can be built."""
    projects = (ROOT / "server", ROOT / "clients" / "python")
    sources = [project / name for project in projects for name in ("pyproject.toml", "src")]
    SERVE.install("the server", ["./server[fast]", "./clients/python"], sources)
    try:
        wheel = _table_wheel()
    except subprocess.CalledProcessError:
        print("the compiled lock table could not be built (see above), so it is left out")
        wheel = None
    if wheel:
        SERVE.install("the compiled lock table", ["--force-reinstall", str(wheel)], [wheel])
    elif (stamp := SERVE.bin.parent / "installed" / "the compiled lock table").exists():
        SERVE.pip("uninstall", "--yes", "ticketing-engine")  # It was built from other sources.
        stamp.unlink()
    return SERVE


def _table_wheel() -> Path | None:
    """Return a wheel of the compiled lock table, or None if building it needs the missing cargo."""
    folder = WORK / "table" / digest(TABLE_SOURCES)
    if not any(folder.glob("*.whl")):
        if not shutil.which("cargo"):
            return None
        print("building the compiled lock table with cargo (once, about a minute) …", flush=True)
        shutil.rmtree(folder.parent, ignore_errors=True)
        SERVE.pip("wheel", "--no-deps", f"--wheel-dir={folder}", str(ENGINE))
    return next(folder.glob("*.whl"))
