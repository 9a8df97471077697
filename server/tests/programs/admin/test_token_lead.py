"""Tests `restore` and `recover` with tokens that are ahead of the clock."""

import shutil
import time
from pathlib import Path
from typing import NamedTuple

import pytest
import ticketing.sync
from ticketing_server.admin.cli.errors import USAGE

from tests.programs.admin.stored import BACKUP
from tests.programs.admin_tool import Tool, back_up
from tests.programs.servers import Server

DAY_OF_TOKENS = 86_400_000 << 20
NO_PAUSE = ("--restart-grace", "0")


class Lost(NamedTuple):
    """What is left of a server whose tokens were ahead of the clock."""

    backup: str
    copy: Path
    restored_above: int
    highest: int
    """A token that neither the backup nor the copy knows."""


def take(server: Server) -> int:
    with ticketing.sync.connect(server.url) as client:
        ticket = client.acquire("lead")
        ticket.release()
        return ticket.token


def ahead_by(days: float) -> int:
    return (time.time_ns() // 1_000_000 << 20) + int(days * DAY_OF_TOKENS)


def restore(backup: str, path: Path, above: int = 0) -> tuple[str, ...]:
    words = ("--snapshot", backup, "--slots", "1", "--data-dir", str(path), *NO_PAUSE)
    return "restore", *words, *(("--tokens-above", str(above)) if above else ())


@pytest.fixture
def lost(program: list[str], tool: Tool, tmp_path: Path) -> Lost:
    data, copy, above = tmp_path / "data", tmp_path / "copy", ahead_by(days=1)
    tool.output(*restore(BACKUP, data, above))
    with Server(program, data_dir=str(data)) as server:
        take(server)
    shutil.copytree(data, copy)
    with Server(program, admin_listen="127.0.0.1:0", data_dir=str(data)) as server:
        backup = back_up(server, tmp_path / "backup")
        return Lost(backup, copy, above, take(server))


def test_recovery_keeps_the_lead(program: list[str], tool: Tool, lost: Lost) -> None:
    tool.output("recover", "--data-dir", str(lost.copy), "--yes", *NO_PAUSE)
    with Server(program, data_dir=str(lost.copy)) as server:
        assert lost.highest < take(server) < ahead_by(days=1.01)


def test_a_backup_does_not_tell_the_lead(tool: Tool, lost: Lost, tmp_path: Path) -> None:
    new = tmp_path / "new"
    for above in (0, lost.restored_above):
        refusal = tool.refusal(USAGE, *restore(lost.backup, new, above))
        assert "is ahead of this machine's clock" in refusal
        assert "--tokens-above" in refusal
        assert not new.exists()
    report = tool.from_json(*restore(lost.backup, new, lost.highest))
    assert report["tokens_above"] == str(lost.highest)


def test_a_log_without_an_election_does_not_tell_the_lead(tool: Tool, tmp_path: Path) -> None:
    data, above = tmp_path / "data", ahead_by(days=1)
    assert "ahead of the clock" in tool.output(*restore(BACKUP, data, above))
    recover = ("recover", "--data-dir", str(data), *NO_PAUSE)
    assert "--tokens-above" in tool.refusal(USAGE, *recover, "--yes")
    tool.output(*recover, "--yes", "--tokens-above", str(above + 1))


def test_tokens_behind_the_clock_need_nothing(tool: Tool, tmp_path: Path) -> None:
    assert "ahead" not in tool.output(*restore(BACKUP, tmp_path / "data"))
