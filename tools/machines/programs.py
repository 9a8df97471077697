"""The builds of ticketingd that the machines install."""

from __future__ import annotations

import os
from pathlib import Path

from tools.builds import released
from tools.builds.environments import ROOT
from tools.machines.cache import CACHE, cached, digest_of, run

TICKETINGD_SOURCES = ("server/engine", "server/src/ticketing_server/web/console")
BEFORE_THE_PACKAGE = "0985f19c"
"""The last release whose manual installed the program and its unit by hand."""
_CARGO = ("env", f"CARGO_TARGET_DIR={CACHE / 'target'}")


def packages() -> Path:
    """Return the folder with the Debian package and the archive.

    The variable MACHINES_PACKAGES names a folder to test instead, such as a release's downloads.
    """
    if given := os.environ.get("MACHINES_PACKAGES"):
        return Path(given).resolve()
    return cached(
        "packages",
        [digest_of(*TICKETINGD_SOURCES, "deploy/package")],
        lambda folder: run(*_CARGO, ROOT / "deploy/package/build", folder),
    )


def released_package() -> Path:
    """Return the Debian package of the last release."""
    build = released.export(released.COMMITS[-1]) / "deploy/package/build"
    # While both have the same version, cargo would take today's crates for the release's.
    cargo = ("env", f"CARGO_TARGET_DIR={CACHE / 'target-released'}")
    folder = cached("released-package", released.COMMITS[-1:], lambda it: run(*cargo, build, it))
    return next(folder.glob("*.deb"))


def hand_installed_ticketingd() -> Path:
    """Return the folder `programs`, as the manual of `BEFORE_THE_PACKAGE` built it."""

    def make(folder: Path) -> None:
        crate = released.export(BEFORE_THE_PACKAGE) / "server/engine/ticketingd"
        run(*_CARGO, "cargo", "install", "--quiet", "--locked", "--root", folder, "--path", crate)

    return cached("released", [BEFORE_THE_PACKAGE], make)
