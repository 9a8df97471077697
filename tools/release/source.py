"""Makes the copy of the working tree from which packages are built."""

from __future__ import annotations

import posixpath
import re
import shutil
import subprocess
from pathlib import Path
from urllib.parse import urlsplit

from tools.environments import ROOT
from tools.release.version import current, tracked

REPOSITORY = "https://github.com/ticketing-project/ticketing"
_PACKAGED = re.compile(r"(clients/.+|server|server/.+)/(README|CHANGELOG)\.md")
_CODE_OR_LINK = re.compile(
    r"^ *```.*?^ *```|`[^`\n]*`"
    r"""|(?P<before>\]\(|^\[[^\]^\n]+\]: +|\b(?:src|href)=")(?P<target>[^\s)"]+)""",
    re.DOTALL | re.MULTILINE,
)


def relative_links(page: str) -> list[str]:
    """Return the links of a Markdown page that would be dead on a registry's site."""
    targets = [found["target"] for found in _CODE_OR_LINK.finditer(page)]
    return [target for target in targets if target and not urlsplit(target).scheme]


def with_absolute_links(page: str, name: str, tag: str) -> str:
    """Point the links of the page at the repository's path `name` to the files of a tag."""

    def absolute(found: re.Match[str]) -> str:
        if not found["target"] or urlsplit(found["target"]).scheme:
            return found[0]
        path, mark, fragment = found["target"].partition("#")
        path = posixpath.normpath(posixpath.join(posixpath.dirname(name), path)) if path else name
        view = "raw" if path.endswith((".svg", ".png")) else "blob"
        return f"{found['before']}{REPOSITORY}/{view}/{tag}/{path}{mark}{fragment}"

    return _CODE_OR_LINK.sub(absolute, page)


def copy_to(folder: Path, root: Path = ROOT) -> None:
    """Make `folder` a git repository with the release's tags, whose READMEs suit a registry."""
    shutil.rmtree(folder, ignore_errors=True)
    tag = f"v{current(root)}"
    for name in tracked(root):
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        shutil.copy2(root / name, folder / name)
        if _PACKAGED.fullmatch(name):
            page = with_absolute_links((root / name).read_text("utf-8"), name, tag)
            (folder / name).write_text(page, "utf-8")
    author = ["-c", "user.name=Ticketing", "-c", "user.email=release@ticketing.invalid"]
    for words in (
        ["init", "--quiet", "--initial-branch=main"],
        ["add", "--all", "--force"],
        [*author, "commit", "--quiet", "--no-gpg-sign", "--no-verify", f"--message={tag}"],
        ["tag", "--no-sign", tag],
        ["tag", "--no-sign", f"clients/go/{tag}"],
        ["tag", "--no-sign", f"clients/go/gocronlock/{tag}"],
    ):
        subprocess.run(["git", *words], cwd=folder, check=True)
