"""Shows or changes the repository's owner on GitHub. It needs Go and the standard library.

The owner is part of every link, of the Go module's path, of the Maven group and
of the images' names. The Java package keeps its name, because no registry ties it to the owner.
"""

import argparse
import re
import subprocess
from pathlib import Path

from tools.builds.environments import ROOT
from tools.builds.versions import lacks
from tools.release.version import tracked

SOURCE = "tools/release/source.py"
_NAME = re.compile(r"[A-Za-z0-9](?:-?[A-Za-z0-9]){0,38}")


def current(root: Path = ROOT) -> str:
    """Return the owner in the repository's address."""
    text = (root / SOURCE).read_text("utf-8")
    return str(re.findall(r'(?m)^REPOSITORY = "https://github\.com/([^/]+)/', text)[0])


def renamed(text: bytes, old: str, new: str) -> bytes:
    """Replace the owner only in our own addresses, because its name may be a common word."""
    name, lower = re.escape(old), re.escape(old.lower())
    ours = r"(?=/ticketing|/charts|/?(?![\w/-]))"
    places = {
        # npm's provenance compares the repository's address with GitHub's spelling.
        rf"(?<=github\.com/){name}{ours}": new,
        rf"(?<=owner is not\s`){name}(?=`)": new,  # docs/internals/releasing.md
        rf"(?<=ghcr\.io/){lower}{ours}": new.lower(),
        rf"(?<=io[./]github[./]){lower}(?![\w-])": new.lower(),
        rf"(?<![\w-]){lower}(?=\.github\.io)": new.lower(),
    }
    if old.lower().encode() in text.lower():
        for place, spelling in places.items():
            text = re.sub(place.encode(), spelling.encode(), text)
    return text


def set_owner(owner: str, root: Path = ROOT) -> list[str]:
    """Change the owner, and return the names of the changed files."""
    if not _NAME.fullmatch(owner):
        raise SystemExit(
            f"the owner must be a GitHub user or organisation, such as My-Team (got {owner!r})"
        )
    if reason := lacks("go"):
        raise SystemExit(f"Go must sort its imports after the change, but {reason}")
    before = current(root)
    changed = []
    for name in tracked(root):
        old = (root / name).read_bytes()
        if (new := renamed(old, before, owner)) != old:
            (root / name).write_bytes(new)
            changed.append(name)
    # Go sorts imports and requirements by their paths.
    if go_files := [name for name in changed if name.endswith(".go")]:
        subprocess.run(["gofmt", "-w", *go_files], cwd=root, check=True)
    for name in changed:
        if name.endswith("/go.mod"):
            subprocess.run(["go", "mod", "edit", "-fmt", name], cwd=root, check=True)
    return changed


def main() -> None:
    parser = argparse.ArgumentParser(prog="./nox -s owner --", description="Show or change it.")
    parser.add_argument(
        "owner", nargs="?", help="the new user or organisation, as GitHub spells it"
    )
    if (owner := parser.parse_args().owner) is not None:
        print(f"changed {len(set_owner(owner))} files")
    print(current())


if __name__ == "__main__":
    main()
