"""Tests that a server whose data is new or gone says so, and can wait for the old leases."""

from __future__ import annotations

import re
import shutil
import struct
from collections.abc import Callable
from itertools import count
from pathlib import Path

import pytest
from ticketing_server import banner, cli
from ticketing_server.admin.cli.command import main as admin
from ticketing_server.protocol import constants_gen as c
from ticketing_server.storage.directory import UnusableDirectory
from ticketing_server.testing import ServerThread

from tests.patience import eventually, readiness, wait_until_ready
from tests.plain_client import PlainClient
from tests.programs.servers import ThreadCluster, exit_code, logged, status

Capture = pytest.CaptureFixture[str]
CLIENT_IDS = count(100)


def answer(server: ServerThread, key: bytes) -> int:
    """Try to acquire a key as a new client, and return the kind of the reply."""
    with PlainClient(server.address, client_id=next(CLIENT_IDS)) as client:
        client.acquire(key)
        return client.read_frame()[0]


def extend(server: ServerThread, key: bytes, token: int) -> int:
    with PlainClient(server.address, client_id=next(CLIENT_IDS)) as client:
        client.send(c.OP_EXTEND, struct.pack("!QQI", 1, token, 1_000) + key)
        kind = client.read_frame()[0]
        client.ping()
    return kind


def made(path: Path) -> Path:
    path.mkdir(parents=True)
    with ServerThread(data_dir=str(path)) as server:
        wait_until_ready(server)
    return path


class TestNestedDirectories:
    @pytest.mark.parametrize("new", ["data/node0", "data/empty", "data/empty/deep", "link/a", "."])
    def test_none_is_created_inside_or_directly_above_another(
        self, new: str, tmp_path: Path, capsys: Capture
    ) -> None:
        old, path = made(tmp_path / "data"), str(tmp_path / new)
        (old / "empty").mkdir()
        (tmp_path / "link").symlink_to(old / "empty")
        with ServerThread(data_dir=str(old), admin_listen="127.0.0.1:0") as server:
            wait_until_ready(server)
            at = server.values("admin-listen")[0]
            assert admin(["snapshot", str(tmp_path / "backup"), "--address", at]) == 0
        before = sorted(tmp_path.rglob("*"))
        with pytest.raises(UnusableDirectory, match=re.escape(f"--data-dir {old}")), ServerThread(
            data_dir=path
        ):  # fmt: skip
            pass
        assert cli.main(["--check", "--listen", "127.0.0.1:0", "--data-dir", path]) == 4
        assert admin(["restore", "--snapshot", str(tmp_path / "backup"), "--data-dir", path]) == 4
        assert capsys.readouterr().err.count(f"the data directory {old}") == 2
        assert sorted(tmp_path.rglob("*")) == before

    def test_those_that_exist_keep_opening(self, tmp_path: Path) -> None:
        outer = made(tmp_path / "outer")
        inner = made(tmp_path / "inner").rename(outer / "node0")
        for path in (outer, inner):
            with ServerThread(data_dir=str(path)) as server:
                assert answer(server, b"key") == c.REPLY_GRANTED

    def test_another_program_s_file_named_identity_is_no_obstacle(self, tmp_path: Path) -> None:
        (tmp_path / "identity").write_text("a key for ssh")
        made(tmp_path / "data")


def remove_files(path: Path) -> None:
    for file in path.iterdir():
        file.unlink()


def move(path: Path) -> None:
    path.rename(path.with_name("moved"))
    path.mkdir()


class TestDeletedWhileRunning:
    @pytest.mark.parametrize("lose", [shutil.rmtree, remove_files, move])
    def test_a_single_server_stays_refuses_and_says_how_long_to_wait(
        self, lose: Callable[[Path], None], tmp_path: Path
    ) -> None:
        with ServerThread(data_dir=str(tmp_path / "data")) as server:
            with PlainClient(server.address) as holder:
                holder.hold(b"short", lease_ms=1_000)
                holder.hold(b"long", lease_ms=3_600_000)
                lose(tmp_path / "data")
                for _ in range(2):
                    holder.acquire(b"free")
                    kind, body = holder.read_frame()
                    assert kind == c.REPLY_ERROR
                    assert b"the data directory is gone; nothing was done" in body
            eventually(lambda: logged(server, "data_dir_gone"), "the loss is logged")
            for text in (readiness(server), logged(server, "data_dir_gone")):
                # The path may now hold an earlier copy, on which the grace has no effect.
                assert "--restart-grace" not in text
                (wait_s,) = re.findall(r"wait (\d+) s", text)
                assert 3_000 < int(wait_s) <= 3_610
            assert server.get("/healthz")
            assert server.call(lambda service: service.exit_code) == 0

    def test_an_idle_server_notices_too(self, tmp_path: Path) -> None:
        with ServerThread(data_dir=str(tmp_path / "data")) as server:
            wait_until_ready(server)
            shutil.rmtree(tmp_path / "data")
            eventually(lambda: "can be restarted now" in readiness(server), "it says so", 20)

    def test_the_wait_covers_a_running_pause(self, tmp_path: Path) -> None:
        with ServerThread(data_dir=str(tmp_path / "data"), restart_grace="1h") as server:
            wait_until_ready(server)
            shutil.rmtree(tmp_path / "data")
            eventually(lambda: re.search(r"wait 3\d\d\d s", readiness(server)), "it says so", 20)

    def test_a_cluster_node_exits(self, tmp_path: Path) -> None:
        with ThreadCluster(tmp_path) as cluster:
            cluster.start(0, 1, 2)
            cluster.leader()
            cluster.wipe(1)
            assert exit_code(cluster.nodes[1]) == 4
            assert logged(cluster.nodes[1], "was deleted or moved")


