"""Checks that each module of `ticketingd` uses only the layers below its own."""

import re
from collections.abc import Iterator
from pathlib import Path

SOURCES = Path(__file__).parents[2] / "server/engine/ticketingd/src"
# The layers of each folder, from the top down. The modules of one layer may not use each other, and
# a folder's `mod.rs` is above them all. A folder that isn't listed counts as one module.
LAYERS = {
    "": (
        "lib main",
        "cli",
        "admin_cli banner certificates environment",
        "driver",
        "http",
        "console",
        "status metrics",
        "admin",
        "backend settings",
        "failure",
    ),
    "driver": ("start", "server", "reloading", "clients http", "core", "node", "os"),
    "driver/clients": ("pace queues",),
    "driver/http": ("admin web", "console"),
    "driver/node": (
        "node_driver",
        "node_health open_node real_io snapshot_waiters",
        "cut_log network_health",
        "disk peers",
    ),
    "driver/os": (
        "listener signals",
        "shortage socket threads",
        "memory source system",
        "steady_clock",
    ),
    "driver/reloading": ("reloader", "files"),
}
_DEPTHS = {
    folder: {name: depth for depth, layer in enumerate(layers) for name in layer.split()}
    for folder, layers in LAYERS.items()
}
_GROUP = re.compile(r"([\w:]+::)\{([^{}]*)\}")


def _expand_group(group: re.Match[str]) -> str:
    """Turn `a::{b, c}` into `a::b,a::c`."""
    prefix, names = group.groups()
    return ",".join(prefix + name.strip() for name in names.split(","))


def _paths(text: str, module: list[str]) -> Iterator[list[str]]:
    """Yield each path that a module's text names, starting at the crate's root."""
    code = re.sub(r"^\s*//.*", "", text, flags=re.MULTILINE)
    while _GROUP.search(code):
        code = _GROUP.sub(_expand_group, code)
    inside = module
    for line in code.splitlines():
        if inline := re.match(r"(?:pub\S* )?mod (\w+) \{$", line):
            inside = [*module, inline[1]]
        elif line == "}":
            inside = module
        for start, rest in re.findall(r"\b(crate::|(?:super::)+)([\w:*]*)", line):
            base = [] if start == "crate::" else inside[: -start.count("super")]
            yield base + [name for name in rest.split("::") if name]


def _problems_of(module: list[str], paths: list[list[str]]) -> Iterator[str]:
    for level, own in enumerate(module):
        folder = module[:level]
        if (depths := _DEPTHS.get("/".join(folder))) is None:
            return
        if own not in depths:
            yield f"has no layer; add {own} to tools/lint/ticketingd_layers.py"
            return
        names = {path[level] for path in paths if path[:level] == folder and path[level:]}
        for used in sorted(names - {own}):
            # All modules may use what `lib.rs` itself defines.
            if (folder or used in depths) and depths.get(used, -1) <= depths[own]:
                yield f"uses {used}, which is not below {own}"


def problems(sources: Path = SOURCES) -> Iterator[str]:
    """Yield a message for each use of a module that isn't lower, and each file without a layer."""
    for file in sorted(sources.rglob("*.rs")):
        path = file.relative_to(sources)
        module = [part for part in path.with_suffix("").parts if part != "mod"]
        for problem in _problems_of(module, list(_paths(file.read_text("utf-8"), module))):
            yield f"{path.as_posix()} {problem}"


if __name__ == "__main__":
    raise SystemExit("\n".join(problems()) or 0)
