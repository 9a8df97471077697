"""Gives a mount namespace its own /tmp.

Servers in different network namespaces may have the same address. With a shared /tmp, they would
wait for each other's notes.
"""

import os
import shlex
import sys
from pathlib import Path

_TMP = Path("/tmp")


def private_tmp(*shared: str | Path) -> str:
    """Return shell commands that mount an empty /tmp, which still has these paths and our code."""
    ours = (__file__, sys.prefix, sys.base_prefix, os.environ.get("TICKETINGD", "/"))
    paths = (Path(path).absolute() for path in (*shared, *ours))
    tops = {path.parts[2] for path in paths if _TMP in path.parents}
    steps = ["mount --rbind /tmp /mnt", "mount -t tmpfs none /tmp"]
    for top in map(shlex.quote, sorted(tops)):
        steps += [f"mkdir /tmp/{top}", f"mount --rbind /mnt/{top} /tmp/{top}"]
    return " && ".join([*steps, "umount --lazy /mnt"])
