"""Tests `snapshot`, `restore` and `recover` with a single server."""

import os
import re
import shutil
import subprocess
import time
from contextlib import ExitStack
from pathlib import Path

import pytest
import ticketing.sync
from ticketing_conformance.polling import WAIT_S, eventually
from ticketing_server.admin.cli.errors import DIRECTORY, USAGE
from ticketing_server.cluster import snapshot_file

from tests.programs.admin.stored import BACKUP
from tests.programs.admin_tool import PYTHON_TOOL, Tool, at
from tests.programs.refusals import strace
from tests.programs.servers import Server, ticketingd


def how_to_start(tool: Tool, rest: str) -> str:
    service = "if the node runs as a service, start that instead\n"
    if tool is PYTHON_TOOL:
        return f"start it: ticketing-server {rest}\nticketingd takes the same flags; {service}"
    return f"start it: {ticketingd()[0]} {rest}\n{service}"


@pytest.mark.slow
def test_a_file_left_by_a_killed_backup_does_not_block_the_next(
    program: list[str], tool: Tool, tmp_path: Path
) -> None:
    backup = tmp_path / "backup"
    first = Server(program, admin_listen="127.0.0.1:0", data_dir=str(tmp_path / "data"))
    with first as server, ticketing.sync.connect(server.url) as client:
        client.acquire("key").release()
        words = ("snapshot", str(backup), *at(server))
        subprocess.run([*strace("fsync", "signal=KILL"), *tool.command(), *words], timeout=WAIT_S)
        assert [path.suffix for path in tmp_path.glob("backup*")] == [".part"]
        tool.output(*words)
    assert backup.exists()


@pytest.mark.slow
def test_a_backup_is_restored_with_new_ids_and_rising_tokens(
    program: list[str], tool: Tool, tmp_path: Path
) -> None:
    backup, copy = tmp_path / "backup", str(tmp_path / "copy")
    first = Server(program, admin_listen="127.0.0.1:0", data_dir=str(tmp_path / "first"))
    with first as server, ticketing.sync.connect(server.url, name="holder") as client:
        kept = client.acquire("kept", lease=600)
        before = tool.from_json("status", *at(server))
        assert (before["state"]["mode"], before["state"]["role"]) == ("durable", "alone")
        assert before["members"] == []
        text = tool.output("snapshot", str(backup), *at(server))
        assert backup.stat().st_mode & 0o777 == 0o600
        size = backup.stat().st_size
        assert text.endswith(f"\nwrote {size} bytes to {backup}\n")
        after_backup = client.acquire("not in the backup").token
        released = tool.from_json("force-release", "kept", str(kept.token), *at(server))["released"]
        assert released["token"] == str(kept.token)
        eventually(lambda: kept.is_lost, "the holder is told")
    meta, replica = snapshot_file.read(backup.read_bytes())
    assert replica.table.counts().tickets == 1
    assert meta.configuration.cluster_id.hex() == before["cluster_id"]

    words = ("restore", "--snapshot", str(backup), "--data-dir", copy)
    text = tool.output(*words, "--restart-grace", "3s")
    assert re.fullmatch(
        rf"restored: 1 tickets and 0 waiters as of entry {meta.index} of term {meta.term}\n"
        r"the new cluster [0-9a-f]{32} has one member so far: node [0-9a-f]{16} in slot 0\n"
        r"its tokens are above \d+\n"
        r"it grants nothing for 3s after its start; old leases of up to 1d may still be running"
        r" then\n" + re.escape(how_to_start(tool, f"--data-dir {copy}")),
        text,
    )
    assert tool.refusal(DIRECTORY, *words).endswith("; choose a new or empty directory")
    with Server(program, admin_listen="127.0.0.1:0", data_dir=copy) as server:
        status = tool.from_json("status", *at(server))
        assert status["node_id"] != before["node_id"]
        assert status["cluster_id"] != before["cluster_id"]
        assert status["tickets"] == 1
        (ticket,) = tool.from_json("tickets", *at(server))["tickets"]
        assert (ticket["token"], ticket["keys"]) == (str(kept.token), ["kept"])
        assert (ticket["connected"], ticket["name"]) == (False, "")
        with ticketing.sync.connect(server.url) as client:
            assert client.try_acquire("free") is None
            begun = time.monotonic()
            granted = client.acquire("free", wait_timeout=WAIT_S)
            assert time.monotonic() - begun > 0.5
            assert granted.token > after_backup


def test_without_a_choice_the_longest_lease_is_waited_out(
    program: list[str], tool: Tool, tmp_path: Path
) -> None:
    backup = tmp_path / "backup"
    settings = {"data_dir": str(tmp_path / "first"), "max_lease": "2m"}
    with Server(program, admin_listen="127.0.0.1:0", **settings) as server:
        status = ("status", *at(server))
        eventually(lambda: tool.from_json(*status)["state"]["index"], "it leads")
        tool.output("snapshot", str(backup), *at(server))
        # Nothing has changed since the last snapshot, so the same file can be reused.
        tool.output("snapshot", str(tmp_path / "again"), *at(server))
        in_use = str(tmp_path / "first")
        words = ("restore", "--snapshot", str(backup), "--data-dir", in_use)
        assert "is in use by another process" in tool.refusal(DIRECTORY, *words)
    words = ("restore", "--snapshot", str(backup), "--data-dir", str(tmp_path / "copy"))
    made = tool.from_json(*words, "--slots", "3", "--slot", "1")
    assert made["restart_grace_ms"] == 120_000
    assert (made["slot"], made["slots"], made["tickets"]) == (1, 3, 0)
    text = tool.output(*words[:-1], str(tmp_path / "other"), "--slots", "3")
    assert text.endswith(
        "\nit grants nothing for 2m after its start, until all old leases have ended"
        + "\n"
        + how_to_start(
            tool,
            f"--data-dir {tmp_path / 'other'} --slot 0 --cluster …"
            "\ndo this on one node only: start the other slots with empty directories, and they"
            " will join it",
        )
    )
    assert tool.refusal(USAGE, *words, "--slot", "1") == (
        "--slot must be 0 to 0 in this cluster (got 1); to change its size, use --slots"
    )


