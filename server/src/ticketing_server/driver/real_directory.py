"""A data directory on a real disk. Only one process can use it at a time."""

from __future__ import annotations

import builtins
import fcntl
import os
from contextlib import ExitStack, suppress
from io import FileIO
from pathlib import Path
from threading import Lock, Thread

from ticketing_server.storage.directory import Refused

_CHUNK = 128 * 1024
"""New files are filled with zeros in chunks of this size.

Using small chunks limits how long this work can delay a log sync.
"""
_ZEROS = bytes(_CHUNK)
_PIECE = 512 * 1024
"""Large files are synced in chunks of this size, so that they don't hold up log syncs."""
_FREED_PIECE = 2 * 1024 * 1024
"""A deleted file's disk space is freed in chunks of this size.

Freeing a whole log segment at once can block the disk for tens of milliseconds.
"""


class RealDirectory:
    """Implements `directory.Directory` for a directory in the file system."""

    def __init__(self, path: str | Path, *, is_reader: bool = False) -> None:
        """Open and lock a directory, creating it if necessary. Raise `Refused` on failure.

        If `is_reader` is true, the directory is opened read-only, and is neither created nor
        locked.
        """
        self.label = os.fspath(path)
        self._files: dict[str, int] = {}
        self._freeing: Thread | None = None
        """The latest thread that frees disk space. Each thread waits for the previous one."""
        self._freeing_lock = Lock()
        try:
            if not is_reader:
                _make(Path(path))
            self._fd = os.open(path, os.O_RDONLY | os.O_DIRECTORY)
        except OSError as error:
            raise Refused(f"data directory {self.label} can't be used: {error.strerror}") from None
        if not is_reader:
            self._hold()

    def _hold(self) -> None:
        try:
            fcntl.flock(self._fd, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except OSError:
            os.close(self._fd)
            raise Refused(
                f"data directory {self.label} is in use by another process. Stop that process, or "
                "choose another directory (--data-dir)"
            ) from None

    def close(self) -> None:
        """Close all files, and unlock the directory. Calling this again has no effect."""
        for fd in (*self._files.values(), self._fd):
            if fd >= 0:
                os.close(fd)
        self._files.clear()
        self._fd = -1

    def list(self) -> builtins.list[str]:
        """Return the names of all files."""
        # Ignore entries that aren't files, such as a `lost+found` directory.
        with os.scandir(self._fd) as found:
            return sorted(entry.name for entry in found if entry.is_file())

    def size(self, name: str) -> int:
        """Return the size of a file in bytes."""
        return os.stat(name, dir_fd=self._fd).st_size

    def read(self, name: str) -> bytes:
        """Return a file's contents."""
        with open(os.open(name, os.O_RDONLY, dir_fd=self._fd), "rb", buffering=0) as file:
            data = file.readall()
        # Raise FileNotFoundError if the file was deleted during the read, because `_free` may then
        # have truncated it.
        os.stat(name, dir_fd=self._fd)
        return data

    def create(self, name: str, size: int) -> None:
        """Create a file, and fill it with zeros to reserve the disk space."""
        self._forget(name)
        if self._freeing is not None:
            # If the disk is nearly full, the new file needs the space of the deleted ones.
            self._freeing.join()
        flags = os.O_RDWR | os.O_CREAT | os.O_TRUNC
        fd = os.open(name, flags, 0o600, dir_fd=self._fd)
        try:
            for offset in range(0, size, _CHUNK):
                _write(fd, offset, _ZEROS[: size - offset])
                os.fdatasync(fd)
        finally:
            os.close(fd)

    def write_at(self, name: str, offset: int, data: bytes) -> None:
        """Overwrite part of a file, or append to it."""
        fd = self._file(name)
        if len(data) <= _PIECE:
            _write(fd, offset, data)
            return
        view = memoryview(data)
        for begin in range(0, len(data), _PIECE):
            _write(fd, offset + begin, view[begin : begin + _PIECE])
            os.fdatasync(fd)

    def sync(self, name: str) -> None:
        """Flush a file's contents to disk."""
        os.fdatasync(self._file(name))

    def rename(self, name: str, to: str) -> None:
        """Rename a file."""
        self._forget(name)
        self._forget(to)
        os.rename(name, to, src_dir_fd=self._fd, dst_dir_fd=self._fd)

    def unlink(self, name: str) -> None:
        """Remove a file. If the file is large, its disk space is freed in the background."""
        self._forget(name)
        with ExitStack() as stack:
            file = None
            # If the file can't be opened for writing, its space is freed all at once instead.
            with suppress(OSError):
                if self.size(name) > _FREED_PIECE:
                    file = stack.enter_context(
                        FileIO(os.open(name, os.O_RDWR, dir_fd=self._fd), "r+")
                    )
            os.unlink(name, dir_fd=self._fd)
            if file is None:
                return
            # Make the deletion durable first, or a truncated file could reappear after a crash.
            self.sync_directory()
            with self._freeing_lock:
                thread = Thread(target=_free, args=(file, self._freeing), name="free", daemon=True)
                thread.start()
                self._freeing = thread
            stack.pop_all()

    def sync_directory(self) -> None:
        """Wait until the directory entries are on disk."""
        os.fsync(self._fd)

    def _file(self, name: str) -> int:
        fd = self._files.get(name)
        if fd is None:
            fd = self._files[name] = os.open(name, os.O_RDWR, dir_fd=self._fd)
        return fd

    def _forget(self, name: str) -> None:
        fd = self._files.pop(name, None)
        if fd is not None:
            os.close(fd)


def _make(path: Path) -> None:
    missing = [made for made in (path, *path.parents) if not made.exists()]
    if missing:
        path.mkdir(mode=0o700, parents=True)
    for made in missing:
        fd = os.open(made.parent, os.O_RDONLY | os.O_DIRECTORY)
        try:
            os.fsync(fd)
        finally:
            os.close(fd)


def _free(file: FileIO, previous: Thread | None) -> None:
    """Shrink a deleted file step by step, then close it."""
    if previous is not None:
        previous.join()
    # Errors can be ignored, because closing the file frees any remaining space.
    with suppress(OSError), file:
        status = os.fstat(file.fileno())
        if status.st_nlink:
            return  # The file has another hard link, which may be part of a backup.
        for size in range(status.st_size - _FREED_PIECE, 0, -_FREED_PIECE):
            file.truncate(size)
            os.fdatasync(file.fileno())


def _write(fd: int, offset: int, data: bytes | memoryview) -> None:
    done = os.pwrite(fd, data, offset)
    while done < len(data):
        done += os.pwrite(fd, data[done:], offset + done)
