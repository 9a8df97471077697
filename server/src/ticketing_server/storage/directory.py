"""The file system interface through which the storage layer accesses its directory.

The simulator has its own implementation, so it can simulate a power failure between any two calls.
"""

from collections.abc import Sequence
from typing import Protocol

from ticketing_server.protocol import formats_gen as formats

START_EMPTY = (
    "If the other nodes have a leader, move this directory away and start with an empty one, on"
    " this node only; it then copies their state. The admin command `set-aside` does that, even on"
    " a mount point. Never empty a majority of the nodes, or a server without a cluster, because"
    " held keys would be granted again: use the admin command `recover` on an intact node, or"
    " `restore`"
)
"""The advice for a directory that is beyond repair. Every node may give it at the same time."""
KEEP_NEWER = (
    "Start the newer release again, and keep this directory, because an empty server would grant"
    " held keys again. To go back, restore a backup from before the upgrade"
)
"""The advice for a directory that a newer release has written."""


class UnusableDirectory(Exception):
    """Raised if a directory can't be used. The message says why, and what to do about it."""


class Directory(Protocol):
    """A directory. Operating system errors, such as a missing file, are raised as `OSError`.

    After a power failure, any bytes changed since the last `sync` may be intact, lost or damaged.
    Any file creations, renames or deletions since the last `sync_directory` may also be undone.
    """

    @property
    def label(self) -> str:
        """The directory name to show in operator-facing messages."""

    def list(self) -> Sequence[str]:
        """Return the names of all files."""

    def size(self, name: str) -> int:
        """Return the size of a file in bytes."""

    def read(self, name: str) -> bytes:
        """Return a file's contents."""

    def create(self, name: str, size: int) -> None:
        """Create a zero-filled, non-sparse file of `size` bytes, replacing any existing one."""

    def write_at(self, name: str, offset: int, data: bytes) -> None:
        """Write data at the given offset, overwriting or extending the file as needed."""

    def sync(self, name: str) -> None:
        """Flush a file's contents to disk, so that they survive a power failure."""

    def rename(self, name: str, to: str) -> None:
        """Rename a file. An existing file named `to` is replaced atomically."""

    def unlink(self, name: str) -> None:
        """Remove a file."""

    def sync_directory(self) -> None:
        """Flush all file creations, renames and deletions to disk."""


def put(directory: Directory, name: str, content: bytes) -> None:
    """Write a file atomically, so that a crash leaves either the old or new contents."""
    temporary = name + TEMPORARY
    directory.create(temporary, 0)
    directory.write_at(temporary, 0, content)
    directory.sync(temporary)
    directory.rename(temporary, name)
    directory.sync_directory()


TEMPORARY = formats.TEMPORARY_SUFFIX
"""The suffix for temporary files. Any left behind by a crash are removed at startup."""
