"""Keeps MkDocs, which empties its output folder, from deleting files that it didn't build."""

import json
from pathlib import Path

_LISTING = ".built.json"


def _files(site: Path) -> set[str]:
    """Return the files that MkDocs would delete. It spares the hidden ones at the top."""
    names = (path.relative_to(site).as_posix() for path in site.rglob("*") if not path.is_dir())
    return {name for name in names if not name.startswith(".")}


def record_build(site: Path) -> None:
    """Record that the next build may delete the folder's present files."""
    site.mkdir(parents=True, exist_ok=True)
    (site / _LISTING).write_text(json.dumps(sorted(_files(site))))


def other_files(site: Path) -> list[str]:
    """Return the files in the folder that no recorded build has made."""
    listing = site / _LISTING
    built = json.loads(listing.read_text()) if listing.exists() else []
    return sorted(_files(site).difference(built))
