"""Gives both servers the same data directory, and compares what they do and say."""

import json
import os
import re
import shutil
import subprocess
from collections.abc import Callable
from contextlib import closing
from pathlib import Path

import pytest
from ticketing_conformance.polling import WAIT_S
from ticketing_server import cli
from ticketing_server.protocol import constants_gen as c
from ticketing_server.protocol import formats_gen as f

from tests.patience import wait_until_ready
from tests.plain_client import PlainClient
from tests.programs.admin_tool import PYTHON_TOOL, RUST_TOOL, Tool
from tests.programs.durable.newer_formats import write_newer
from tests.programs.durable_servers import answer, contents, durable, holder_tokens
from tests.programs.flood import release
from tests.programs.marks import starts_both
from tests.programs.released import released_data
from tests.programs.servers import PYTHON, Server, gauge, run, ticketingd
from tools.builds.released import RECORDED
from tools.release.fixtures import (
    FIXTURES,
    SETTINGS,
    TOKENS_ABOVE,
    WRITERS,
    access_settings,
    secret_of,
)

pytestmark = pytest.mark.slow

PORTS = ["--listen=127.0.0.1:0", "--http-listen=off"]
FIRST_SEGMENT = "wal-000000000001"
STOP_FILES = (
    f.RETIRED_FILE,
    f.STOPPED_REPLACED_FILE,
    f.STOPPED_GAVE_WAY_FILE,
    f.STOPPED_COPIED_FILE,
)


def message(stderr: str) -> str:
    """Leave out the program's name and command line, and the quotes that its language prefers."""
    return stderr.partition(": ")[2].partition(" && ")[0].rstrip().replace('"', "'")


def refusal(command: list[str], path: Path, *words: str) -> tuple[int, str]:
    """Return a server's exit code, and its message."""
    done = run(command, *PORTS, f"--data-dir={path}", *words)
    return done.returncode, message(done.stderr)


def both_refuse(
    program: list[str], path: Path, root: Path, capsys: pytest.CaptureFixture[str]
) -> tuple[int, str]:
    """Check that both servers refuse a path alike, and that --check leaves `root` as it is."""
    before = contents(root)
    capsys.readouterr()
    code = cli.main(["--check", *PORTS, f"--data-dir={path}"])
    expected = code, message(capsys.readouterr().err)
    assert code != 0
    assert refusal(program, path, "--check") == expected
    assert contents(root) == before
    assert refusal(program, path) == expected
    return expected


def flip(file: Path, offset: int) -> None:
    with file.open("r+b") as opened:
        opened.seek(offset)
        (byte,) = opened.read(1)
        opened.seek(offset)
        opened.write(bytes([byte ^ 1]))


def snapshot(path: Path) -> Path:
    (file,) = path.glob("snapshot-*")
    return file


DAMAGE: dict[str, Callable[[Path], object]] = {
    "identity damaged": lambda path: flip(path / "identity", 20),
    "identity empty": lambda path: os.truncate(path / "identity", 0),
    "identity missing": lambda path: (path / "identity").unlink(),
    "log missing": lambda path: (path / FIRST_SEGMENT).unlink(),
    "log empty": lambda path: os.truncate(path / FIRST_SEGMENT, 0),
    "log cut": lambda path: os.truncate(path / FIRST_SEGMENT, 3 * f.SECTOR_BYTES),
    "log header damaged": lambda path: flip(path / FIRST_SEGMENT, 2 * f.SECTOR_BYTES + 20),
    "log record damaged": lambda path: flip(path / FIRST_SEGMENT, 2 * f.SECTOR_BYTES + 70),
    "log misnamed": lambda path: (path / FIRST_SEGMENT).rename(path / "wal-000000000002"),
    "snapshot damaged": lambda path: flip(snapshot(path), 100),
    "snapshot missing": lambda path: snapshot(path).unlink(),
    **{name: lambda path, name=name: (path / name).touch() for name in STOP_FILES},
}


