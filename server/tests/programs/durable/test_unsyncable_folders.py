"""Tests the servers and the offline commands on a share that can sync files, but no folder."""

import errno
import os
from contextlib import closing
from pathlib import Path

import pytest

from tests.programs.admin.stored import BACKUP, files
from tests.programs.admin_tool import Tool
from tests.programs.durable_servers import answer, durable
from tests.programs.servers import run
from tests.programs.system_faults import SystemFaults


def cause(number: int) -> str:
    return (
        f": its file system can't sync a folder ({os.strerror(number)}), so a power failure could"
        " lose files. Use a local disk or a block volume\n"
    )


@pytest.mark.parametrize(
    ("name", "number", "code"),
    [("new", errno.EINVAL, 4), (".", errno.EINVAL, 5), (".", errno.ENOTSUP, 5)],
)
def test_a_server_stops_and_names_the_cause(
    program: list[str], name: str, number: int, code: int, tmp_path: Path
) -> None:
    (share := tmp_path / "share").mkdir()
    with closing(durable(program, share / name)) as server:
        SystemFaults(tmp_path / "faults", server).fail_folder_syncs(number)
        server.begin()
        assert server.wait() == code
    assert server.log.endswith(cause(number))


def test_a_broken_disk_is_not_taken_for_such_a_share(program: list[str], tmp_path: Path) -> None:
    with closing(durable(program, tmp_path / "data")) as server:
        SystemFaults(tmp_path / "faults", server).fail_folder_syncs(errno.EIO)
        server.begin()
        assert server.wait() == 4
    assert server.log.endswith(f"can't be used: {os.strerror(errno.EIO)}\n")


def test_each_offline_command_names_the_cause(
    program: list[str], tool: Tool, tmp_path: Path
) -> None:
    with durable(program, data := tmp_path / "data") as server:
        answer(server, b"key")
    faults = SystemFaults(tmp_path / "faults", server)
    faults.fail_folder_syncs(errno.EINVAL)
    names = files(data).keys()

    def expect_failure(code: int, path: Path, *words: str) -> None:
        done = run(tool.command(), *words, f"--data-dir={path}", **faults.variables)
        assert done.returncode == code, done.stderr
        assert done.stderr.endswith(cause(errno.EINVAL))

    expect_failure(5, data, "set-aside", "--yes")
    assert files(data).keys() == names
    expect_failure(5, data, "recover", "--restart-grace=1s", "--yes")
    expect_failure(5, data, "grow", "--slots=3", "--slot=0")
    expect_failure(4, tmp_path / "new", "restore", f"--snapshot={BACKUP}")
