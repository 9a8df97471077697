"""Tests `restore` and `recover` with corrupt backups and data directories.

Both commands must print a one-line error and exit with code 4.
"""

import os
import shutil
from collections import Counter
from collections.abc import Iterator
from pathlib import Path
from random import Random
from zlib import crc32

import pytest
from ticketing_server.admin.cli.errors import DIRECTORY, DONE
from ticketing_server.cluster import snapshot_file
from ticketing_server.cluster.replica import Replica
from ticketing_server.driver.disk.real_directory import RealDirectory
from ticketing_server.raft.configuration import Configuration, encode_founding
from ticketing_server.raft.messages import FOUND, Entry, HardState, Snapshot
from ticketing_server.raft.saves import Save
from ticketing_server.storage.store import Sizes, Store

from tests.programs.admin_tool import Tool

NODE = 7
CLUSTER = Configuration(b"c" * 16, ((0, NODE), (1, 8), (2, 9)), slots=3)
FOUNDING = Entry(index=1, term=1, kind=FOUND, stamp=5, payload=encode_founding(CLUSTER))
type Capture = pytest.CaptureFixture[str]


def numbers() -> Iterator[int]:
    yield from range(NODE, 100)


def backup(last_token: int = 1) -> bytes:
    replica = Replica()
    replica.apply(FOUNDING)
    replica.table.skip_tokens_to(last_token + 1)
    return snapshot_file.encode(
        Snapshot(index=1, term=1, stamp=5, configuration=CLUSTER), replica.dump()
    )


def exit_code_and_error(tool: Tool, capsys: Capture, *words: str) -> tuple[int, str]:
    """Run a command, and return its exit code and its one-line error message, if any."""
    code = tool.run(words)
    text = capsys.readouterr().err
    assert text.count("\n") == (code != DONE), text
    assert code in (DONE, DIRECTORY), text
    return code, text


def damage(content: bytearray, random: Random) -> None:
    at = random.randrange(len(content))
    kind = random.randrange(4)
    if kind == 0:
        content[at] ^= 1 << random.randrange(8)
    elif kind == 1:
        content[at : at + 4] = random.choice((bytes(4), b"\xff" * 4, random.randbytes(4)))
    elif kind == 2:
        del content[at:]
    else:
        content += random.randbytes(3)


def test_damaged_backup_is_refused(tool: Tool, tmp_path: Path, capsys: Capture) -> None:
    """`restore` rejects a corrupt backup, even if its checksum matches its contents."""
    file, to = tmp_path / "backup", tmp_path / "to"
    words = ("restore", "--snapshot", str(file), "--data-dir", str(to), "--restart-grace", "1d")
    whole = backup()
    seen: Counter[tuple[bool, int]] = Counter()
    random = Random(1)
    for turn in range(100):
        content = bytearray(whole)
        damage(content, random)
        fits = turn % 2 == 0
        if fits:
            content[-4:] = crc32(content[:-4]).to_bytes(4, "big")
        if content == whole:
            continue
        file.write_bytes(content)
        code, _ = exit_code_and_error(tool, capsys, *words)
        seen[fits, code] += 1
        if to.exists():
            shutil.rmtree(to)
    assert seen[False, DONE] == 0
    assert seen[True, DIRECTORY] > 10


def test_backup_without_tokens_to_give_is_refused(
    tool: Tool, tmp_path: Path, capsys: Capture
) -> None:
    """`restore` rejects a backup whose token counter is exhausted.

    Otherwise, the restored server would crash whenever it tried to grant a key.
    """
    file = tmp_path / "backup"
    for last, wanted in ((2**64 - 1, DIRECTORY), (2**63, DONE)):
        file.write_bytes(backup(last))
        to = str(tmp_path / str(wanted))
        code, text = exit_code_and_error(
            tool,
            capsys,
            "restore",
            "--snapshot",
            str(file),
            "--data-dir",
            to,
            "--restart-grace",
            "1d",
        )
        assert code == wanted
        assert code == DONE or f"its last token is {last}" in text


@pytest.mark.parametrize("grace", ["1000000000d", "9223372037s"])
def test_grace_that_no_clock_reaches_is_refused(
    tool: Tool, tmp_path: Path, capsys: Capture, grace: str
) -> None:
    file = tmp_path / "backup"
    file.write_bytes(backup())
    to = str(tmp_path / "to")
    words = ("restore", "--snapshot", str(file), "--data-dir", to, "--restart-grace")
    code, text = exit_code_and_error(tool, capsys, *words, grace)
    assert code == DIRECTORY
    assert "set a shorter --restart-grace" in text
    assert exit_code_and_error(tool, capsys, *words, "1d")[0] == DONE


def test_damaged_directory_is_not_recovered(tool: Tool, tmp_path: Path, capsys: Capture) -> None:
    whole, damaged = tmp_path / "whole", tmp_path / "damaged"
    directory = RealDirectory(whole)
    store = Store.open(directory, numbers(), Sizes(first=32 * 1024, largest=64 * 1024)).store
    store.write(
        [
            Save(
                number=1,
                hard_state=HardState(term=1, vote=NODE),
                snapshot=None,
                entries=(FOUNDING,),
            )
        ]
    )
    store.put_snapshot(Snapshot(index=1, term=1, stamp=5, configuration=CLUSTER), backup())
    for term in range(2, 8):
        store.write([Save(term, HardState(term, NODE), snapshot=None, entries=())])
    directory.close()
    seen: Counter[int] = Counter()
    random = Random(2)
    words = ("recover", "--data-dir", str(damaged), "--yes")
    for _ in range(60):
        shutil.copytree(whole, damaged)
        path = damaged / random.choice(sorted(set(os.listdir(whole)) - {"lock"}))
        content = bytearray(path.read_bytes())
        damage(content, random)
        path.write_bytes(content)
        seen[exit_code_and_error(tool, capsys, *words)[0]] += 1
        shutil.rmtree(damaged)
    assert seen[DIRECTORY] > 20
    shutil.copytree(whole, damaged)
    assert exit_code_and_error(tool, capsys, *words)[0] == DONE