@starts_both
@pytest.mark.parametrize("damage", DAMAGE)
def test_a_damaged_or_stopped_directory(
    damage: str, program: list[str], tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    released_data.unpack(RECORDED[-1], "durable", tmp_path, 1)
    DAMAGE[damage](tmp_path)
    before = contents(tmp_path)
    assert both_refuse(program, tmp_path, tmp_path, capsys)[0] == 4
    assert contents(tmp_path) == before | {tmp_path / "lock": b""}


@pytest.mark.parametrize("has_lock", [True, False])
@pytest.mark.parametrize("what", ["log", "longer entry", "table", "snapshot", "identity"])
def test_a_newer_directory_is_refused_untouched(
    what: str, has_lock: bool, program: list[str], tmp_path: Path
) -> None:
    before = write_untidy_newer(tmp_path, what, has_lock=has_lock)
    for words in (["--check"], []):
        code, text = refusal(program, tmp_path, *words)
        assert (code, "Start the newer release again" in text) == (4, True), text
        assert contents(tmp_path) == before


@pytest.mark.parametrize("has_lock", [True, False])
@pytest.mark.parametrize("what", ["log", "table", "snapshot", "identity"])
def test_the_offline_commands_leave_a_newer_directory_untouched(
    tool: Tool, what: str, has_lock: bool, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    before = write_untidy_newer(tmp_path, what, has_lock=has_lock)
    for words in (
        ["recover", "--yes"],
        ["grow", "--slots=3", "--slot=0"],
        ["restore", f"--snapshot={FIXTURES / RECORDED[-1] / 'backup'}", TOKENS_ABOVE],
    ):
        assert tool.run([*words, f"--data-dir={tmp_path}"]) == 4
        assert contents(tmp_path) == before
        assert "Start the newer release again" in capsys.readouterr().err


@pytest.mark.parametrize("what", ["table", "snapshot"])
def test_a_newer_backup_is_called_that(
    tool: Tool, what: str, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    write_newer(tmp_path / "old", what)
    words = [f"--snapshot={snapshot(tmp_path / 'old')}", f"--data-dir={tmp_path}/new"]
    assert tool.run(["restore", *words]) == 4
    assert "is from a newer release" in capsys.readouterr().err


def write_untidy_newer(path: Path, what: str, *, has_lock: bool) -> dict[Path, bytes | None]:
    """Add all that a start cleans up to a newer directory, and return its contents."""
    write_newer(path, what)
    for name in ("spare", "identity.tmp", f"snapshot-{9:020}-{0:08}"):
        (path / name).write_bytes(b"left over")
    flip(path / FIRST_SEGMENT, 100 * f.SECTOR_BYTES)
    if not has_lock:
        (path / "lock").unlink()
    return contents(path)


@starts_both
@pytest.mark.parametrize("what", ["log", "table", "snapshot", "identity"])
def test_a_newer_directory(
    what: str, program: list[str], tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    write_newer(tmp_path, what)
    assert both_refuse(program, tmp_path, tmp_path, capsys)[0] == 4


@starts_both
@pytest.mark.parametrize(
    "new", ["data/node0", "data/empty", "data/empty/deep", "link/a", ".", "absent/data", "file"]
)
def test_a_nested_or_mistyped_path(
    new: str, program: list[str], tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    (tmp_path / "data" / "empty").mkdir(parents=True)
    released_data.unpack(RECORDED[-1], "durable", tmp_path / "data", 1)
    (tmp_path / "link").symlink_to(tmp_path / "data" / "empty")
    (tmp_path / "file").touch()
    before = contents(tmp_path)
    both_refuse(program, tmp_path / new, tmp_path, capsys)
    assert contents(tmp_path) == before


@starts_both
def test_a_link_that_leads_nowhere(program: list[str], tmp_path: Path) -> None:
    (link := tmp_path / "link").symlink_to(tmp_path / "absent")
    assert refusal(program, link) == refusal(PYTHON, link)
    assert not link.exists()


@starts_both
@pytest.mark.parametrize(("name", "nodes"), [("cluster", 3), ("recovered", 1)])
def test_the_directory_of_a_cluster_node(
    name: str, nodes: int, program: list[str], tmp_path: Path
) -> None:
    released_data.unpack(RECORDED[-1], name, tmp_path, nodes)
    code, text = refusal(PYTHON, tmp_path / "0")
    assert code == 4
    for words in ([], ["--check"]):
        assert refusal(program, tmp_path / "0", *words) == (4, text)


@starts_both
@pytest.mark.parametrize("name", [".", "lock", "identity", FIRST_SEGMENT])
def test_missing_permissions(name: str, program: list[str], tmp_path: Path) -> None:
    # In a user namespace of its own, root has no special rights to its files.
    plain = ["unshare", "--user"] if os.geteuid() == 0 else []
    if plain and subprocess.run([*plain, "true"]).returncode:
        pytest.skip("root may write any file, and user namespaces are unavailable")
    if name != ".":
        released_data.unpack(RECORDED[-1], "durable", tmp_path, 1)
        (tmp_path / "lock").touch()
    (tmp_path / name).chmod(0o500 if name == "." else 0)
    expected = refusal([*plain, *PYTHON], tmp_path)
    assert expected[0] == 4
    assert refusal([*plain, *program], tmp_path) == expected


def test_a_directory_in_use(
    program: list[str], tool: Tool, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    with durable(program, tmp_path) as server:
        wait_until_ready(server)
        code, text = both_refuse(ticketingd(), tmp_path, tmp_path / "nothing", capsys)
        assert (code, "is in use by another process" in text) == (4, True)
        assert refusal(PYTHON, tmp_path) == (code, text)
        assert tool.run(["recover", "--data-dir", str(tmp_path), "--yes"]) == 4
        assert answer(server, b"key") == c.REPLY_GRANTED


def events(server: Server) -> list[dict[str, object]]:
    """Return the warnings and errors in a JSON log, without their times and the tool's name."""
    log = server.log.replace(RUST_TOOL.name, PYTHON_TOOL.name)
    lines = [json.loads(line) for line in log.splitlines()]
    return [line | {"time": ""} for line in lines if line["level"] in ("warning", "error")]


@pytest.mark.slow_in_python
def test_a_flipped_bit_between_groups_is_harmless(program: list[str], tmp_path: Path) -> None:
    with durable(program, tmp_path) as server:
        assert answer(server, b"held") == c.REPLY_GRANTED
        server.kill()
        flip(tmp_path / FIRST_SEGMENT, 4_000)
        server.start()
        assert answer(server, b"held") == c.REPLY_TIMED_OUT
        assert not list(tmp_path.glob("torn*"))


@starts_both
def test_a_torn_write_is_kept_aside_and_leftovers_are_removed(
    program: list[str], tmp_path: Path
) -> None:
    path, torn = tmp_path / "data", tmp_path / "torn"
    with durable(program, torn) as server, PlainClient(server.address) as client:
        client.hold(b"whole")
        client.hold(b"torn")
        server.kill()
    flip(torn / FIRST_SEGMENT, (torn / FIRST_SEGMENT).read_bytes().rindex(b"torn"))
    for name in ("replaced", "spare", "identity.tmp", f"snapshot-{9:020}-{0:08}", "notes"):
        (torn / name).write_bytes(b"damaged")
    results = []
    for command in (PYTHON, program):
        shutil.rmtree(path, ignore_errors=True)
        shutil.copytree(torn, path)
        assert refusal(command, path, "--check")[0] == 0
        assert contents(path) == {path / old.name: data for old, data in contents(torn).items()}
        with durable(command, path, log_format="json") as server:
            assert answer(server, b"whole") == c.REPLY_TIMED_OUT
            assert (gauge(server, "held_keys"), answer(server, b"torn")) == (1, c.REPLY_TIMED_OUT)
            server.terminate()
            (aside,) = path.glob("torn*")
            modes = {file.name: file.stat().st_mode for file in [path, *path.iterdir()]}
            said = [line for line in events(server) if line["event"] != "grants_held"]
            results.append((said, aside.read_bytes(), modes))
    assert results[0][0]
    assert results[1] == results[0]


@starts_both
def test_a_new_directory_and_a_restart(program: list[str], tmp_path: Path) -> None:
    path, results = tmp_path / "data", []
    for command in (PYTHON, program):
        shutil.rmtree(path, ignore_errors=True)
        with closing(durable(command, path, log_format="json", restart_grace="1h")) as server:
            for _ in range(2):
                server.start()
                assert answer(server, b"key") == c.REPLY_TIMED_OUT
                assert (
                    3_000 < gauge(server, 'grants_paused_seconds{reason="restart_grace"}') <= 3_600
                )
                assert server.terminate() == 0
            assert re.findall(r'"data_dir_is_new": ?(\w+)', server.log) == ["true", "false"]
            files = [(file.stat().st_mode, file.stat().st_size) for file in sorted(path.iterdir())]
            said = re.sub(r"3\d\d\d(\.\d+)?", "3600", json.dumps(events(server), sort_keys=True))
            results.append((said, files, path.stat().st_mode))
    assert results[1] == results[0]


@starts_both
def test_a_data_directory_adds_the_same_metrics(program: list[str], tmp_path: Path) -> None:
    def series(server: Server) -> set[str]:
        with server:
            assert answer(server, b"key") == c.REPLY_GRANTED
            page = re.sub(r'cluster_id="\w{32}"', "cluster_id", server.get("/metrics", WAIT_S))
        page = re.sub(r'le="(.*?)"', lambda found: f"le={float(found[1])}", page)
        return {line if line[0] == "#" else line.rpartition(" ")[0] for line in page.splitlines()}

    added = []
    for number, command in enumerate((PYTHON, program)):
        in_memory = Server(command)
        added.append(series(durable(command, tmp_path / str(number))) - series(in_memory))
    assert "ticketing_wal_bytes" in added[0]
    assert added[1] == added[0]


@starts_both
@pytest.mark.parametrize("name", ["durable", "backup"])
@pytest.mark.parametrize("commit", WRITERS)
def test_what_a_release_wrote_opens_here_and_then_in_the_reference(
    program: list[str], tool: Tool, commit: str, name: str, tmp_path: Path
) -> None:
    path, expected = tmp_path / "data", released_data.EXPECTED[commit][name]
    path.mkdir()
    if name == "durable":
        released_data.unpack(commit, name, path, 1)
    else:
        words = ["--snapshot", str(FIXTURES / commit / name), "--data-dir", str(path), TOKENS_ABOVE]
        assert tool.run(["restore", *words, "--slots", "1", "--restart-grace", "0"]) == 0
    tokens: dict[bytes, list[int]] = {}
    for ticket in expected["tickets"]:
        for key in ticket["keys"]:
            unescaped = key.encode().decode("unicode_escape").encode("latin-1")
            tokens.setdefault(unescaped, []).append(int(ticket["token"]))
    access = access_settings(commit, tmp_path)
    with (
        durable(program, path, reattach_grace="1d", **access) as server,
        PlainClient(server.address, secret_of(commit)) as client,
    ):
        for key, held_by in tokens.items():
            client.send(c.OP_INSPECT, (1).to_bytes(8) + key)
            assert holder_tokens(client.read_frame()[1]) == held_by
        assert gauge(server, "tickets") == len(expected["tickets"])
        assert gauge(server, "waiters") == len(expected["waiters"])
        token = client.hold(b"new")
        assert token > int(expected["last_token"])
        client.socket.sendall(release(2, token, b"new"))
        assert client.read_frame()[0] == c.REPLY_RELEASED
    with durable(PYTHON, path, **SETTINGS, **access) as reference:
        released_data.expect(commit, name, reference.url, lambda: reference)


@starts_both
def test_a_restore_pauses_grants(tool: Tool, program: list[str], tmp_path: Path) -> None:
    path, written, results = tmp_path / "data", tmp_path / "written", []
    words = ["--snapshot", str(FIXTURES / RECORDED[-1] / "backup"), "--slots", "1", TOKENS_ABOVE]
    assert tool.run(["restore", "--data-dir", str(written), "--restart-grace", "1h", *words]) == 0
    for command in (PYTHON, program):
        shutil.rmtree(path, ignore_errors=True)
        shutil.copytree(written, path)
        with durable(command, path, log_format="json") as server:
            assert answer(server, b"free") == c.REPLY_TIMED_OUT
            assert 3_000 < gauge(server, 'grants_paused_seconds{reason="restore"}') <= 3_600
            tickets = gauge(server, "tickets")
            server.terminate()
            said = re.sub(r"3\d\d\d(\.\d+)?", "3600", json.dumps(events(server), sort_keys=True))
            results.append((said, tickets, sorted(os.listdir(path))))
    assert results[0][1] > 0
    assert results[1] == results[0]


def test_recover_ends_the_pause_of_a_restore(
    program: list[str], tool: Tool, tmp_path: Path
) -> None:
    words = ["--snapshot", str(FIXTURES / RECORDED[-1] / "backup"), "--slots", "1", TOKENS_ABOVE]
    assert tool.run(["restore", "--data-dir", str(tmp_path), *words]) == 0
    with durable(program, tmp_path) as server:
        assert answer(server, b"free") == c.REPLY_TIMED_OUT
        server.logs("admin recover` with a shorter --restart-grace")
    assert tool.run(["recover", "--data-dir", str(tmp_path), "--yes", "--restart-grace", "0"]) == 0
    with durable(program, tmp_path) as server:
        assert answer(server, b"free") == c.REPLY_GRANTED
        assert answer(server, b"orders/42") == c.REPLY_TIMED_OUT
