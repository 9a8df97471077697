"""Tests the offline commands with dry runs, other people's files, and interruptions."""

import bz2
import gzip
import lzma
import os
import signal
import subprocess
from pathlib import Path

import pytest
from ticketing_conformance.polling import WAIT_S
from ticketing_server.admin.cli.errors import DIRECTORY, DISK, USAGE
from ticketing_server.protocol.formats_gen import SNAPSHOT_MAGIC

from tests.programs.admin.stored import BACKUP, files, state_of, unpack
from tests.programs.admin_tool import Tool
from tests.programs.refusals import strace
from tools.testing.small_disks import small_disk

NODE = "0985f19c/cluster/1"
SNAPSHOT = f"snapshot-{9:020}-0123abcd"
RESTORE = ["restore", "--snapshot", BACKUP]


@pytest.mark.parametrize("name", ["recover", "set-aside"])
def test_a_dry_run_changes_nothing(tool: Tool, name: str, tmp_path: Path) -> None:
    data = unpack(NODE, tmp_path / "data")
    (data / "lock").unlink()
    for file in ("snapshot-2026-12-30.snap", SNAPSHOT, "identity.tmp"):
        (data / file).write_text("something")

    def changed_at() -> dict[Path, int]:
        return {path: path.stat().st_ctime_ns for path in (data, *data.iterdir())}

    before, times = files(data), changed_at()
    assert "add --yes" in tool.refusal(USAGE, name, "--data-dir", str(data))
    assert changed_at() == times
    assert files(data) == before


def test_a_store_deletes_only_the_names_that_it_makes(tool: Tool, tmp_path: Path) -> None:
    data = unpack(NODE, tmp_path / "data")
    others = {"snapshot-2026-12-30.snap", "snapshot-1-20261230", f"{SNAPSHOT}.snap", "notes.tmp"}
    others |= {f"torn-{number}-1" for number in range(5)}
    own = {SNAPSHOT, f"{SNAPSHOT}.tmp", "identity.tmp", "replaced.tmp", f"torn-{1:012}-512.tmp"}
    for name in others | own:
        (data / name).write_text("something")
    # Old `torn-` files are deleted only when there is a new one.
    segment = max(data.glob("wal-*"))
    content = bytearray(segment.read_bytes())
    content[len(content.rstrip(b"\0")) - 1] ^= 0xFF
    segment.write_bytes(content)
    tool.output("recover", "--data-dir", str(data), "--yes")
    assert files(data).keys() & (others | own) == others
    assert list(data.glob("torn-0000*"))


@pytest.mark.slow
@pytest.mark.skipif(os.geteuid() != 0, reason="only root can give files away")
@pytest.mark.parametrize(
    ("words", "name", "call"),
    [
        (RESTORE, "INT", "flock"),
        (RESTORE, "INT", "/chown"),
        (RESTORE, "TERM", "/^rename"),
        (RESTORE, "HUP", "/^rename"),
        (["recover", "--yes"], "INT", "/^rename"),
    ],
)
def test_an_interrupted_command_hands_over_its_files(
    tool: Tool, words: list[str], name: str, call: str, tmp_path: Path
) -> None:
    data = tmp_path if words == RESTORE else unpack(NODE, tmp_path / "data")
    for path in (data, *data.iterdir()):
        os.chown(path, 12_345, -1)
    before = state_of(data)
    # A test that runs in the background inherits ignored signals.
    tracer = ["env", "--default-signal", "PYTHONDONTWRITEBYTECODE=1"]
    tracer += strace(call, f"signal={name}:when=2")
    done = subprocess.run([*tracer, *tool.command(), *words, "--data-dir", data], timeout=WAIT_S)
    assert {path.stat().st_uid for path in data.iterdir()} == {12_345}
    if name != "HUP":
        number = signal.Signals[f"SIG{name}"]
        assert done.returncode in (128 + number, -number)
    if call == "flock":
        assert state_of(data) == before


def test_a_compressed_backup_is_named_as_such(tool: Tool, tmp_path: Path) -> None:
    file, data = tmp_path / "backup", tmp_path / "data"
    for name, module in (("gzip", gzip), ("bzip2", bz2), ("xz", lzma)):
        file.write_bytes(module.compress(Path(BACKUP).read_bytes()))
        assert tool.refusal(
            DIRECTORY, "restore", "--snapshot", str(file), "--data-dir", str(data)
        ) == (f"--snapshot: {str(file)!a} is compressed; unpack it first with `{name} -d`")
    assert not data.exists()


@pytest.mark.parametrize(
    ("script", "cause"),
    [
        ('"$@" /dev/zero', "its header doesn't match"),
        ('cat /dev/zero | "$@" -', "its header doesn't match"),
        ('truncate -s 4G file; "$@" file', "its header doesn't match"),
        ('cat "$BACKUP" /dev/zero | "$@" -', "damaged"),
        ('cat "$BACKUP" > file; truncate -s 4G file; "$@" file', "damaged"),
        ('cat header > file; truncate -s 4G file; "$@" - < file', "damaged"),
        ('cat header /dev/zero | "$@" -', "from a pipe can have at most 4 GiB"),
        ('cat header /dev/zero | "$@" /dev/stdin', "from a pipe can have at most 4 GiB"),
    ],
    ids=["device", "pipe", "file", "endless-tail", "long-tail", "wrong-size", "huge", "named"],
)
def test_a_huge_file_is_refused_by_its_beginning(
    tool: Tool, script: str, cause: str, tmp_path: Path
) -> None:
    (tmp_path / "header").write_bytes(SNAPSHOT_MAGIC + b"\x01" * 100)
    words = [*tool.command(), "restore", "--data-dir", "data", "--snapshot"]
    done = subprocess.run(
        ["sh", "-c", f"ulimit -v {1 << 20}; {script}", "sh", *words],
        cwd=tmp_path,
        env={**os.environ, "BACKUP": BACKUP},
        capture_output=True,
        text=True,
        timeout=WAIT_S,
    )
    assert done.returncode == DIRECTORY, done.stderr
    assert cause in done.stderr
    assert not (tmp_path / "data").exists()


@pytest.mark.slow
@pytest.mark.parametrize(
    ("command", "inodes"),
    [([*RESTORE, "--data-dir"], 3), (["snapshot", "--address=unix:/no/server"], 1)],
    ids=["restore", "snapshot"],
)
def test_a_disk_without_inodes_is_named_as_such(
    tool: Tool, command: list[str], inodes: int, tmp_path: Path
) -> None:
    with small_disk(tmp_path / "disk", 64, files=inodes) as disk:
        words = [*disk.prefix, *tool.command(), *command, tmp_path / "disk/data"]
        done = subprocess.run(words, capture_output=True, text=True, timeout=WAIT_S)
    assert done.returncode == DISK
    assert "no free inodes" in done.stderr


def test_an_empty_variable_is_not_the_current_directory(
    tool: Tool, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    for words in (RESTORE, ["recover", "--yes"], ["grow"], ["set-aside", "--yes"]):
        assert "--data-dir: must be a path" in tool.refusal(USAGE, *words, "--data-dir", "")
    assert not files(tmp_path)


@pytest.mark.parametrize("words", [["recover"], ["grow"], ["set-aside", "--yes"], RESTORE])
def test_a_dangling_link_is_named(tool: Tool, words: list[str], tmp_path: Path) -> None:
    (tmp_path / "data").symlink_to("unmounted")
    assert "is a link to unmounted" in tool.refusal(
        DIRECTORY, *words, f"--data-dir={tmp_path}/data"
    )
