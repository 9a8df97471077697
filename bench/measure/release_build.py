"""Builds `ticketingd` for the benchmarks. The variable TICKETINGD names another build to use."""

import os
import shutil
import subprocess
from functools import cache
from pathlib import Path

WORKSPACE = Path(__file__).resolve().parents[2] / "server" / "engine"
MISSING = (
    "CARGO IS MISSING: ticketingd is not built, so it is not measured.\n"
    "Install it and run again:  https://rustup.rs"
)


@cache
def program() -> str:
    """Return the path of a release build. Raise OSError if cargo is missing."""
    return os.environ.get("TICKETINGD") or build(WORKSPACE, WORKSPACE / "target")


def build(sources: Path, target: Path) -> str:
    """Build the workspace `sources` in the folder `target`, and return the program's path.

    The program is static, as in the package and the image.
    """
    host = subprocess.check_output(["rustc", "-vV"], text=True).partition("host: ")[2].split()[0]
    words = ["cargo", "build", "--release", "--locked", "-pticketingd", f"--target={host}"]
    flags = {"RUSTFLAGS": f"{os.environ.get('RUSTFLAGS', '')} -C target-feature=+crt-static"}
    subprocess.run(
        [*words, f"--target-dir={target}"], cwd=sources, env=os.environ | flags, check=True
    )
    return str(target / host / "release" / "ticketingd")


def version() -> str:
    """Return the version of ticketingd, or "" if it can't be built."""
    if not (os.environ.get("TICKETINGD") or shutil.which("cargo")):
        return ""
    return subprocess.check_output([program(), "--version"], text=True, timeout=30).strip()
