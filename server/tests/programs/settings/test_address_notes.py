"""Tests that a server waits if the last one at its address had other data, and only then."""

import os
import re
import shutil
import signal
import socket
import sys
import time
from contextlib import closing, suppress
from pathlib import Path
from urllib.error import HTTPError

import pytest
import ticketing.sync
from ticketing_conformance.polling import WAIT_S, eventually

from tests.programs.servers import PYTHON, Server, ticketingd
from tests.programs.settings.bare_servers import bare, notes_at, unused_address
from tools.testing.private_tmp import private_tmp

needs_root = pytest.mark.skipif(os.geteuid() != 0, reason="a mount namespace needs root")


@pytest.fixture
def address():
    address = unused_address()
    yield address
    for note in notes_at(address):
        note.unlink(missing_ok=True)


def hold_a_key(server: Server) -> None:
    with ticketing.sync.connect(server.url) as holder:
        holder.acquire("held").hand_over()


def awaited_note(server: Server) -> tuple[Path, float]:
    """Start a server, and return the note that it waits for, and for how many seconds."""
    server.begin()
    line = eventually(lambda: server.logged("other_data| is ready| has started"), "it starts")
    assert " warning other_data " in server.log, line
    left_s, note = re.findall(r"left_s=(\S+) note=(\S+): ", server.log)[0]
    return Path(note), float(left_s)


def plant_note(address: str, left_s: float, host: str = "any") -> Path:
    network = os.stat("/proc/self/ns/net").st_ino if sys.platform == "linux" else 0
    note = Path(f"/tmp/.ticketing-note,{address.rpartition(':')[2]}.{network},{host},1,{left_s}")
    note.touch()
    os.utime(note, (0, time.time() + left_s))
    return note


def has_note(folder: Path) -> bool:
    """Return whether a note names data in this folder."""
    for note in Path("/tmp").glob(".ticketing-note,*"):
        with suppress(OSError):
            if os.fsencode(f"{folder}/") in note.read_bytes():
                return True
    return False


def assert_grants_at_once(server: Server) -> None:
    with server, ticketing.sync.connect(server.url) as client:
        client.acquire("held", wait_timeout=WAIT_S).release()
    assert not server.logged("other_data")


@pytest.mark.parametrize(
    ("end", "settings"),
    [
        (Server.kill, {}),
        (Server.terminate, {}),
        (Server.kill, {"data_dir": "off", "restart_grace": "0"}),
    ],
)
def test_it_waits_for_the_keys_of_other_data(program, tmp_path, address, end, settings):
    with bare(program, tmp_path / "first", listen=address, **settings) as first:
        hold_a_key(first)
        eventually(lambda: notes_at(address), "the server leaves a note")
        end(first)
    with closing(bare(program, tmp_path / "second", listen=address)) as second:
        note, left_s = awaited_note(second)
        assert 0 < left_s <= 32
        assert note.stat().st_mode & 0o004, "the next server may have another user"
        assert ("memory" if settings else f"{tmp_path}/first/") in note.read_text()
        with socket.create_connection(first.address, WAIT_S) as early:
            ends_s = time.time() + 2
            os.utime(note, (0, ends_s))
            assert early.recv(1)
            assert time.time() >= ends_s - 0.01
        second.wait_ready()


@pytest.mark.parametrize("is_unix", [False, True])
def test_either_server_reads_the_note_of_the_other(program, tmp_path_factory, address, is_unix):
    folder = tmp_path_factory.mktemp("s")
    listen = f"unix:{folder}/s" if is_unix else address
    other = ticketingd() if program == PYTHON else PYTHON
    with bare(other, folder, listen=listen, data_dir=f"{folder}/named") as first:
        hold_a_key(first)
    with closing(bare(program, folder, listen=listen)) as second:
        note, _ = awaited_note(second)
        note.unlink()
        second.wait_ready()


def test_a_waiting_server_is_not_ready_and_can_be_stopped(program, tmp_path, address):
    planted = plant_note(address, 1e6)
    http = unused_address()
    with (
        closing(bare(program, tmp_path, listen=address, http_listen=http)) as server,
        socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as systemd,
    ):
        systemd.bind(server._env["NOTIFY_SOCKET"])
        assert awaited_note(server)[1] <= 32
        server.ready = [("http-listen", http)]
        server.send_signal(signal.SIGHUP)
        with pytest.raises(HTTPError) as refusal:
            server.get("/readyz", WAIT_S)
        with refusal.value as answer:
            assert (answer.code, b"had other data" in answer.read()) == (503, True)
        assert server.get("/healthz", WAIT_S)
        assert server.terminate() == 0
        systemd.setblocking(False)
        said = []
        with suppress(BlockingIOError):
            while True:
                said.append(systemd.recv(99).split()[0])
        assert said == [b"STOPPING=1"]
        assert not server.logged(" is ready| has started")
    assert notes_at(address) == [planted]


@pytest.mark.parametrize("settings", [{}, {"data_dir": "off", "restart_grace": "0"}])
def test_a_stop_without_tickets_leaves_nothing(program, tmp_path, address, settings):
    with bare(program, tmp_path / "first", listen=address, **settings) as first:
        with ticketing.sync.connect(first.url) as client:
            client.acquire("held").release()
            eventually(lambda: notes_at(address), "the server leaves a note")
            assert first.terminate() == 0
        assert not notes_at(address)
    assert_grants_at_once(bare(program, tmp_path / "second", listen=address))


