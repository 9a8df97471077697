"""Tests that other users can't read a new secret."""

import os
import stat
import subprocess
from pathlib import Path

import pytest
from ticketing_conformance.polling import WAIT_S


@pytest.mark.parametrize(("before", "after"), [(0o644, 0o640), (0o666, 0o660), (0o600, 0o600)])
def test_other_users_lose_access_to_a_file(
    program: list[str], before: int, after: int, tmp_path: Path
) -> None:
    path = tmp_path / "secret"
    with path.open("w") as file:
        path.chmod(before)
        subprocess.run([*program, "secret"], stdout=file, check=True, timeout=WAIT_S)
    assert stat.S_IMODE(path.stat().st_mode) == after
    assert len(path.read_text()) > 40


def test_a_pipe_keeps_its_mode(program: list[str], tmp_path: Path) -> None:
    path = tmp_path / "pipe"
    os.mkfifo(path)
    path.chmod(0o666)
    with path.open("r+b", buffering=0) as pipe:
        subprocess.run([*program, "secret"], stdout=pipe, check=True, timeout=WAIT_S)
        assert len(pipe.read(99)) > 40
    assert stat.S_IMODE(path.stat().st_mode) == 0o666
