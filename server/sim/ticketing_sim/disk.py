"""Simulates a data directory. After a crash, unsynced data is kept, lost or corrupted.

`SimDirectory` implements `ticketing_server.storage.directory.Directory`. `sync` makes a file's
contents durable. `sync_directory` makes file creations, renames and deletions durable. Without that
sync, a crash rolls back some of the most recent directory changes, as on a journalling file system.
Within a file, each unsynced sector is kept, lost or corrupted at random.
"""

import errno
from random import Random

SECTOR_BYTES = 512


class Crashed(BaseException):
    """Raised when the machine crashes during a disk operation.

    Only the simulator may catch this exception.
    """


class _File:
    """A simulated file. It tracks both the data that processes see and the data on disk."""

    def __init__(self) -> None:
        self.now = bytearray()
        self.durable = bytearray()
        self.dirty: set[int] = set()

    def touch(self, first: int, end: int) -> None:
        self.dirty.update(range(first // SECTOR_BYTES, -(-end // SECTOR_BYTES)))

    def sync(self) -> None:
        size = len(self.now)
        del self.durable[size:]
        self.durable.extend(bytes(size - len(self.durable)))
        for sector in sorted(self.dirty):
            first = sector * SECTOR_BYTES
            self.durable[first : first + SECTOR_BYTES] = self.now[first : first + SECTOR_BYTES]
        self.dirty.clear()

    def crash(self, random: Random) -> int:
        """Simulate a crash in which each unsynced sector is kept, lost or corrupted.

        Return the number of corrupted sectors.
        """
        torn = 0
        if len(self.now) != len(self.durable) and random.random() < 0.5:
            size = len(self.now)
            del self.durable[size:]
            self.durable.extend(bytes(size - len(self.durable)))
        for sector in sorted(self.dirty):
            first = sector * SECTOR_BYTES
            new = self.now[first : first + SECTOR_BYTES]
            fate = random.random()
            if fate < 0.4:
                continue
            if fate < 0.6:
                new = new[: random.randrange(len(new) + 1)]
                torn += 1
            room = max(0, len(self.durable) - first)
            self.durable[first : first + min(len(new), room)] = new[:room]
        self.dirty.clear()
        self.now = bytearray(self.durable)
        return torn


class SimDirectory:
    """A node's simulated data directory, which persists across crashes and restarts."""

    def __init__(self, random: Random) -> None:
        """Create an empty directory. `random` determines what survives a crash."""
        self._random = random
        self._names: dict[str, _File] = {}
        self._durable_names: dict[str, _File] = {}
        self._unsynced: list[dict[str, _File]] = []
        """A copy of the directory listing after each unsynced change. The oldest comes first."""
        self.steps = 0
        """The number of operations that have modified or synced the disk so far.

        `crash_at` and `fail_at` are compared against this counter.
        """
        self.crash_at: int | None = None
        self.fail_at: int | None = None
        """If set, all writes and syncs fail with EIO once `steps` reaches this value."""
        self.free_bytes: int | None = None
        """The free space, or None if it is unlimited."""
        self.torn = 0

    # Called by the store

    @property
    def label(self) -> str:
        """The directory's name, as shown in messages."""
        return "disk"

    def list(self) -> list[str]:
        """Return the names of all files."""
        return sorted(self._names)

    def size(self, name: str) -> int:
        """Return the size of a file in bytes."""
        return len(self._file(name).now)

    def read(self, name: str) -> bytes:
        """Return the contents of a file."""
        return bytes(self._file(name).now)

    def create(self, name: str, size: int) -> None:
        """Create a zero-filled file of `size` bytes, replacing any file with the same name."""
        self._step()
        self._take_space(size)
        file = _File()
        file.now = bytearray(size)
        file.touch(0, size)
        self._names[name] = file
        self._changed()

    def write_at(self, name: str, offset: int, data: bytes) -> None:
        """Overwrite part of a file, or extend the file."""
        file = self._file(name)
        end = offset + len(data)
        crashes = self._is_crash_step()
        if crashes:
            # The crash may leave the data partially written.
            data = data[: self._random.randrange(len(data) + 1)]
            end = offset + len(data)
        else:
            self._step()
        if end > len(file.now):
            self._take_space(end - len(file.now))
            first = len(file.now)
            file.now.extend(bytes(end - len(file.now)))
            file.touch(first, end)
        file.now[offset:end] = data
        file.touch(offset, end)
        if crashes:
            self._step()

    def sync(self, name: str) -> None:
        """Make a file's contents durable."""
        self._step()
        self._file(name).sync()

    def rename(self, name: str, to: str) -> None:
        """Rename a file, replacing any existing file with the new name."""
        self._step()
        self._names[to] = self._file(name)
        del self._names[name]
        self._changed()

    def unlink(self, name: str) -> None:
        """Delete a file."""
        self._step()
        self._file(name)
        del self._names[name]
        self._changed()

    def sync_directory(self) -> None:
        """Make all directory entries durable."""
        self._step()
        self._durable_names = dict(self._names)
        self._unsynced.clear()

    # Called by the simulator

    def crash(self) -> None:
        """Crash the machine. Unsynced data is kept, lost or corrupted."""
        states = [self._durable_names, *self._unsynced]
        # Files deleted since the last sync may reappear.
        self._durable_names = dict(self._random.choice(states))
        self._names = dict(self._durable_names)
        self._unsynced.clear()
        seen: list[_File] = []
        for name in sorted(self._names):
            file = self._names[name]
            if not any(file is other for other in seen):
                seen.append(file)
                self.torn += file.crash(self._random)
        self.crash_at = None

    def wipe(self) -> None:
        """Delete everything, as if the disk had been replaced."""
        self.__init__(self._random)  # type: ignore[misc]

    def flip(self, name: str, offset: int, bit: int) -> None:
        """Silently corrupt a file by flipping one bit on disk. Reads still succeed."""
        file = self._file(name)
        for content in (file.now, file.durable):
            if offset < len(content):
                content[offset] ^= 1 << bit

    def crash_within(self, steps: int) -> None:
        """Schedule a crash during one of the next `steps` disk operations. Reads don't count."""
        self.crash_at = self.steps + 1 + self._random.randrange(max(1, steps))

    # Counting disk operations

    def _is_crash_step(self) -> bool:
        return self.crash_at is not None and self.steps + 1 >= self.crash_at

    def _step(self) -> None:
        self.steps += 1
        if self.crash_at is not None and self.steps >= self.crash_at:
            raise Crashed
        if self.fail_at is not None and self.steps >= self.fail_at:
            raise OSError(errno.EIO, "the medium gave out")

    def _take_space(self, size: int) -> None:
        if self.free_bytes is None:
            return
        if size > self.free_bytes:
            raise OSError(errno.ENOSPC, "no space left")
        self.free_bytes -= size

    def _file(self, name: str) -> _File:
        file = self._names.get(name)
        if file is None:
            raise FileNotFoundError(errno.ENOENT, "no such file", name)
        return file

    def _changed(self) -> None:
        self._unsynced.append(dict(self._names))
