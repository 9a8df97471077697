"""Injects bugs into a copy of the Rust node. A patch's `module` is a path in `node/src`."""

import fcntl
import shutil
import sys
from collections.abc import Sequence
from pathlib import Path

from ticketing_sim.rust_build import ENGINE, NODE, SUFFIX, build
from ticketing_sim.seeding import Patch, Stale

_WORK = ENGINE / "target" / "bugs"
"""Holds the copy and its build, so that each bug costs only an incremental compilation."""
_SOURCES = ("Cargo.*", "*/Cargo.toml", "*/build.rs", "*/src/**/*.*")
_OPTIONS = (
    "--quiet",
    "--config=profile.dev.debug=false",
    "--config=profile.dev.incremental=true",
    f"--target-dir={_WORK / 'target'}",
)


def patched_files(patches: Sequence[Patch]) -> dict[Path, str]:
    """Return the new text of each file that the patches change, or raise `Stale`."""
    texts: dict[Path, str] = {}
    for patch in patches:
        path = ENGINE / "node" / "src" / patch.module
        if not path.is_file():
            raise Stale(f"there is no file {path}")
        texts[path] = patch.apply(texts.get(path) or path.read_text(encoding="utf-8"))
    return texts


def build_with(patches: Sequence[Patch], folder: Path) -> None:
    """Put a build of `ticketing_rust_node` that has these patches into `folder`."""
    changed, copy = patched_files(patches), _WORK / "engine"
    copy.mkdir(parents=True, exist_ok=True)
    with open(_WORK / "lock", "wb") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        for path in (path for pattern in _SOURCES for path in ENGINE.glob(pattern)):
            wanted = changed[path].encode() if path in changed else path.read_bytes()
            twin = copy / path.relative_to(ENGINE)
            # Cargo compiles a file again if it was written, even with the same text.
            if not twin.exists() or twin.read_bytes() != wanted:
                twin.parent.mkdir(parents=True, exist_ok=True)
                twin.write_bytes(wanted)
        for twin in copy.rglob("*.rs"):
            if not (ENGINE / twin.relative_to(copy)).exists():
                twin.unlink()
        shutil.copy(build(NODE, copy, sys.executable, *_OPTIONS), folder / (NODE + SUFFIX))
