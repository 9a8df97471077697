"""Tests that deleting a large file doesn't block the log or damage other data."""

import os
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from threading import Event, current_thread, main_thread
from typing import Any

import pytest
from ticketing_conformance.polling import WAIT_S
from ticketing_server.driver.disk.real_directory import RealDirectory
from ticketing_server.driver.disk.space import Space
from ticketing_server.storage.store import MIB


@pytest.fixture
def directory(tmp_path: Path) -> Iterator[RealDirectory]:
    (tmp_path / "large").write_bytes(bytes(7 * MIB))
    with closing(RealDirectory(tmp_path)) as opened:
        yield opened


def delete(directory: RealDirectory) -> None:
    """Delete the large file, then call `create`, which waits until the space has been freed."""
    directory.unlink("large")
    assert "large" not in directory.list()
    directory.create("next", size=0)


def test_space_is_freed_gradually_in_the_background_once_the_deletion_is_durable(
    directory: RealDirectory, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Freeing it at once could stall the log's syncs.

    If the file shrank before its deletion was durable, a power cut could bring a part of it back.
    """
    synced: list[object] = []
    large = (tmp_path / "large").stat()

    def fdatasync(fd: int) -> None:
        assert current_thread() is not main_thread()
        if os.path.samestat(os.fstat(fd), large):
            synced.append(os.fstat(fd).st_size // MIB)

    monkeypatch.setattr(os, "fsync", lambda _fd: synced.append("directory"))
    monkeypatch.setattr(os, "fdatasync", fdatasync)
    delete(directory)
    assert synced == ["directory", 5, 3, 1]


def test_the_next_segment_waits_for_deleted_files_only_if_it_needs_their_space(
    directory: RealDirectory, monkeypatch: pytest.MonkeyPatch
) -> None:
    may_free, pieces = Event(), []

    def fdatasync(_fd: int) -> None:
        if current_thread() is not main_thread():
            pieces.append(may_free.wait(WAIT_S / 3))

    monkeypatch.setattr(os, "fdatasync", fdatasync)
    directory.unlink("large")
    space = Space(directory.free_bytes)
    space.reserved_bytes = 0
    directory.create("next", min(MIB, space.for_segment()))
    may_free.set()
    space.reserved_bytes = 1 << 62
    assert (space.for_segment(), pieces) == (0, [True] * 3)


def test_deleting_a_file_leaves_its_hard_links_intact(
    directory: RealDirectory, tmp_path: Path
) -> None:
    """A deleted file is truncated in steps, which must not destroy a backup that shares it."""
    (tmp_path / "backup").hardlink_to(tmp_path / "large")
    delete(directory)
    assert directory.size("backup") == 7 * MIB


def test_a_file_that_is_deleted_during_a_read_is_missing_rather_than_truncated(
    directory: RealDirectory, monkeypatch: pytest.MonkeyPatch
) -> None:
    def open_and_delete(*arguments: Any, **options: Any) -> int:
        monkeypatch.undo()
        fd = os.open(*arguments, **options)
        delete(directory)
        return fd

    monkeypatch.setattr(os, "open", open_and_delete)
    with pytest.raises(FileNotFoundError):
        directory.read("large")