class TestNewData:
    def test_the_banner_and_the_log_say_when_a_directory_is_new(self, tmp_path: Path) -> None:
        for is_new in (True, False):
            with ServerThread(data_dir=str(tmp_path)) as server:
                wait_until_ready(server)
                assert ("is new" in server.call(banner.text)) == is_new
                assert server.call(banner.fields)["data_dir_is_new"] == is_new
                assert bool(logged(server, "new_data_dir")) == is_new

    def test_a_new_single_server_pauses_even_across_a_restart(self, tmp_path: Path) -> None:
        for _ in range(2):
            with ServerThread(data_dir=str(tmp_path), restart_grace="1h") as server:
                assert answer(server, b"key") == c.REPLY_TIMED_OUT
                assert status(server)["grants_paused"]["reason"] == "restart_grace"

    def test_a_server_with_data_does_not_pause(self, tmp_path: Path) -> None:
        with ServerThread(data_dir=str(made(tmp_path / "data")), restart_grace="1h") as server:
            assert answer(server, b"key") == c.REPLY_GRANTED

    def test_a_new_cluster_pauses_if_any_node_asks_for_it(self, tmp_path: Path) -> None:
        with ThreadCluster(tmp_path) as cluster:
            cluster.start(0, 1)
            cluster.start(2, restart_grace="1h")
            assert answer(cluster.leader(), b"key") == c.REPLY_TIMED_OUT
            assert logged(cluster.nodes[0], "cluster_founded")
            for node in cluster.nodes.values():
                assert status(node)["grants_paused"]["reason"] == "restart_grace"
            cluster.stop(0)
            assert answer(cluster.leader(), b"key") == c.REPLY_TIMED_OUT

    @pytest.mark.slow
    def test_a_node_that_joins_pauses_nothing(self, tmp_path: Path) -> None:
        with ThreadCluster(tmp_path) as cluster:
            cluster.start(0, 1, 2)
            cluster.leader()
            cluster.stop(0)
            cluster.wipe(0)
            cluster.start(0, restart_grace="1h")
            assert answer(cluster.leader(), b"key") == c.REPLY_GRANTED
            assert not any(status(node)["grants_paused"] for node in cluster.nodes.values())


class TestGraceTooShort:
    @pytest.mark.parametrize("is_durable", [False, True])
    @pytest.mark.parametrize(("grace", "warns"), [("0", True), ("1ms", True), ("1h", False)])
    def test_an_old_token_is_reported_once_grants_have_begun(
        self, is_durable: bool, grace: str, warns: bool, tmp_path: Path
    ) -> None:
        with ServerThread() as old, PlainClient(old.address) as holder:
            token = holder.hold(b"key")
        settings = {"data_dir": str(tmp_path)} if is_durable else {}
        with ServerThread(restart_grace=grace, **settings) as server:
            wait_until_ready(server)
            eventually(lambda: bool(status(server)["grants_paused"]) != warns, "grants begin")
            assert extend(server, b"key", token) == c.REPLY_NOT_HELD
        line = logged(server, "grace_too_short")
        assert (str(token) in line and "--restart-grace" in line) == warns

    def test_a_token_of_the_same_data_is_not_reported(self, tmp_path: Path) -> None:
        with ServerThread(data_dir=str(tmp_path)) as first, PlainClient(first.address) as holder:
            token = holder.hold(b"key")
            assert extend(first, b"other", token) == c.REPLY_NOT_HELD
        with ServerThread(data_dir=str(tmp_path)) as second:
            assert extend(second, b"other", token) == c.REPLY_NOT_HELD
        assert not logged(first, "grace_too_short") + logged(second, "grace_too_short")

    def test_a_new_cluster_reports_it_too(self, tmp_path: Path) -> None:
        with ServerThread() as old, PlainClient(old.address) as holder:
            token = holder.hold(b"key")
        with ThreadCluster(tmp_path) as cluster:
            cluster.start(0, 1, 2)
            leader = cluster.leader()
            assert extend(leader, b"key", token) == c.REPLY_NOT_HELD
        assert logged(leader, "grace_too_short")
