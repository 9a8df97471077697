"""Tests that a server whose data is new or gone says so, and can wait for the old leases."""

import re
import shutil
from collections.abc import Callable
from pathlib import Path

import pytest
from ticketing_conformance.polling import eventually
from ticketing_server.protocol import constants_gen as c

from tests.patience import readiness, wait_until_ready
from tests.plain_client import PlainClient
from tests.programs.admin_tool import PYTHON_TOOL, at, back_up
from tests.programs.durable_servers import answer, durable, extend, inspect
from tests.programs.flood import flooder
from tests.programs.marks import sampled_in_python
from tests.programs.servers import ADMIN, CONSOLE, Cluster, Server, run, status
from tests.programs.system_faults import SystemFaults


def make_data_dir(program: list[str], path: Path) -> Path:
    path.mkdir(parents=True)
    with Server(program, data_dir=str(path)) as server:
        wait_until_ready(server)
    return path


class TestNestedDirectories:
    @sampled_in_python("test_directories.py gives it each of these paths.")
    @pytest.mark.parametrize("new", ["data/node0", "data/empty", "data/empty/deep", "link/a", "."])
    def test_none_is_created_inside_or_directly_above_another(
        self, program: list[str], new: str, tmp_path: Path, capsys: pytest.CaptureFixture[str]
    ) -> None:
        old, path = make_data_dir(program, tmp_path / "data"), str(tmp_path / new)
        (old / "empty").mkdir()
        (tmp_path / "link").symlink_to(old / "empty")
        with Server(program, data_dir=str(old), admin_listen="127.0.0.1:0") as server:
            back_up(server, tmp_path / "backup")
        before = sorted(tmp_path.rglob("*"))
        assert f"--data-dir {old}" in Server(program, data_dir=path).refusal()
        checked = run(program, "--check", "--listen", "127.0.0.1:0", "--data-dir", path)
        assert (checked.returncode, f"the data directory {old}" in checked.stderr) == (4, True)
        assert (
            PYTHON_TOOL.run(["restore", "--snapshot", str(tmp_path / "backup"), "--data-dir", path])
            == 4
        )
        assert f"the data directory {old}" in capsys.readouterr().err
        assert sorted(tmp_path.rglob("*")) == before

    def test_those_that_exist_keep_opening(self, program: list[str], tmp_path: Path) -> None:
        outer = make_data_dir(program, tmp_path / "outer")
        inner = make_data_dir(program, tmp_path / "inner").rename(outer / "node0")
        for path in (outer, inner):
            with Server(program, data_dir=str(path)) as server:
                assert answer(server, b"key") == c.REPLY_GRANTED

    def test_another_program_s_file_named_identity_is_no_obstacle(
        self, program: list[str], tmp_path: Path
    ) -> None:
        (tmp_path / "identity").write_text("a key for ssh")
        make_data_dir(program, tmp_path / "data")


def remove_files(path: Path) -> None:
    for file in path.iterdir():
        file.unlink()


def move(path: Path) -> None:
    path.rename(path.with_name("moved"))
    path.mkdir()


class TestDeletedWhileRunning:
    @pytest.mark.parametrize("lose", [shutil.rmtree, remove_files, move])
    def test_a_single_server_stays_refuses_and_says_how_long_to_wait(
        self, program: list[str], lose: Callable[[Path], None], tmp_path: Path
    ) -> None:
        with Server(program, data_dir=str(tmp_path / "data")) as server:
            with PlainClient(server.address) as holder:
                holder.hold(b"short", lease_ms=1_000)
                holder.hold(b"long", lease_ms=3_600_000)
                lose(tmp_path / "data")
                for _ in range(2):
                    holder.acquire(b"free")
                    kind, body = holder.read_frame()
                    assert kind == c.REPLY_ERROR
                    assert b"the data directory is gone; nothing was done" in body
            server.logs("data_dir_gone")
            for text in (readiness(server), server.logged("data_dir_gone")):
                # The path may now hold an earlier copy, on which the grace has no effect.
                assert "--restart-grace" not in text
                (wait_s,) = re.findall(r"wait (\d+) s", text)
                assert 3_000 < int(wait_s) <= 3_610
            assert server.get("/healthz")
            assert server.alive

    def test_a_backup_does_not_make_it_refuse_a_request_that_is_being_synced(
        self, program: list[str], tmp_path: Path
    ) -> None:
        data = tmp_path / "data"
        server = durable(program, data, **ADMIN)
        faults = SystemFaults(tmp_path / "faults", server)
        with server, flooder(server) as client:
            client.execute([inspect(1, b"key")])
            faults.delay_syncs(3_600)
            client.acquire(b"in the log")
            eventually(
                lambda: any(b"in the log" in file.read_bytes() for file in data.glob("wal-*")),
                "the request is written",
            )
            move(data)
            PYTHON_TOOL.output("snapshot", str(tmp_path / "backup"), *at(server))
            faults.delay_syncs(0)
            assert client.read_frame()[0] == c.REPLY_GRANTED
            server.logs("data_dir_gone")

    def test_an_idle_server_notices_too(self, program: list[str], tmp_path: Path) -> None:
        with Server(program, data_dir=str(tmp_path / "data")) as server:
            wait_until_ready(server)
            shutil.rmtree(tmp_path / "data")
            eventually(lambda: "can be restarted now" in readiness(server), "it says so", 20)

    def test_the_wait_covers_a_running_pause(self, program: list[str], tmp_path: Path) -> None:
        with Server(program, data_dir=str(tmp_path / "data"), restart_grace="1h") as server:
            wait_until_ready(server)
            shutil.rmtree(tmp_path / "data")
            eventually(lambda: re.search(r"wait 3\d\d\d s", readiness(server)), "it says so", 20)

    def test_a_cluster_node_exits(self, program: list[str], tmp_path: Path) -> None:
        with Cluster(program, tmp_path) as cluster:
            cluster.launch(0, 1, 2)
            cluster.leading()
            cluster.wipe(1)
            assert cluster.nodes[1].wait() == 4
            cluster.nodes[1].logs("was deleted or moved")


