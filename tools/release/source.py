"""Makes the copy of the working tree from which packages are built."""

import posixpath
import re
import shutil
import subprocess
from pathlib import Path
from urllib.parse import urlsplit

from tools.builds.environments import ROOT
from tools.release.version import current, tracked

REPOSITORY = "https://github.com/ticketing-project/ticketing"
"""The address at which a release will be published. No page may install from it.

Manifests spell it out, so that they also work unbuilt. `./nox -s owner` changes them all.
"""
FROM_REGISTRY = {
    "server/README.md": """\
These commands install the server, `ticketing-admin` and the `ticketing` command, and start the
server:

```sh
python3 -m venv .venv
. .venv/bin/activate
pip install "ticketing-server[fast,admin]" ticketing-client
ticketing-server --data-dir off --restart-grace 0
```
""",
    "server/engine/README.md": """\
```sh
pip install ticketing-engine
```
""",
    "clients/python/README.md": """\
In an empty folder, run:

```sh
python3 -m venv .venv
.venv/bin/pip install ticketing-client
```
""",
    "clients/js/README.md": """\
In an empty folder, run:

```sh
npm init -y
npm install ticketing-client
```
""",
    "clients/rust/README.md": """\
In an empty folder, run:

```sh
cargo init --name first-lock
cargo add ticketing-client
cargo add tokio --features macros,rt-multi-thread
```
""",
    "clients/ruby/README.md": """\
In an empty folder, run:

```sh
bundle init
bundle config set --local path vendor/bundle
bundle add ticketing-client
```
""",
    "clients/csharp/README.md": """\
In an empty folder, run:

```sh
dotnet new console
dotnet add package Ticketing.Client
```
""",
    "clients/csharp/aspnetcore/README.md": """\
In the folder of a project from `dotnet new web`, run:

```sh
dotnet add package Ticketing.AspNetCore
```
""",
}
"""Maps each README that a registry shows to the steps for installing from that registry."""
_FROM_CLONE = re.compile(r"(?ms)^<!-- from the clone -->\n.*?^<!-- end of from the clone -->\n")
_TEAMS_BUILD = re.compile(
    r"(?ms)^## In a team's build\n.*?(?=^## )| For a project that [^.]*\(#in-a-teams-build\)\."
)
"""The steps for sharing a clone, and the sentence that points to them. A registry replaces both."""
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


def with_registry_install(page: str, name: str) -> str:
    """Replace the page's steps for installing from the clone with those for its registry."""
    if name not in FROM_REGISTRY:
        return page
    page, count = _FROM_CLONE.subn(lambda _: FROM_REGISTRY[name], page)
    if count != 1:
        raise SystemExit(f"{name} needs one part between the `from the clone` comments")
    return _TEAMS_BUILD.sub("", page)


def snapshot_to(folder: Path, root: Path = ROOT) -> None:
    """Make `folder` a git repository whose only commit holds the working tree as it is."""
    _copy(folder, root)
    _commit(folder, "The working tree")


def copy_to(folder: Path, root: Path = ROOT) -> None:
    """Make `folder` a git repository with the release's tags, whose READMEs suit a registry.

    Its HEAD is the clone's commit, because Cargo and NuGet write HEAD into their packages.
    """
    tag = f"v{current(root)}"
    for name in filter(_PACKAGED.fullmatch, _copy(folder, root)):
        page = with_registry_install((folder / name).read_text("utf-8"), name)
        (folder / name).write_text(with_absolute_links(page, name, tag), "utf-8")
    _commit(folder, tag)
    for prefix in ("", "clients/go/", "clients/go/gocronlock/"):
        subprocess.run(["git", "tag", "--no-sign", prefix + tag], cwd=folder, check=True)
    ask = ["git", "rev-parse", "HEAD", "--git-path", "objects"]
    head, objects = subprocess.check_output(ask, cwd=root, encoding="utf-8").splitlines()
    (folder / ".git/objects/info/alternates").write_bytes(bytes((root / objects).resolve()) + b"\n")
    subprocess.run(["git", "update-ref", "--no-deref", "HEAD", head], cwd=folder, check=True)


def _copy(folder: Path, root: Path) -> list[str]:
    shutil.rmtree(folder, ignore_errors=True)
    names = tracked(root)
    for name in names:
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        shutil.copy2(root / name, folder / name)
    return names


def _commit(folder: Path, message: str) -> None:
    author = ["-c", "user.name=Ticketing", "-c", "user.email=release@ticketing.invalid"]
    for words in (
        ["init", "--quiet", "--initial-branch=main"],
        ["add", "--all", "--force"],
        [*author, "commit", "--quiet", "--no-gpg-sign", "--no-verify", f"--message={message}"],
    ):
        subprocess.run(["git", *words], cwd=folder, check=True)
