"""Tests that writes to an `OverlayDirectory` leave the real files unchanged.

It must still be possible to read the written data back.
"""

from pathlib import Path

import pytest
from ticketing_server.driver.disk.overlay_directory import OverlayDirectory
from ticketing_server.driver.disk.real_directory import RealDirectory
from ticketing_server.storage.directory import put


def test_an_overlay_shows_its_changes_but_leaves_the_real_files_alone(tmp_path: Path) -> None:
    (tmp_path / "kept").write_bytes(b"0123")
    (tmp_path / "gone").write_bytes(b"x")
    directory = OverlayDirectory(RealDirectory(tmp_path, only_check=True))
    assert directory.label == str(tmp_path)
    directory.write_at("kept", offset=2, data=b"ab")
    directory.write_at("kept", offset=6, data=b"c")
    directory.unlink("gone")
    directory.create("made", size=3)
    put(directory, "put", b"content")
    directory.rename("made", "renamed")
    directory.sync("kept")
    assert directory.list() == ["kept", "put", "renamed"]
    assert directory.read("kept") == b"01ab\0\0c"
    assert [directory.size(name) for name in directory.list()] == [7, 7, 3]
    with pytest.raises(OSError, match="gone"):
        directory.read("gone")
    found = {path.name: path.read_bytes() for path in tmp_path.iterdir()}
    assert found == {"kept": b"0123", "gone": b"x"}
    assert OverlayDirectory(RealDirectory(tmp_path, is_reader=True)).size("kept") == 4
