"""Tests a real data directory on systems that sync, lock and fail differently."""

import errno
import fcntl
import os
import stat
import time
from contextlib import closing
from itertools import count
from pathlib import Path

import pytest
from ticketing_server.driver.disk.real_directory import RealDirectory
from ticketing_server.storage.directory import UnusableDirectory, put
from ticketing_server.storage.store import MIB

F_FULLFSYNC = 51


def as_on_macos(monkeypatch: pytest.MonkeyPatch, error: int = 0) -> list[str]:
    """Replace the sync calls with those of macOS. Return the list in which they are recorded."""
    calls: list[str] = []

    def full(fd: int, command: int) -> None:
        assert command == F_FULLFSYNC
        if error:
            raise OSError(error, os.strerror(error))
        calls.append("directory" if stat.S_ISDIR(os.fstat(fd).st_mode) else "file")

    monkeypatch.delattr(os, "fdatasync", raising=False)
    monkeypatch.setattr(fcntl, "F_FULLFSYNC", F_FULLFSYNC, raising=False)
    monkeypatch.setattr(fcntl, "fcntl", full)
    monkeypatch.setattr(os, "fsync", lambda fd: calls.append("fsync"))
    return calls


@pytest.mark.parametrize(
    ("error", "expected"),
    [(0, ["directory", "file", "directory", "file"]), (errno.ENOTSUP, ["fsync"] * 4)],
)
def test_macos_flushes_the_drive_cache_if_it_can(
    error: int, expected: list[str], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """On macOS, a plain `fsync` leaves data in the drive's cache, where a power cut loses it."""
    calls = as_on_macos(monkeypatch, error)
    with closing(RealDirectory(tmp_path / "new")) as directory:
        put(directory, "name", b"content")
        directory.create("zeros", size=4_096)
    assert calls == expected


def test_macos_reports_a_failed_flush(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Falling back to `fsync` after an I/O error would report lost data as synced."""
    as_on_macos(monkeypatch, errno.EIO)
    with closing(RealDirectory(tmp_path)) as directory, pytest.raises(OSError, match="Input/"):
        put(directory, "name", b"content")


@pytest.mark.parametrize("error", [0, errno.EBADF])
def test_the_lock_holds_if_only_regular_files_can_be_locked(
    error: int, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """On NFS, locking a directory either fails or is invisible to other machines."""
    flock = fcntl.flock

    def as_on_nfs(fd: int, operation: int) -> None:
        if stat.S_ISREG(os.fstat(fd).st_mode):
            flock(fd, operation)
        elif error:
            raise OSError(error, os.strerror(error))

    monkeypatch.setattr(fcntl, "flock", as_on_nfs)
    with closing(RealDirectory(tmp_path)), pytest.raises(UnusableDirectory, match="in use"):
        RealDirectory(tmp_path)
    RealDirectory(tmp_path).close()


def test_the_lock_excludes_the_first_release_in_both_directions(tmp_path: Path) -> None:
    """That release locks only the directory itself."""
    fd = os.open(tmp_path, os.O_RDONLY)
    try:
        with closing(RealDirectory(tmp_path)), pytest.raises(BlockingIOError):
            fcntl.flock(fd, fcntl.LOCK_EX | fcntl.LOCK_NB)
        fcntl.flock(fd, fcntl.LOCK_EX | fcntl.LOCK_NB)
        with pytest.raises(UnusableDirectory, match="in use"):
            RealDirectory(tmp_path)
    finally:
        os.close(fd)


def test_a_file_system_without_locks_is_named_as_the_cause(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def flock(fd: int, operation: int) -> None:
        raise OSError(errno.ENOLCK, "No locks available")

    monkeypatch.setattr(fcntl, "flock", flock)
    with pytest.raises(UnusableDirectory, match="can't be locked: No locks available"):
        RealDirectory(tmp_path)


def test_a_new_segment_takes_few_syncs_if_each_is_slow(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    syncs: list[int] = []
    with closing(RealDirectory(tmp_path)) as directory, monkeypatch.context() as patch:
        patch.setattr(os, "fdatasync", syncs.append)
        patch.setattr(time, "monotonic", count(0, 2).__next__)
        directory.create("segment", 4 * MIB)
    assert 1 <= len(syncs) <= 4
    assert (tmp_path / "segment").stat().st_size == 4 * MIB