@pytest.mark.skipif(os.geteuid() != 0, reason="only root can give files away")
def test_files_that_root_restores_belong_to_the_owner_of_the_directory(
    program: list[str], tool: Tool, tmp_path: Path
) -> None:
    with Server(program, admin_listen="127.0.0.1:0", data_dir=str(tmp_path / "a")) as server:
        status = ("status", *at(server))
        eventually(lambda: tool.from_json(*status)["state"]["index"], "it leads")
        tool.output("snapshot", str(tmp_path / "backup"), *at(server))
    theirs = tmp_path / "theirs"
    theirs.mkdir()
    os.chown(theirs, 12_345, 12_346)
    precious = tmp_path / "precious"
    precious.touch()
    (theirs / "link").symlink_to(precious)
    backup = str(tmp_path / "backup")
    tool.output("restore", "--snapshot", backup, "--data-dir", str(theirs))
    made = [path for path in theirs.iterdir() if not path.is_symlink()]
    assert {(path.stat().st_uid, path.stat().st_gid) for path in made} == {(12_345, 12_346)}
    assert precious.stat().st_uid == 0


def test_a_restore_accepts_a_path_that_leaves_a_new_folder(tool: Tool, tmp_path: Path) -> None:
    tool.output("restore", "--snapshot", BACKUP, "--data-dir", f"{tmp_path}/new/../data")
    assert (tmp_path / "data/identity").exists()


@pytest.mark.slow
def test_parallel_restores_may_create_the_same_parents(
    tool: Tool, stack: ExitStack, tmp_path: Path
) -> None:
    parent = tmp_path.joinpath(*"abcdefgh")
    # Each call takes long enough for the other restore to find the same folders missing.
    slowly = strace("mkdirat,?mkdir", "delay_enter=100ms")
    words = [*slowly, *tool.command(), "restore", "--snapshot", BACKUP, "--data-dir"]
    restores = [stack.enter_context(subprocess.Popen([*words, parent / it])) for it in "12"]
    assert [restore.wait(WAIT_S) for restore in restores] == [0, 0]


def test_recover_needs_a_data_directory(tool: Tool, tmp_path: Path) -> None:
    nowhere = str(tmp_path / "nowhere")
    assert tool.refusal(DIRECTORY, "recover", "--data-dir", nowhere) == (
        f"{nowhere!a} is not a data directory; --data-dir must belong to a stopped node"
    )
    assert not Path(nowhere).exists()


def test_a_single_server_is_recovered_only_with_a_grace_or_during_a_pause(
    program: list[str], tool: Tool, tmp_path: Path
) -> None:
    alone = str(tmp_path / "alone")
    with Server(program, data_dir=alone) as server, ticketing.sync.connect(server.url) as client:
        client.acquire("key").release()
    recover = ("recover", "--data-dir", alone)
    refusal = (
        f"{alone!a} belongs to a server without a cluster. If it has the server's latest state,"
        " just start it. If it is an older copy, it may lack tickets, so recover it with"
        " --restart-grace and --tokens-above"
    )
    dry_run = (
        r"the server has 0 tickets as of entry \d+ of term \d+\. First make sure that no server"
        r" runs on another copy of this directory, because both could grant the same locks\. Then"
        r" add --yes"
    )
    for words in ([], ["--yes"], ["--yes", "--tokens-above", "7"]):
        assert tool.refusal(DIRECTORY, *recover, *words) == refusal
    before = {path: path.read_bytes() for path in Path(alone).iterdir()}
    assert re.fullmatch(dry_run, tool.refusal(USAGE, *recover, "--restart-grace", "1h"))
    assert {path: path.read_bytes() for path in Path(alone).iterdir()} == before

    assert tool.from_json(*recover, "--yes", "--restart-grace", "0")["restart_grace_ms"] == 0
    assert tool.refusal(DIRECTORY, *recover, "--yes") == refusal

    tool.output(*recover, "--yes", "--restart-grace", "1h")
    assert re.fullmatch(dry_run, tool.refusal(USAGE, *recover))
    assert tool.from_json(*recover, "--yes")["restart_grace_ms"] == 86_400_000


@pytest.mark.slow
def test_a_recovered_copy_waits_for_the_leases_that_it_lacks(
    program: list[str], tool: Tool, tmp_path: Path
) -> None:
    original, copy, lease_s = str(tmp_path / "original"), str(tmp_path / "copy"), 4
    with Server(program, data_dir=original) as server, ticketing.sync.connect(server.url) as client:
        client.acquire("key").release()
    shutil.copytree(original, copy)
    with Server(program, data_dir=original) as server, ticketing.sync.connect(server.url) as client:
        # The margin is beyond any token that the clock would give.
        above = client.acquire("key", lease=lease_s).token + 10**14
    words = ("--restart-grace", f"{lease_s}s", "--tokens-above", str(above), "--yes")
    text = tool.output("recover", "--data-dir", copy, *words)
    assert text.endswith(how_to_start(tool, f"--data-dir {copy}"))
    started_s = time.monotonic()
    with Server(program, data_dir=copy) as server, ticketing.sync.connect(server.url) as client:
        assert client.acquire("key", wait_timeout=WAIT_S).token > above
        assert time.monotonic() >= started_s + lease_s
