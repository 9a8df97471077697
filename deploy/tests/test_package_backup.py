"""Tests the script that the package's timer runs to take a backup."""

from __future__ import annotations

import os
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest
from containers import DEPLOY, START_TIMEOUT_S
from ticketing_server.driver.environment import clean_environment
from ticketing_server.testing import ServerProcess


class Backups:
    """A durable ticketingd, and the script that backs it up."""

    def __init__(self, daemon: Path, home: Path) -> None:
        self.daemon, self.home, self.folder = daemon, home, home / "our backups"
        (home / "bin").mkdir()
        (home / "bin/ticketingd").symlink_to(daemon)
        self.start("data")

    def start(self, name: str) -> None:
        self.data, self.address = self.home / name, f"unix:{self.home}/{name}.socket"
        self.server = ServerProcess(data_dir=str(self.data), admin_listen=self.address)
        self.server.program = [str(self.daemon)]
        self.server.start()

    def run(self, code: int = 0, **changed: str) -> str:
        variables = {
            "PATH": f"{self.home}/bin:{os.environ['PATH']}",
            "TICKETING_DATA_DIR": str(self.data),
            "TICKETING_ADMIN_LISTEN": self.address,
            "BACKUP_DIR": str(self.folder),
            "BACKUP_KEEP": "2",
        }
        done = subprocess.run(
            [DEPLOY / "package/backup"],
            env=clean_environment() | variables | changed,
            capture_output=True,
            text=True,
            timeout=START_TIMEOUT_S,
        )
        assert done.returncode == code, done.stderr
        return done.stderr

    def files(self) -> list[str]:
        return sorted(os.listdir(self.folder))


@pytest.fixture
def backups(daemon: Path, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Backups]:
    made = Backups(daemon, tmp_path_factory.mktemp("b"))
    yield made
    made.server.close()


def test_backups_push_out_only_older_ones_of_their_own_cluster(backups: Backups) -> None:
    backups.run()
    (first,) = backups.files()
    assert (backups.folder / first).stat().st_mode & 0o777 == 0o600
    (backups.folder / "notes.snap").touch()
    backups.run()
    backups.run()
    good = backups.files()
    assert (len(good), first in good, good[-1]) == (3, False, "notes.snap")
    backups.server.close()
    backups.start("empty")
    for _ in range(3):
        backups.run()
    assert len(backups.files()) == 5
    assert set(good) <= set(backups.files())


def test_the_new_backup_stays_after_the_clock_was_set_back(backups: Backups) -> None:
    backups.run()
    (first,) = backups.files()
    (backups.folder / first).rename(backups.folder / f"9{first[1:]}")
    backups.run(BACKUP_KEEP="1")
    assert [name[0] for name in backups.files()] == [first[0]]


@pytest.mark.parametrize("step", ["status", "snapshot", "restore"])
def test_nothing_is_removed_if_a_step_fails(backups: Backups, step: str) -> None:
    backups.run()
    before = backups.files()
    (program := backups.home / "bin/ticketingd").unlink()
    program.write_text(f'#!/bin/sh\n[ "$2" != {step} ] || exit 5\nexec "{backups.daemon}" "$@"\n')
    program.chmod(0o755)
    backups.run(5, BACKUP_KEEP="1")
    assert backups.files() == before


def test_wrong_settings_for_backups_are_named(backups: Backups) -> None:
    for name, value, cause in (
        ("BACKUP_KEEP", "0", "BACKUP_KEEP must be a number"),
        ("BACKUP_KEEP", "7 # days", "BACKUP_KEEP must be a number"),
        ("BACKUP_DIR", "~/backups", "must begin with /"),
        ("BACKUP_DIR", f"{backups.home}/bin/../data/backups", "outside the data directory"),
        ("TICKETING_ADMIN_LISTEN", "", "set TICKETING_ADMIN_LISTEN"),
        ("TICKETING_DATA_DIR", "", "only in memory"),
    ):
        assert cause in backups.run(2, **{name: value})
    assert not backups.folder.exists()
