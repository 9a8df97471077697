"""Creates the Python environments, each only once.

This module runs before anything is installed, so it uses only the standard library.
"""

import hashlib
import os
import shutil
import subprocess
import sys
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from pathlib import Path

from tools.builds.versions import lacks

ROOT = Path(__file__).resolve().parents[2]
WORK = ROOT / ".nox"
ENGINE = ROOT / "server" / "engine"
TABLE_SOURCES = [
    ENGINE / name for name in ("Cargo.toml", "Cargo.lock", "pyproject.toml", "python", "table")
]
CONSTRAINTS = ROOT / "tools" / "constraints.txt"
_UNPINNED = (
    "the versions in tools/constraints.txt can't be installed, so the ranges are used instead"
)
_FOR_RELEASES = ROOT / "tools" / "requirements-release.txt"
_NOT_SOURCE = {"__pycache__", "target"}


@dataclass(frozen=True)
class Environment:
    """A virtual environment in `.nox`."""

    name: str

    @property
    def folder(self) -> Path:
        return WORK / self.name

    @property
    def bin(self) -> Path:
        return self.folder / ("Scripts" if os.name == "nt" else "bin")

    def variables(self) -> dict[str, str]:
        """Return the variables that activate it."""
        return {
            "VIRTUAL_ENV": str(self.folder),
            "PATH": os.pathsep.join([str(self.bin), os.environ.get("PATH", os.defpath)]),
        }

    def pip(self, *words: str) -> None:
        """Run pip in the environment, which `install` has created."""
        pip = [str(self.bin / "python"), "-m", "pip", "--quiet", "--disable-pip-version-check"]
        subprocess.run([*pip, *words], cwd=ROOT, check=True)

    def install(self, what: str, words: Sequence[str], inputs: Iterable[Path]) -> None:
        """Run `pip install`, unless `inputs` are as they were when `what` was last installed.

        The environment is made anew if it has moved, if another Python made it, or if its first
        installation didn't finish.
        """
        made_in, origin = self.folder / "made-in", f"{self.folder}\n{sys.version}"
        if not (shutil.which("python", path=self.bin) and _holds(made_in, origin)):
            subprocess.run([sys.executable, "-m", "venv", "--clear", self.folder], check=True)
        stamp = self.folder / "installed" / what
        wanted = digest([*inputs, CONSTRAINTS]) + " ".join(words)
        if _holds(stamp, wanted):
            return
        print(f"installing {what} in .nox/{self.name} …", flush=True)
        try:
            self.pip("install", f"--constraint={CONSTRAINTS}", *words)
        except subprocess.CalledProcessError:
            print(_UNPINNED, flush=True)
            self.pip("install", *words)
        stamp.parent.mkdir(exist_ok=True)
        stamp.write_bytes(os.fsencode(wanted))
        made_in.write_bytes(os.fsencode(origin))


def _holds(file: Path, text: str) -> bool:
    return file.exists() and file.read_bytes() == os.fsencode(text)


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


def development(
    *, checks: bool = False, frameworks: bool = False, fuzzing: bool = False
) -> Environment:
    """Return the environment for tests.

    `checks` adds the tools for slower checks, `frameworks` what `integrations/tests` runs, and
    `fuzzing` the fuzzer.
    """
    projects = ("spec", "server", "clients/python", "conformance")
    manifests = [ROOT / project / "pyproject.toml" for project in projects] + [_FOR_RELEASES]
    for what in (
        ["tests"] + ["checks"] * checks + ["frameworks"] * frameworks + ["fuzzing"] * fuzzing
    ):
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
    elif (stamp := SERVE.folder / "installed" / "the compiled lock table").exists():
        SERVE.pip("uninstall", "--yes", "ticketing-engine")  # It was built from other sources.
        stamp.unlink()
    return SERVE


def _table_wheel() -> Path | None:
    """Return a wheel of the compiled lock table, or None if building it needs the missing cargo."""
    folder = WORK / "table" / digest(TABLE_SOURCES)
    if not any(folder.glob("*.whl")):
        if reason := lacks("cargo"):
            print(f"the compiled lock table is left out: {reason}", flush=True)
            return None
        print("building the compiled lock table with cargo (once, about a minute) …", flush=True)
        shutil.rmtree(folder.parent, ignore_errors=True)
        SERVE.pip("wheel", "--no-deps", f"--wheel-dir={folder}", str(ENGINE))
    return next(folder.glob("*.whl"))