class TestNewData:
    def test_the_banner_and_the_log_say_when_a_directory_is_new(
        self, program: list[str], tmp_path: Path
    ) -> None:
        for is_new in (True, False):
            with durable(program, tmp_path) as server:
                wait_until_ready(server)
            assert bool(server.logged("^  .* is new")) == is_new
            assert bool(server.logged("new_data_dir")) == is_new

    def test_a_new_single_server_pauses_even_across_a_restart(
        self, program: list[str], tmp_path: Path
    ) -> None:
        for _ in range(2):
            with Server(program, data_dir=str(tmp_path), restart_grace="1h") as server:
                assert answer(server, b"key") == c.REPLY_TIMED_OUT
                assert status(server)["grants_paused"]["reason"] == "restart_grace"

    def test_a_server_with_data_does_not_pause(self, program: list[str], tmp_path: Path) -> None:
        with Server(
            program, data_dir=str(make_data_dir(program, tmp_path / "data")), restart_grace="1h"
        ) as server:
            assert answer(server, b"key") == c.REPLY_GRANTED

    def test_a_new_cluster_pauses_if_any_node_asks_for_it(
        self, program: list[str], tmp_path: Path
    ) -> None:
        with Cluster(program, tmp_path) as cluster:
            cluster.launch(0, 1)
            cluster.launch(2, restart_grace="1h")
            assert answer(cluster.leading(), b"key") == c.REPLY_TIMED_OUT
            cluster.nodes[0].logs("cluster_founded")
            for node in cluster.running:
                assert status(node)["grants_paused"]["reason"] == "restart_grace"
            cluster.stop(0)
            assert answer(cluster.leading(), b"key") == c.REPLY_TIMED_OUT

    @pytest.mark.slow
    def test_a_node_that_joins_pauses_nothing(self, program: list[str], tmp_path: Path) -> None:
        with Cluster(program, tmp_path) as cluster:
            cluster.launch(0, 1, 2)
            cluster.leading()
            cluster.stop(0)
            cluster.wipe(0)
            cluster.launch(0, restart_grace="1h")
            assert answer(cluster.leading(), b"key") == c.REPLY_GRANTED
            assert not any(status(node)["grants_paused"] for node in cluster.running)


class TestGraceTooShort:
    @pytest.mark.parametrize("is_durable", [False, True])
    @pytest.mark.parametrize(("grace", "warns"), [("0", True), ("1ms", True), ("1h", False)])
    def test_an_old_token_is_reported_once_grants_have_begun(
        self, program: list[str], is_durable: bool, grace: str, warns: bool, tmp_path: Path
    ) -> None:
        with Server(program) as old, PlainClient(old.address) as holder:
            token = holder.hold(b"key")
        settings = {"data_dir": str(tmp_path)} if is_durable else {}
        with Server(program, **CONSOLE, restart_grace=grace, **settings) as server:
            wait_until_ready(server)
            eventually(lambda: bool(status(server)["grants_paused"]) != warns, "grants begin")
            assert extend(server, b"key", token) == c.REPLY_NOT_HELD
        line = server.logged("grace_too_short")
        assert (str(token) in line and "--restart-grace" in line) == warns

    def test_a_token_of_the_same_data_is_not_reported(
        self, program: list[str], tmp_path: Path
    ) -> None:
        with Server(program, data_dir=str(tmp_path)) as first, PlainClient(first.address) as holder:
            token = holder.hold(b"key")
            assert extend(first, b"other", token) == c.REPLY_NOT_HELD
        with Server(program, data_dir=str(tmp_path)) as second:
            assert extend(second, b"other", token) == c.REPLY_NOT_HELD
        assert not first.logged("grace_too_short") + second.logged("grace_too_short")

    def test_a_new_cluster_reports_it_too(self, program: list[str], tmp_path: Path) -> None:
        with Server(program) as old, PlainClient(old.address) as holder:
            token = holder.hold(b"key")
        with Cluster(program, tmp_path) as cluster:
            cluster.launch(0, 1, 2)
            leader = cluster.leading()
            assert extend(leader, b"key", token) == c.REPLY_NOT_HELD
            leader.logs("grace_too_short")
