"""Creates small disks, so that tests can make a cluster node run out of space.

Each disk is a tmpfs file system. Mounting one requires Linux and root privileges.
"""

import os
import shutil
import subprocess
from pathlib import Path

FILLER = "filler"
CHUNK = 256 * 1024


class NoDisk(Exception):
    """Raised if this machine can't create the size-limited disks for disk-full tests.

    The message gives the reason.
    """


def missing() -> str:
    """Check whether this machine can create size-limited test disks.

    Return an empty string if it can, or an explanation if it can't.
    """
    if os.geteuid() != 0 or shutil.which("mount") is None:
        return "mounting a tmpfs requires root and the mount command"
    return ""


class SmallDisk:
    """A tmpfs file system of a few MiB."""

    def __init__(self, path: Path, mebibytes: int) -> None:
        if reason := missing():
            raise NoDisk(reason)
        self.path = path
        path.mkdir(parents=True, exist_ok=True)
        command = ["mount", "-t", "tmpfs", "-o", f"size={mebibytes}m", "tmpfs", str(path)]
        done = subprocess.run(command, capture_output=True, timeout=20, check=False)
        if done.returncode:
            raise NoDisk(done.stderr.decode("utf-8", "replace").strip())

    def fill(self) -> None:
        """Use up all remaining space on the disk."""
        with (self.path / FILLER).open("ab", buffering=0) as file:
            size = CHUNK
            while size:
                try:
                    file.write(b"\0" * size)
                except OSError:
                    size //= 2

    def free(self) -> None:
        """Free the space that `fill` used up."""
        (self.path / FILLER).unlink(missing_ok=True)

    def close(self) -> None:
        """Unmount the file system."""
        command = ["umount", "--lazy", str(self.path)]
        subprocess.run(command, capture_output=True, timeout=20, check=False)
