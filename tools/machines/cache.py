"""The folder that keeps disks, images and programs between runs."""

import fcntl
import hashlib
import os
import shutil
import subprocess
import time
from collections.abc import Callable, Sequence
from pathlib import Path

from tools.builds.environments import ROOT, WORK

CACHE = Path(os.environ.get("MACHINES_CACHE") or WORK / "machines").resolve()


def run(*command: str | Path) -> str:
    """Run a command on this machine, and return its output. Its errors go to the terminal."""
    return subprocess.run(command, check=True, stdout=subprocess.PIPE, text=True).stdout.strip()


def cached(name: str, inputs: Sequence[str], make: Callable[[Path], object]) -> Path:
    """Return the folder that `make` has filled, and call it only if `inputs` have changed.

    An interrupted `make` is repeated. Folders of the same name with other inputs are deleted.
    """
    digest = hashlib.sha256("\0".join(inputs).encode()).hexdigest()[:12]
    folder = CACHE / name / digest
    complete = folder.with_suffix(".complete")
    CACHE.mkdir(parents=True, exist_ok=True)
    with (CACHE / f"{name}.lock").open("w") as lock:
        # Tests run side by side, and one of them makes the folder for all.
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not complete.exists():
            print(f"making {name}", flush=True)
            begun = time.monotonic()
            # MACHINES_CACHE may name a folder that also has the user's own files.
            for outdated in folder.parent.glob("[0-9a-f]" * len(digest)):
                outdated.with_suffix(".complete").unlink(missing_ok=True)
                shutil.rmtree(outdated)
            folder.mkdir(parents=True)
            make(folder)
            complete.touch()
            print(f"made {name} in {time.monotonic() - begun:.0f} s", flush=True)
    return folder


def digest_of(*paths: str) -> str:
    """Return a digest of the clone's files under these paths, except those that Git ignores."""
    listing = ("ls-files", "-z", "--cached", "--others", "--exclude-standard", "--", *paths)
    digest = hashlib.sha256()
    for name in sorted(run("git", "-C", ROOT, *listing).split("\0")):
        if (ROOT / name).is_file():
            digest.update(name.encode() + b"\0" + (ROOT / name).read_bytes())
    return digest.hexdigest()
