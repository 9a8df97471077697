"""Fetches the scripts that the site ships so that it works offline. They are kept in `.nox`."""

import shutil
import subprocess
import tarfile

from tools.builds.environments import WORK

PACKAGES = {
    "iframe-worker": ("1.0.4", "shim/index.js"),
    "mermaid": ("13.0.0", "dist/mermaid.min.js"),
}
"""Maps each npm package to its version and the file that the site needs."""


def script(name: str) -> bytes:
    """Return a package's script, with its licence in a comment."""
    version, member = PACKAGES[name]
    folder = WORK / "site"
    kept = folder / f"{name}-{version}.js"
    if not kept.exists():
        if shutil.which("npm") is None:
            raise SystemExit(f"the site needs npm to fetch {name}: install Node.js")
        folder.mkdir(parents=True, exist_ok=True)
        subprocess.check_output(["npm", "pack", "--silent", f"{name}@{version}"], cwd=folder)
        with tarfile.open(kept.with_suffix(".tgz")) as archive:
            licence, code = (_member(archive, path) for path in ("LICENSE", member))
        kept.write_bytes(b"/*!\n" + licence + b"*/\n" + code)
    return kept.read_bytes()


def _member(archive: tarfile.TarFile, path: str) -> bytes:
    file = archive.extractfile(f"package/{path}")
    if file is None:
        raise SystemExit(f"{path} is not a file in {archive.name!s}")
    return file.read()