def test_a_restart_does_not_wait_and_removes_its_old_note_once_idle(program, tmp_path, address):
    with bare(program, tmp_path, listen=address) as server:
        with ticketing.sync.connect(server.url) as holder:
            ticket = holder.acquire("held")
            eventually(lambda: notes_at(address), "the server leaves a note")
            server.kill()
            server.start()
            ticket.release()
        eventually(lambda: not notes_at(address), "an idle server has no note")
        assert not server.logged("other_data")


def test_a_note_is_renewed_and_replaced_but_not_for_each_grant(program, tmp_path, address):
    with (
        bare(program, tmp_path, listen=address) as server,
        ticketing.sync.connect(server.url) as client,
    ):
        eventually(lambda: notes_at(address), "the server leaves a note")
        notes_at(address)[0].unlink()
        eventually(lambda: notes_at(address), "the server replaces its note")
        [note] = notes_at(address)
        begun_s, times = time.monotonic(), set()
        for _ in range(50):
            client.acquire("key").release()
            times.add(note.stat().st_mtime)
        assert len(times) <= time.monotonic() - begun_s + 3
        eventually(lambda: note.stat().st_mtime > max(*times, time.time() + 30), "it is renewed")


def test_ended_notes_are_deleted_and_others_are_ignored(program, tmp_path, address):
    ended = plant_note(unused_address(), -60)
    elsewhere = plant_note(address, 30, host="127.0.0.2")
    link = elsewhere.with_name(elsewhere.name.replace("127.0.0.2", "any"))
    link.symlink_to(elsewhere)
    assert_grants_at_once(bare(program, tmp_path, listen=address))
    assert [ended.exists(), elsewhere.exists(), link.exists()] == [False, True, True]


@needs_root
def test_it_ignores_a_server_at_the_same_port_of_another_network(program, tmp_path, address):
    """Containers can share /tmp. A wait for a live neighbour would outlast every default lease."""
    with bare(program, tmp_path / "first", listen=address) as neighbour:
        hold_a_key(neighbour)
        eventually(lambda: notes_at(address), "the neighbour leaves a note")
        isolated = ["unshare", "--net", "sh", "-c", 'ip link set lo up && exec "$@"', "sh"]
        with closing(bare([*isolated, *program], tmp_path / "second", listen=address)) as server:
            server.begin()
            eventually(lambda: server.logged("other_data| is ready| has started"), "it starts")
            assert not server.logged("other_data")


def test_it_waits_after_its_sockets_folder_was_replaced(program, tmp_path_factory):
    root = tmp_path_factory.mktemp("s")
    folder = root / "app"
    folder.mkdir()
    with bare(program, root / "home", listen=f"unix:{folder}/s") as first:
        hold_a_key(first)
        eventually(lambda: has_note(folder), "it leaves a note")
    folder.rename(root / "old")
    folder.mkdir()
    with closing(bare(program, root / "home", listen=f"unix:{folder}/s")) as second:
        awaited_note(second)[0].unlink()


@needs_root
def test_it_ignores_a_server_at_the_same_path_of_another_container(program, tmp_path_factory):
    folder = tmp_path_factory.mktemp("s")
    listen = f"unix:{folder}/s"
    with bare(program, folder / "home", listen=listen) as neighbour:
        hold_a_key(neighbour)
        eventually(lambda: has_note(folder), "the neighbour leaves a note")
        mount = f'mount -t tmpfs none {folder} && exec "$@"'
        isolated = ["unshare", "--mount", "--net", "sh", "-c", mount, "sh"]
        with closing(bare([*isolated, *program], folder / "other", listen=listen)) as server:
            server.begin()
            eventually(lambda: server.logged("other_data| is ready| has started"), "it starts")
            assert not server.logged("other_data")


@needs_root
@pytest.mark.parametrize("options", ["ro", "nr_inodes=20"])
def test_it_serves_with_a_read_only_or_full_tmp(program, tmp_path, options):
    server = bare(program, tmp_path)
    script = (
        f"{private_tmp(tmp_path, server._folder.name)} && mount -o remount,{options} /tmp"
        ' && ! (for n in $(seq 20); do touch /tmp/$n || exit; done) && exec "$@"'
    )
    server.program = ["unshare", "--mount", "sh", "-c", script, "sh", *program]
    assert_grants_at_once(server)


@pytest.mark.slow
@pytest.mark.skipif(not shutil.which("strace"), reason="no strace in PATH")
def test_it_serves_while_tmp_hangs(program, tmp_path):
    delay = ["-P/tmp", "-etrace=getdents64", "-einject=getdents64:delay_enter=1000s"]
    strace = ["strace", "-fD", f"-o{tmp_path}/trace", *delay]
    with closing(bare([*strace, *program], tmp_path)) as server:
        server.start()
        status = Path(f"/proc/{server.pid}/status").read_text()
        try:
            with ticketing.sync.connect(server.url) as client:
                client.acquire("key", wait_timeout=WAIT_S).release()
            server.logs("other_data: /tmp doesn't answer")
            server.send_signal(signal.SIGTERM)
            server.logs(" info stopped")
        finally:
            os.kill(int(re.findall(r"TracerPid:\s+([1-9]\d*)", status)[0]), signal.SIGKILL)
