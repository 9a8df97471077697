"""Shows or sets the one version of all packages. It needs only the standard library."""

import argparse
import re
import subprocess
from collections.abc import Iterator
from fnmatch import fnmatch
from pathlib import Path

from tools.builds.environments import ROOT

NUMBER = r"(?:0|[1-9][0-9]*)(?:\.(?:0|[1-9][0-9]*)){2}"
SOURCE = "server/src/ticketing_server/__init__.py"
CHART = "deploy/helm/Chart.yaml"
_ARTIFACT = r"<artifactId>ticketing-[\w-]+</artifactId>\s*<version>"
_IMAGE = r"\bticketing(?:-server|d)\}?:"
PLACES = (
    (SOURCE, '__version__ = "'),
    ("*pyproject.toml", '^version = "'),
    ("clients/rust/*Cargo.toml", '^version = "'),
    ("server/*Cargo.toml", r'^(?:ticketing-[\w-]+ = \{ )?version = "'),
    ("*Cargo.lock", r'^name = "ticketing[\w-]*"\nversion = "'),
    ("clients/python/src/ticketing/_options.py", '__version__ = "'),
    ("clients/go/options.go", 'Version = "'),
    ("clients/go/gocronlock/go.mod", "ticketing/clients/go v"),
    ("clients/js/package*.json", r'"name": "ticketing-client",\s*"version": "'),
    ("clients/js/src/options.ts", 'VERSION = "'),
    ("clients/ruby/lib/ticketing/version.rb", "VERSION = '"),
    ("clients/c/CMakeLists.txt", r"project\(ticketing VERSION "),
    ("clients/c/include/ticketing.h", 'TICKETING_VERSION "'),
    ("clients/csharp/Directory.Build.props", "<Version>"),
    ("clients/csharp/README.md", r"Ticketing\.Client --version "),
    ("clients/java/*pom.xml", _ARTIFACT),
    ("clients/java/src/*/ClientBuilder.java", 'VERSION = "'),
    ("clients/java/adapter/*/Main.java", '"client", "'),
    (CHART, "^(?:appVersion|version): "),
    ("deploy/*", _IMAGE),
    ("docs/deploy/server_gen.js", '"version": "'),
    ("README.md", "at version "),
    ("*.md", rf"{_ARTIFACT}|{_IMAGE}|ticketing-client-|ticketingd[_-]"),
)
"""A pattern of file names, and a regular expression for the text in front of the version."""


def tracked(root: Path) -> list[str]:
    """Return the files that a commit of everything would contain."""
    command = ["git", "ls-files", "-z", "--cached", "--others", "--exclude-standard"]
    names = subprocess.check_output(command, cwd=root, encoding="utf-8").split("\0")
    return [name for name in names if (root / name).is_file()]


def _patterns(root: Path) -> Iterator[tuple[str, re.Pattern[str]]]:
    names = tracked(root)
    for files, before in PLACES:
        # Crates that are only for fuzzing and benchmarks keep the version 0.0.0.
        pattern = re.compile(rf"({before})(?!0\.0\.0)({NUMBER})", re.MULTILINE)
        matching = [name for name in names if fnmatch(name, files)]
        found = [name for name in matching if pattern.search((root / name).read_text("utf-8"))]
        if not found:
            raise SystemExit(f"no version follows {before} in {files}: correct {__file__}")
        yield from ((name, pattern) for name in found)


def current(root: Path = ROOT) -> str:
    return str(re.findall(NUMBER, (root / SOURCE).read_text("utf-8"))[0])


def differing(version: str, root: Path = ROOT) -> list[str]:
    """Return the files that have another version."""
    return [
        name
        for name, pattern in _patterns(root)
        if {number for _, number in pattern.findall((root / name).read_text("utf-8"))} != {version}
    ]


def set_version(version: str, root: Path = ROOT) -> None:
    if not re.fullmatch(NUMBER, version):
        raise SystemExit(f"a version must be three numbers, such as 1.2.3 (got {version!r})")
    for name, pattern in list(_patterns(root)):
        text = pattern.sub(rf"\g<1>{version}", (root / name).read_text("utf-8"))
        (root / name).write_text(text, "utf-8", newline="\n")


def main() -> None:
    parser = argparse.ArgumentParser(prog="./nox -s version --", description="Show or set it.")
    parser.add_argument("version", nargs="?", help="the new version, such as 1.2.3")
    if (version := parser.parse_args().version) is not None:
        set_version(version)
    print(current())


if __name__ == "__main__":
    main()
