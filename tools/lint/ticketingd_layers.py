"""Checks that each module of `ticketingd` uses only the layers below its own."""

from __future__ import annotations

import re
from collections.abc import Iterator
from pathlib import Path

SOURCES = Path(__file__).parents[2] / "server/engine/ticketingd/src"
# From the top down. The modules of one layer may not use each other.
LAYERS = (
    "cli",
    "banner certificates environment tool",
    "driver",
    "http",
    "console",
    "status metrics",
    "admin",
    "backend settings",
    "failure",
)
_DEPTHS = {name: depth for depth, layer in enumerate(LAYERS) for name in layer.split()}


def _named(text: str, nesting: int) -> Iterator[str]:
    """Yield each name that follows the crate's root in a path. `nesting` supers lead there too."""
    code = re.sub(r"^\s*//.*", "", text, flags=re.MULTILINE)
    root = rf"\b(?:crate::|(?:super::){{{nesting}}})"
    for name, group in re.findall(root + r"(?:(\w+)|\{([^;]*)\};)", code):
        yield from re.findall(r"(?:^|,)\s*(\w+)", name or _without_groups(group))


def _without_groups(text: str) -> str:
    flatter = re.sub(r"\{[^{}]*\}", "", text)
    return text if flatter == text else _without_groups(flatter)


def problems(sources: Path = SOURCES) -> Iterator[str]:
    """Yield a message for each use of a module that isn't lower, and each file without a layer."""
    for file in sorted(sources.rglob("*.rs")):
        path = file.relative_to(sources)
        modules = [part for part in path.with_suffix("").parts if part != "mod"]
        if (own := modules[0]) in _DEPTHS:
            for used in sorted(set(_named(file.read_text("utf-8"), len(modules))) - {own}):
                if used in _DEPTHS and _DEPTHS[used] <= _DEPTHS[own]:
                    yield f"{path.as_posix()} uses {used}, which is not below {own}"
        elif own not in ("lib", "main"):
            yield f"{path.as_posix()} has no layer; add {own} to tools/lint/ticketingd_layers.py"


if __name__ == "__main__":
    raise SystemExit("\n".join(problems()) or 0)
