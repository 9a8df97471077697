"""Builds a package, installs it into an empty folder in each way, and takes a lock with it."""

import argparse
import io
import re
import subprocess
import sys
import tarfile
import tempfile
import zipfile
from collections.abc import Iterator
from pathlib import Path

from ticketing_server.testing import ServerProcess

from tools.builds.environments import ROOT
from tools.release.recipes import RECIPES, Recipe
from tools.release.source import REPOSITORY, relative_links
from tools.trials import quickstart

ARCHIVES = (".whl", ".nupkg", ".gem", ".crate", ".tgz", ".gz")
PAGES = ("README.md", "METADATA", "PKG-INFO")
MANIFESTS = ("METADATA", "package.json", "Cargo.toml", ".nuspec")
COMMIT = re.compile(rb'(?:\bcommit=|"sha1": )"(\w+)"')
"""How a nuspec and a crate name their commit."""
LOCKED = re.compile(r"I hold orders/42 with token [1-9]\d*")


def files_in(archive: bytes) -> Iterator[tuple[str, bytes]]:
    """Yield the name and the contents of each file in a package."""
    if archive.startswith(b"PK"):
        with zipfile.ZipFile(io.BytesIO(archive)) as zipped:
            yield from ((name, zipped.read(name)) for name in zipped.namelist())
        return
    with tarfile.open(fileobj=io.BytesIO(archive)) as tar:
        for member in tar:
            if (file := tar.extractfile(member)) and member.name == "data.tar.gz":
                yield from files_in(file.read())
            elif file:
                yield member.name, file.read()


def faults_of(package: Path) -> Iterator[str]:
    """Yield what would be missing or broken on the package's page in a registry."""
    # Deeper files belong to the source code, and no registry shows them.
    files = {name: data for name, data in files_in(package.read_bytes()) if name.count("/") <= 1}
    pages = [name for name in files if name.endswith(PAGES)]
    if not pages:
        yield f"{package.name} has no README"
    for name in pages:
        for link in relative_links(files[name].decode()):
            yield f"{name} in {package.name} has the relative link {link}"
    for name, data in files.items():
        # METADATA ends with the README, whose links don't count.
        head = data.partition(b"\n\n")[0] if name.endswith("METADATA") else data
        if (
            name.endswith(MANIFESTS)
            and b"[workspace" not in head
            and REPOSITORY.encode() not in head
        ):
            yield f"{name} in {package.name} doesn't name {REPOSITORY}"
        for commit in map(bytes.decode, COMMIT.findall(data)):
            if subprocess.call(["git", "cat-file", "-e", commit], cwd=ROOT):
                yield f"{name} in {package.name} names the commit {commit}, which this clone lacks"


def take_a_lock(recipe: Recipe, way: str, url: str) -> None:
    environment = quickstart.user_environment(
        **recipe.variables(), TICKETING_URL=url, GIT_URL=recipe.source.as_uri()
    )
    with tempfile.TemporaryDirectory() as folder:
        (project := Path(folder, "first-lock")).mkdir()
        printed = quickstart.run([f"{recipe.install[way]}\n{recipe.run}"], project, environment)
    if not (locked := LOCKED.search(printed)):
        sys.exit(f"{printed}\n{recipe.name}, installed from its {way}, took no lock")
    print(f"{recipe.name} ({way}): {locked[0]}", flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(prog="python -m tools.trials.packages", description=__doc__)
    parser.add_argument("name", choices=[name for name in RECIPES if RECIPES[name].install])
    recipe = RECIPES[parser.parse_args().name]
    recipe.make()
    packages = [path for path in recipe.out.iterdir() if path.suffix in ARCHIVES]
    if faults := [fault for package in packages for fault in faults_of(package)]:
        sys.exit("\n".join(faults))
    with ServerProcess() as server:
        for way in recipe.install:
            if way == "deb" and not any(recipe.out.glob("*.deb")):
                print(f"{recipe.name}: this system builds no Debian package")
                continue
            take_a_lock(recipe, way, server.url)


if __name__ == "__main__":
    main()
