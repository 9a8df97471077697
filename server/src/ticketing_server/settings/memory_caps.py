"""Finds out how much memory the operating system allows this process."""

import sys
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

# The commands must load on Windows, to say that they don't run there.
if sys.platform != "win32":
    import resource

_UNLIMITED = 1 << 62
"""Version 1 of cgroups writes "no limit" as a number above this one."""


class Cap(NamedTuple):
    """A limit on memory, in bytes."""

    size: int
    source: str
    is_address_space: bool = False
    """Whether memory that is reserved but never used counts too."""


def lowest() -> Cap | None:
    """Return the lowest limit on this process's memory, if it has any."""
    return min(of_container() + of_process(), default=None)


def of_process() -> list[Cap]:
    """Return the resource limits on this process's memory."""
    kinds = {"ulimit -v": resource.RLIMIT_AS, "ulimit -d": resource.RLIMIT_DATA}
    sizes = {source: resource.getrlimit(kind)[0] for source, kind in kinds.items()}
    return [Cap(size, source, True) for source, size in sizes.items() if 0 <= size < _UNLIMITED]


def of_container(root: Path = Path("/")) -> list[Cap]:
    """Return the memory limits of this process's cgroup and of the groups above it."""
    caps = []
    for path in _limit_files(root):
        # Version 2 writes "no limit" as `max`.
        with suppress(OSError, ValueError):
            text = path.read_text()
            if path.name == "memory.stat":
                text = text.partition("hierarchical_memory_limit ")[2].partition("\n")[0]
            if (size := int(text)) < _UNLIMITED:
                caps.append(Cap(size, "the container"))
    return caps


def _limit_files(root: Path) -> Iterator[Path]:
    try:
        lines = (root / "proc/self/cgroup").read_text(errors="surrogateescape").splitlines()
    except OSError:
        return
    for line in lines:
        controllers, _, group = line.partition(":")[2].partition(":")
        if "memory" in controllers.split(","):
            mount = root / "sys/fs/cgroup/memory"
            # The second file is all that a container sees of the limits of its parent groups.
            names = ["memory.limit_in_bytes", "memory.stat"]
        elif not controllers:
            mount = root / "sys/fs/cgroup"
            names = ["memory.max"]
        else:
            continue
        # A container may be told its full path, but have its own group at the top of the mount.
        own = Path(group.lstrip("/"))
        yield from (mount / folder / name for folder in (own, *own.parents) for name in names)
