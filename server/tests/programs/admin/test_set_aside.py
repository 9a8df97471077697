"""Tests `set-aside`. test_killed.py interrupts it, and the runbooks use it on a mount point."""

import shlex
import subprocess
from pathlib import Path

import pytest
import ticketing.sync
from ticketing_server.admin.cli.errors import DIRECTORY, USAGE

from tests.programs.admin.stored import BACKUP, files, unpack
from tests.programs.admin_tool import Tool
from tests.programs.servers import Server

MARK = "snapshot-setting-aside"


@pytest.fixture
def data(tmp_path: Path) -> Path:
    return unpack("0985f19c/durable", tmp_path / "it's data")


def words(data: Path) -> tuple[str, ...]:
    return "set-aside", "--data-dir", str(data), "--yes"


@pytest.mark.slow
def test_a_server_starts_empty_and_the_old_files_stay_usable(
    program: list[str], tool: Tool, tmp_path: Path
) -> None:
    def is_held(path: Path) -> bool:
        with (
            Server(program, data_dir=str(path)) as server,
            ticketing.sync.connect(server.url) as client,
        ):
            assert "is in use by another process" in tool.refusal(DIRECTORY, *words(path))
            ticket = client.try_acquire("key", lease=600)
            return ticket is None or not ticket.hand_over()

    data = tmp_path / "data"
    assert [is_held(data), is_held(data)] == [False, True]
    tool.output(*words(data))
    assert not is_held(data)
    assert is_held(data / "set-aside/1")
    assert "directly above" in tool.refusal(DIRECTORY, *words(tmp_path))


def test_only_yes_moves_the_files_and_each_run_has_its_own_folder(tool: Tool, data: Path) -> None:
    (data / "identity").write_text("damaged")
    (data / "lost+found").mkdir()
    before = files(data)
    said = tool.refusal(USAGE, *words(data)[:-1])
    assert said.startswith(f"{len(before) - 1} files would move to {str(data / 'set-aside/1')!r}")
    assert files(data) == before

    del before["lock"]
    moved = tool.from_json(*words(data))
    assert moved == {"moved_to": str(data / "set-aside/1"), "files": sorted(before)}
    assert sorted(path.name for path in data.iterdir()) == ["lock", "lost+found", "set-aside"]
    assert tool.from_json(*words(data)) == {"moved_to": None, "files": []}
    tool.output("restore", "--snapshot", BACKUP, "--data-dir", str(data))
    assert tool.output(*words(data)).endswith(f" files to {data}/set-aside/2\n")
    assert files(data / "set-aside/1") == before


def test_a_wrong_path_is_left_alone(tool: Tool, tmp_path: Path) -> None:
    assert tool.output(*words(tmp_path / "absent")).startswith("nothing to set aside: ")
    (tmp_path / "notes").touch()
    assert "is not a data directory" in tool.refusal(DIRECTORY, *words(tmp_path))
    assert [path.name for path in tmp_path.iterdir()] == ["notes"]


def test_nothing_is_overwritten_or_moved_through_a_link(
    tool: Tool, data: Path, tmp_path: Path
) -> None:
    (data / "set-aside").symlink_to(tmp_path)
    assert "is a link or a file" in tool.refusal(DIRECTORY, *words(data))
    (data / "set-aside").unlink()
    unpack("0985f19c/cluster/0", data / "set-aside/1")
    (data / MARK).touch()
    before = files(data)
    assert "already has a file 'identity'" in tool.refusal(DIRECTORY, *words(data))
    assert files(data) == before


@pytest.mark.slow
def test_a_half_moved_directory_is_refused_with_the_command_that_finishes(
    program: list[str], tool: Tool, data: Path
) -> None:
    (data / MARK).touch()
    (data / "set-aside/1").mkdir(parents=True)
    (data / "identity").rename(data / "set-aside/1/identity")
    for command in (["recover", "--yes"], ["grow"], ["restore", "--snapshot", BACKUP]):
        assert "was interrupted" in tool.refusal(DIRECTORY, *command, "--data-dir", str(data))
    hint = Server(program, data_dir=str(data)).refusal().partition("To finish, run: ")[2]
    subprocess.run(shlex.split(hint), check=True)
    assert sorted(path.name for path in data.iterdir()) == ["lock", "set-aside"]
