"""Makes a server store a snapshot, and damages the file."""

import re
from pathlib import Path

import pytest
from ticketing_conformance.polling import eventually

from tests.programs.admin_tool import back_up
from tests.programs.servers import Server


def flip(file: Path) -> None:
    data = bytearray(file.read_bytes())
    data[len(data) // 2] ^= 1
    file.write_bytes(data)


def cut_short(file: Path) -> None:
    file.write_bytes(file.read_bytes()[:-1])


EACH_DAMAGE = pytest.mark.parametrize("spoil", [flip, cut_short, Path.unlink])


def stored_snapshot(server: Server, folder: Path) -> Path:
    """Take a snapshot, and return its file once the server no longer has it in memory."""
    back_up(server, folder.with_name("first backup"))
    counted = re.compile(r"\nticketing_snapshot_duration_seconds_count [1-9]")
    eventually(lambda: counted.search(server.get("/metrics")), "it is stored")
    (file,) = folder.glob("snapshot-*")
    return file
