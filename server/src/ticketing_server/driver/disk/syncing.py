"""Flushes files and directories to permanent storage."""

import errno
import os
import sys
import time

# The commands must load on Windows, to say that they don't run there.
if sys.platform != "win32":
    import fcntl

_SLOW_S = 0.2
_GROWTH = 4
_UNSUPPORTED = (errno.ENOTSUP, errno.EINVAL, errno.ENOTTY)


def sync_data(fd: int) -> None:
    """Wait until a file's contents would survive a power failure."""
    if hasattr(fcntl, "F_FULLFSYNC") or not hasattr(os, "fdatasync"):
        _sync_all(fd)
    else:
        os.fdatasync(fd)


def sync_folder(fd: int) -> None:
    """Wait until the names in a folder would survive a power failure."""
    try:
        _sync_all(fd)
    except OSError as error:
        if error.errno not in (errno.EINVAL, errno.ENOTSUP):
            raise
        raise OSError(
            error.errno,
            f"its file system can't sync a folder ({error.strerror}), so a power failure could lose"
            " files. Use a local disk or a block volume",
        ) from None


def _sync_all(fd: int) -> None:
    """Wait until a file or directory, with its metadata, would survive a power failure."""
    # On macOS, `fsync` leaves the data in the drive's cache.
    if (full := getattr(fcntl, "F_FULLFSYNC", None)) is not None:
        try:
            fcntl.fcntl(fd, full)
        except OSError as error:
            # Some network file systems lack the call. Any other error means that data was lost.
            if error.errno not in _UNSUPPORTED:
                raise
        else:
            return
    os.fsync(fd)


class Pace:
    """Syncs a large write in pieces, so that no single sync delays the log for long.

    If each sync is slow, many small pieces would take minutes, so the pieces then grow.
    """

    def __init__(self, fd: int, piece: int) -> None:
        """`piece` is the size of the first piece, in bytes."""
        self._fd = fd
        self._piece = piece
        self._unsynced = 0

    def changed(self, size: int) -> None:
        """Record that `size` bytes have changed, and sync them if they complete a piece."""
        self._unsynced += size
        if self._unsynced < self._piece:
            return
        self._unsynced = 0
        begun_s = time.monotonic()
        sync_data(self._fd)
        if time.monotonic() - begun_s >= _SLOW_S:
            self._piece *= _GROWTH
