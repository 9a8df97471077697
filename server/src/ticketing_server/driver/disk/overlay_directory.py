"""A data directory overlay that reads from disk but keeps all changes in memory.

This lets the server do a dry run of its startup without modifying any files.
"""

import builtins

from ticketing_server.storage.directory import Directory


class OverlayDirectory:
    """Implements `directory.Directory`, but keeps all changes in memory."""

    def __init__(self, below: Directory) -> None:
        """`below` is the directory to read from."""
        self._below = below
        self._changed: dict[str, bytearray] = {}
        self._names = set(below.list())

    @property
    def label(self) -> str:
        """The directory name to show in messages."""
        return self._below.label

    def list(self) -> builtins.list[str]:
        """Return the names of all files."""
        return sorted(self._names)

    def size(self, name: str) -> int:
        """Return the size of a file in bytes."""
        changed = self._changed.get(name)
        return self._below.size(name) if changed is None else len(changed)

    def read(self, name: str) -> bytes:
        """Return a file's contents."""
        if name not in self._names:
            raise FileNotFoundError(name)
        changed = self._changed.get(name)
        return self._below.read(name) if changed is None else bytes(changed)

    def create(self, name: str, size: int) -> None:
        """Create a zero-filled in-memory file of `size` bytes."""
        self._changed[name] = bytearray(size)
        self._names.add(name)

    def write_at(self, name: str, offset: int, data: bytes) -> None:
        """Overwrite part of an in-memory copy of the file."""
        if name not in self._changed:
            self._changed[name] = bytearray(self.read(name))
        content = self._changed[name]
        content.extend(bytes(max(0, offset - len(content))))
        content[offset : offset + len(data)] = data

    def sync(self, name: str) -> None:
        """Do nothing, because nothing is written to disk."""

    def rename(self, name: str, to: str) -> None:
        """Rename a file."""
        self._changed[to] = bytearray(self.read(name))
        self.unlink(name)
        self._names.add(to)

    def unlink(self, name: str) -> None:
        """Remove a file."""
        self._changed.pop(name, None)
        self._names.remove(name)

    def sync_directory(self) -> None:
        """Do nothing, because no files are created, renamed or deleted."""
