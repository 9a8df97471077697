"""Shows or changes the repository's owner on GitHub. It needs only the standard library.

The owner is part of every link, of the Go module's path, of the Maven group and
of the images' names. The Java package keeps its name, because no registry ties it to the owner.
"""

from __future__ import annotations

import argparse
import re
import shutil
import subprocess
from pathlib import Path

from tools.builds.environments import ROOT
from tools.release.version import tracked

SOURCE = "tools/release/source.py"
_NAME = re.compile(r"[a-z0-9](?:-?[a-z0-9]){0,38}")


def current(root: Path = ROOT) -> str:
    """Return the owner in the repository's address."""
    text = (root / SOURCE).read_text("utf-8")
    return str(re.findall(r'(?m)^REPOSITORY = "https://github\.com/([^/]+)/', text)[0])


def _places(owner: str) -> re.Pattern[bytes]:
    """Match the owner only in our own addresses, because its name may be a common word."""
    name = re.escape(owner)
    places = (
        rf"(?:(?<=github\.com/)|(?<=ghcr\.io/)){name}(?=/ticketing|/charts|/?(?![\w/-]))",
        rf"(?<=io[./]github[./]){name}(?![\w-])",
        rf"(?<![\w-]){name}(?=\.github\.io)",
        rf"(?<=owner is not\s`){name}(?=`)",  # docs/releasing.md
    )
    return re.compile("|".join(places).encode())


def set_owner(owner: str, root: Path = ROOT) -> list[str]:
    """Change the owner, and return the names of the changed files."""
    if not _NAME.fullmatch(owner):
        raise SystemExit(
            "the owner must be a GitHub user or organisation, such as my-team, in lower case"
            f" because images' names require that (got {owner!r})"
        )
    places = _places(current(root))
    changed = []
    for name in tracked(root):
        old = (root / name).read_bytes()
        if (new := places.sub(owner.encode(), old)) != old:
            (root / name).write_bytes(new)
            changed.append(name)
    # Go sorts imports by their paths.
    if (go_files := [name for name in changed if name.endswith(".go")]) and shutil.which("gofmt"):
        subprocess.run(["gofmt", "-w", *go_files], cwd=root, check=True)
    return changed


def main() -> None:
    parser = argparse.ArgumentParser(prog="./nox -s owner --", description="Show or change it.")
    parser.add_argument("owner", nargs="?", help="the new user or organisation, such as my-team")
    if (owner := parser.parse_args().owner) is not None:
        print(f"changed {len(set_owner(owner))} files")
    print(current())


if __name__ == "__main__":
    main()
