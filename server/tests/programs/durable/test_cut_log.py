"""Tests that a single server pauses grants after it has cut a bad end off its log."""

import shutil
import socket
import time
from contextlib import closing
from pathlib import Path

import pytest
from ticketing_conformance.polling import WAIT_S, eventually
from ticketing_server.admin.cli.errors import DIRECTORY
from ticketing_server.protocol import constants_gen as c
from ticketing_server.storage.store import DEFAULT_SIZES

from tests.patience import wait_until_ready
from tests.plain_client import PlainClient
from tests.programs.admin_tool import Tool
from tests.programs.durable_servers import (
    answer,
    contents,
    durable,
    extend,
    make_table_large,
    tear_log,
    write_lone_voter,
)
from tests.programs.flood import HOUR_MS
from tests.programs.servers import Server, gauge, released_server, run
from tools.testing.small_disks import small_disk

pytestmark = pytest.mark.slow

LEAST_S = c.CLIENT_LEASE_MS_DEFAULT / 1_000
WAITS = "the pause can't be stored"


def lose_a_grant(program: list[str], path: Path) -> int:
    """Grant two keys, and damage the second grant on disk. Return the first token."""
    with durable(program, path) as server, PlainClient(server.address) as client:
        token = client.hold(b"whole", HOUR_MS)
        client.hold(b"damaged", HOUR_MS)
        server.kill()
    (segment,) = path.glob("wal-*")
    segment.write_bytes(segment.read_bytes().replace(b"damaged", b"camaged"))
    return token


def paused_s(server: Server) -> float:
    assert answer(server, b"damaged") == c.REPLY_TIMED_OUT
    return gauge(server, "grants_paused_seconds")


@pytest.mark.parametrize(("grace", "pause_s"), [("0", LEAST_S), ("1h", 3_600)])
def test_the_pause_keeps_tickets_and_survives_restarts(
    program: list[str], grace: str, pause_s: float, tmp_path: Path
) -> None:
    token = lose_a_grant(program, tmp_path)
    with durable(program, tmp_path, restart_grace=grace) as server:
        assert pause_s - 20 < paused_s(server) <= pause_s
        assert "grants are paused" in server.logs(" warning data_dir ")
        server.kill()
    with durable(program, tmp_path) as server:
        assert pause_s - 25 < paused_s(server) <= pause_s
        server.kill()
        tear_log(tmp_path)
        server.start()
        assert pause_s - 25 < paused_s(server) <= pause_s
        assert extend(server, b"whole", token) == c.REPLY_EXTENDED


def test_the_last_release_keeps_the_pause(program: list[str], tmp_path: Path) -> None:
    lose_a_grant(program, tmp_path)
    with durable(program, tmp_path, restart_grace="1h") as server:
        server.kill()
    with durable(released_server(), tmp_path) as older:
        assert paused_s(older) > 3_000


def test_recover_ends_the_pause_for_good(program: list[str], tool: Tool, tmp_path: Path) -> None:
    lose_a_grant(program, tmp_path)
    with durable(program, tmp_path) as server:
        assert paused_s(server)
        server.terminate()
        tool.output("recover", f"--data-dir={tmp_path}", "--restart-grace=0s", "--yes")
        for key in (b"damaged", b"another"):
            server.start()
            assert answer(server, key) == c.REPLY_GRANTED
            server.kill()


def test_no_other_command_loses_the_pause(program: list[str], tool: Tool, tmp_path: Path) -> None:
    lose_a_grant(program, tmp_path)
    before = contents(tmp_path)
    assert run(program, "--check", "--listen=127.0.0.1:0", f"--data-dir={tmp_path}").returncode == 0
    assert contents(tmp_path) == before
    grow = ("grow", f"--data-dir={tmp_path}", "--slots=3", "--slot=0")
    for _ in range(2):
        assert "start the server once" in tool.refusal(DIRECTORY, *grow)
    with durable(program, tmp_path) as server:
        assert paused_s(server)
    tool.output(*grow)


def test_a_node_that_is_started_without_its_cluster_keeps_its_state(
    program: list[str], tmp_path: Path
) -> None:
    write_lone_voter(tmp_path, slot=0)
    tear_log(tmp_path)
    snapshots = list(tmp_path.glob("snapshot-*"))
    assert "belongs to a cluster of 3" in durable(program, tmp_path).refusal()
    assert list(tmp_path.glob("snapshot-*")) == snapshots


def test_on_a_full_disk_the_pause_passes_before_the_server_listens(
    program: list[str], tmp_path: Path
) -> None:
    systemd = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
    variables = {"NOTIFY_SOCKET": f"{tmp_path}/notify"}
    with small_disk(tmp_path / "disk", 64) as disk, systemd:
        command, path = [*disk.prefix, *program], tmp_path / "disk/data"
        with durable(command, path) as server:
            make_table_large(server)
            server.kill()
        data, copy = disk.inside / "data", tmp_path / "copy"
        tear_log(data)
        shutil.copytree(data, copy)

        def fill() -> Path:
            """Leave space for the next segment, but not for a snapshot."""
            shutil.rmtree(data)
            shutil.copytree(copy, data)
            (data / "spare").write_bytes(bytes(DEFAULT_SIZES.first + (64 << 10)))
            return disk.fill()

        ballast = fill()
        with closing(Server(command, env=variables, data_dir=str(path))) as server:
            systemd.bind(variables["NOTIFY_SOCKET"])
            systemd.settimeout(WAIT_S)
            server.begin()
            server.logs(WAITS)
            assert systemd.recv(99).startswith(b"EXTEND_TIMEOUT_USEC=")
            assert server.terminate() != 1
            systemd.close()

        with closing(durable(command, path)) as server:
            server.begin()
            server.logs(WAITS)
            ballast.unlink()
            server.wait_ready()
            assert paused_s(server)

        ballast = fill()
        with closing(durable(command, path)) as server:
            begun_s = time.monotonic()
            server.begin()
            started = " has started| is ready"
            eventually(lambda: server.logged(started), "it listens", LEAST_S + WAIT_S)
            assert time.monotonic() - begun_s >= LEAST_S
            ballast.unlink()
            server.wait_ready()
            wait_until_ready(server)
            assert answer(server, b"new") == c.REPLY_GRANTED
            assert answer(server, b"0/0") == c.REPLY_TIMED_OUT
