"""Tests the parts of the package that need no real systemd. `deploy/machines` tests the rest."""

from __future__ import annotations

import re
import subprocess
from pathlib import Path

import pytest
from containers import DEPLOY

UNITS = [DEPLOY / folder / "ticketing.service" for folder in ("package", "systemd")]
LINE = "TICKETING_DATA_DIR=/var/lib/ticketing\n"


def test_the_units_differ_only_in_their_program() -> None:
    packaged, by_hand = (unit.read_text().partition("[Unit]")[2] for unit in UNITS)
    assert packaged == by_hand.replace("/usr/local/bin/ticketing-server", "/usr/bin/ticketingd")
    assert "\nExecReload=/usr/bin/ticketingd --check-files\n" in packaged
    # A default directory would be empty on a machine whose own setting got lost.
    assert not re.search(r"(?m)^Environment=|--data-dir", packaged)


@pytest.mark.parametrize(
    ("text", "is_refused"),
    [
        (f"\ufeff{LINE}", True),
        ("\ufeffTICKETING_SECRET=hunter2\r\n", True),
        (f"# A comment\nexport {LINE}", True),
        (f"\tdeclare -x {LINE}", True),
        (f"\u00a0{LINE}", True),
        (LINE.replace("=", "\u200b="), True),
        (f"\ufeff# export A=b\r\n\t {LINE}", False),
        (f"\ufeff\n; export A=b\n{LINE.replace('=', ' = ')}", False),
        ('TICKETING_DATA_DIR="/srv/export a=é"\n', False),
        ((DEPLOY / "package/environment").read_text(), False),
        ((DEPLOY / "systemd/node.env").read_text(), False),
    ],
    ids=lambda it: ascii(it)[:30],
)
def test_the_unit_refuses_a_line_that_systemd_would_drop(
    text: str, is_refused: bool, tmp_path: Path
) -> None:
    (tmp_path / "environment").write_text(text, "utf-8")
    (check,) = re.findall(r"(?m)^ExecStartPre=\+(.*)", UNITS[0].read_text())
    command = check.replace("/etc/ticketing", ".")
    done = subprocess.run(command, shell=True, cwd=tmp_path, capture_output=True)
    assert (done.returncode, b"byte order mark" in done.stdout) == (2 * is_refused, is_refused)
    assert b"hunter2" not in done.stdout
