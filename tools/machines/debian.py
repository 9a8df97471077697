"""Root folders of Debian 13, from the mirror that this machine's apt uses."""

from collections.abc import Sequence
from pathlib import Path

from tools.machines.cache import cached, run

SUITE = "trixie"
PUBLIC_MIRROR = "http://deb.debian.org/debian"
"""For a machine that runs another distribution."""


def _mirror() -> str:
    listed = run("apt-get", "indextargets", "--format", "$(REPO_URI)", "Label: Debian").split()
    return listed[0] if listed else PUBLIC_MIRROR


def root_folder(name: str, variant: str, packages: Sequence[str]) -> Path:
    """Return a root folder with these packages. `variant` is one of mmdebstrap's."""

    def make(folder: Path) -> None:
        options = ["force-unsafe-io"]
        options += [f"path-exclude=/usr/share/{unused}/*" for unused in ("locale", "man")]
        run(
            # In a mount namespace, the mounts of an interrupted run disappear with it.
            *("unshare", "--mount", "mmdebstrap", "--quiet", f"--variant={variant}"),
            *(f"--dpkgopt={option}" for option in options),
            f"--include={','.join(packages)}",
            *(SUITE, folder / "root", f"deb {_mirror()} {SUITE} main"),
        )

    return cached(name, [SUITE, variant, *packages], make) / "root"
