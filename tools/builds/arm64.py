"""Builds the Debian package for arm64, and a script that runs its program under emulation."""

import os
import shlex
import shutil
import subprocess

from tools.builds.environments import ROOT, WORK
from tools.builds.toolchains import ARM64, ARM64_TOOLS, RUST_FOR_ARM64, has_arm64_target, missing

FOLDER = WORK / "arm64"
PACKAGES = FOLDER / "packages"
PROGRAM = FOLDER / "unpacked/usr/bin/ticketingd"
EMULATED = FOLDER / "ticketingd"
"""The script. It takes the program's arguments."""


def lacks() -> str:
    """Return what must be installed first, or "" if nothing is missing."""
    names = ", ".join(tool.name for tool in missing(ARM64_TOOLS))
    return names and f"missing: {names}; run ./nox -s toolchains -- before-release"


def build() -> None:
    """Build the package and unpack it. Raise SystemExit if a tool is missing."""
    if problem := lacks():
        raise SystemExit(problem)
    variables = os.environ | {
        "TICKETINGD_TARGET": ARM64,
        "CARGO_TARGET_AARCH64_UNKNOWN_LINUX_GNU_LINKER": "aarch64-linux-gnu-gcc",
        "CARGO_TARGET_DIR": str(FOLDER / "target"),
    }
    command = [str(ROOT / "deploy/package/build"), str(PACKAGES)]
    if not has_arm64_target():
        # conda-forge's Rust for arm64 is older than the manifests require.
        variables["PATH"] = f"{RUST_FOR_ARM64 / 'bin'}{os.pathsep}{os.environ['PATH']}"
        command.append("--ignore-rust-version")
    shutil.rmtree(PACKAGES, ignore_errors=True)
    subprocess.run(command, env=variables, check=True)
    (package,) = PACKAGES.glob("*.deb")
    subprocess.run(["dpkg-deb", "--extract", package, FOLDER / "unpacked"], check=True)
    EMULATED.write_text(f'#!/bin/sh\nexec qemu-aarch64-static {shlex.quote(str(PROGRAM))} "$@"\n')
    EMULATED.chmod(0o755)


if __name__ == "__main__":
    build()
