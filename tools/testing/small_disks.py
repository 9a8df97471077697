"""Gives a server a disk of its own, which outlasts the server's restarts."""

import shutil
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import NamedTuple

import pytest

MIB = 1 << 20


class Disk(NamedTuple):
    prefix: list[str]
    """The words before a command that must see the disk."""
    inside: Path
    """The path under which this process sees the disk."""

    def used_bytes(self) -> int:
        return shutil.disk_usage(self.inside).used

    def fill(self) -> Path:
        ballast = self.inside / "ballast"
        with suppress(OSError), ballast.open("wb", buffering=0) as file:
            while True:
                file.write(bytes(MIB))
        return ballast


@contextmanager
def small_disk(path: Path, size_mib: int, files: int = 1_000) -> Iterator[Disk]:
    """Mount a disk at a new folder."""
    if shutil.which("unshare") is None:
        pytest.skip("no unshare in PATH")
    path.mkdir()
    mount = f'mount -t tmpfs -o size={size_mib}m,nr_inodes={files} none "$0" && echo && exec cat'
    words = ["unshare", "--map-root-user", "--mount", "sh", "-c", mount, str(path)]
    with subprocess.Popen(words, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as keeper:
        assert keeper.stdout
        if not keeper.stdout.readline():
            pytest.skip("this user can't mount a tmpfs in a namespace")
        enter = ["nsenter", f"--target={keeper.pid}", "--user", "--mount", "--preserve-credentials"]
        try:
            yield Disk(enter, Path(f"/proc/{keeper.pid}/root{path}"))
        finally:
            keeper.kill()


def directory_bound(snapshot_bytes: int) -> int:
    """Return the most space that a data directory takes, as docs/internals/reasons.md says."""
    return 500 * MIB + 14 * snapshot_bytes
