"""Tests what `restore` and `recover` promise about pauses, tokens and the cluster they replace."""

import json
import shutil
from collections.abc import Iterator
from pathlib import Path

import pytest
from ticketing_conformance.polling import eventually
from ticketing_server.protocol import constants_gen as c

from tests.plain_client import PlainClient
from tests.programs.admin_tool import Tool, back_up
from tests.programs.durable_servers import answer, extend, write_lone_voter
from tests.programs.servers import Cluster, Server, status

FAR_TOKEN = 5_000_000_000_000_000_000


@pytest.fixture(scope="module")
def lost(program: list[str], tmp_path_factory: pytest.TempPathFactory) -> Path:
    """The directories and a backup of a stopped cluster."""
    with Cluster(program, folder := tmp_path_factory.mktemp("lost")) as cluster:
        cluster.launch(0, 1, 2, admin_listen="127.0.0.1:0")
        with PlainClient(cluster.leading().address) as client:
            (folder / "token").write_text(str(client.hold(b"old", lease_ms=3_600_000)))
        eventually(lambda: all(status(n)["tickets"] for n in cluster.running), "all have it")
        back_up(cluster.leading(), folder / "backup")
        cluster.stop()
    return folder


@pytest.fixture
def cluster(program: list[str], lost: Path, tmp_path: Path) -> Iterator[Cluster]:
    with Cluster(program, shutil.copytree(lost, tmp_path / "cluster")) as copied:
        yield copied


def recover(tool: Tool, path: str, *words: str) -> None:
    assert tool.run(["recover", "--data-dir", path, "--yes", *words]) == 0


def restore(tool: Tool, backup: Path | str, path: Path | str, *words: str) -> str:
    assert tool.run(["restore", "--snapshot", str(backup), "--data-dir", str(path), *words]) == 0
    return str(path)


class TestPause:
    def test_recovering_again_with_zero_ends_it(self, tool: Tool, cluster: Cluster) -> None:
        for words, reply in (([], c.REPLY_TIMED_OUT), (["--restart-grace", "0s"], c.REPLY_GRANTED)):
            recover(tool, cluster.path(0), *words)
            cluster.launch(0)
            assert answer(cluster.leading(), b"key") == reply
            cluster.stop()

    def test_a_backup_of_a_paused_server_is_restored_with_zero(
        self, program: list[str], tool: Tool, lost: Path, tmp_path: Path
    ) -> None:
        paused = restore(tool, lost / "backup", tmp_path / "paused", "--slots", "1")
        with Server(program, data_dir=paused, admin_listen="127.0.0.1:0") as server:
            backup = back_up(server, tmp_path / "backup")
        again = restore(tool, backup, tmp_path / "again", "--restart-grace", "0s")
        with Server(program, data_dir=again) as server:
            assert answer(server, b"key") == c.REPLY_GRANTED

    def test_a_single_server_s_pause_is_shortened_like_a_cluster_s(
        self, program: list[str], tool: Tool, lost: Path, tmp_path: Path
    ) -> None:
        paused = restore(tool, lost / "backup", tmp_path / "paused", "--slots", "1")
        recover(tool, paused, "--restart-grace", "0s")
        with Server(program, data_dir=paused) as server:
            assert answer(server, b"key") == c.REPLY_GRANTED

    def test_the_default_never_shortens_it(
        self, tool: Tool, cluster: Cluster, capsys: pytest.CaptureFixture[str]
    ) -> None:
        recover(tool, cluster.path(0), "--restart-grace", "2d")
        capsys.readouterr()
        recover(tool, cluster.path(0), "--json")
        assert json.loads(capsys.readouterr().out)["restart_grace_ms"] == 2 * 86_400_000

    def test_grow_keeps_it(
        self, program: list[str], tool: Tool, lost: Path, tmp_path: Path
    ) -> None:
        with Cluster(program, tmp_path) as cluster:
            restore(tool, lost / "backup", cluster.path(0), "--slots", "1")
            assert tool.run(["grow", "--data-dir", cluster.path(0)]) == 0
            cluster.launch(0)
            assert answer(cluster.leading(), b"key") == c.REPLY_TIMED_OUT


class TestTokens:
    @pytest.mark.parametrize("command", ["restore", "recover"])
    def test_new_tokens_are_above_the_given_one(
        self, tool: Tool, command: str, cluster: Cluster, capsys: pytest.CaptureFixture[str]
    ) -> None:
        words = ("--restart-grace", "0", "--tokens-above", str(FAR_TOKEN))
        if command == "restore":
            cluster.wipe(0)
            restore(tool, cluster._folder / "backup", cluster.path(0), *words)
        else:
            recover(tool, cluster.path(0), *words)
        assert f"tokens are above {FAR_TOKEN}" in capsys.readouterr().out
        cluster.launch(0)
        with PlainClient(cluster.leading().address) as client:
            assert client.hold(b"key") > FAR_TOKEN

    def test_a_low_number_lowers_nothing(
        self, tool: Tool, cluster: Cluster, capsys: pytest.CaptureFixture[str]
    ) -> None:
        recover(tool, cluster.path(0), "--tokens-above", "5", "--json")
        assert int(json.loads(capsys.readouterr().out)["tokens_above"]) > 1 << 60


def files(cluster: Cluster, slot: int) -> set[str]:
    return {file.name for file in Path(cluster.path(slot)).iterdir() if file.suffix != ".tmp"}


def assert_stays_stopped(cluster: Cluster, slot: int, file: str) -> None:
    assert cluster.nodes[slot].wait() == 4
    assert file in cluster.nodes[slot].logged("stop")
    assert file in cluster.node(slot).refusal()


class TestReturningMajority:
    def grant(self, cluster: Cluster, slot: int = 0) -> None:
        cluster.launch(slot)
        assert answer(cluster.leading(), b"key") == c.REPLY_GRANTED

    def assert_old_nodes_exit(self, cluster: Cluster, *slots: int) -> None:
        for slot in slots:
            before = files(cluster, slot)
            cluster.launch(slot)
            assert_stays_stopped(cluster, slot, "stopped-replaced")
            assert files(cluster, slot) == before | {"stopped-replaced"}
        assert answer(cluster.leading(), b"key") == c.REPLY_TIMED_OUT

    @pytest.mark.parametrize(("survivor", "others"), [(0, (1, 2)), (2, (0, 1))])
    def test_it_exits_once_the_successor_has_granted(
        self, tool: Tool, survivor: int, others: tuple[int, int], cluster: Cluster
    ) -> None:
        recover(tool, cluster.path(survivor), "--restart-grace", "0")
        self.grant(cluster, survivor)
        self.assert_old_nodes_exit(cluster, *others)

    @pytest.mark.parametrize("is_mark_lost", [False, True])
    def test_the_successor_remembers_its_grant_after_a_restart(
        self, tool: Tool, is_mark_lost: bool, cluster: Cluster
    ) -> None:
        recover(tool, cluster.path(0), "--restart-grace", "0")
        file = Path(cluster.path(0), "replaced")
        before_the_grant = file.read_bytes()
        self.grant(cluster)
        cluster.stop()
        if is_mark_lost:
            file.write_bytes(before_the_grant)
        cluster.launch(1)
        cluster.launch(0)
        assert cluster.nodes[1].wait() == 4
        cluster.stop(1)
        assert answer(cluster.leading(), b"key") == c.REPLY_TIMED_OUT

    def test_recovering_again_still_replaces_the_first_cluster(
        self, tool: Tool, cluster: Cluster
    ) -> None:
        recover(tool, cluster.path(0))
        recover(tool, cluster.path(0), "--restart-grace", "0")
        self.grant(cluster)
        self.assert_old_nodes_exit(cluster, 1)

    def test_a_node_that_joined_the_successor_stops_it_too(
        self, tool: Tool, cluster: Cluster
    ) -> None:
        recover(tool, cluster.path(0), "--restart-grace", "0")
        cluster.wipe(1)
        cluster.launch(1)
        self.grant(cluster)
        cluster.stop()
        cluster.launch(1, 2)
        assert cluster.nodes[2].wait() == 4

    @pytest.mark.parametrize("restarts", [False, True])
    def test_it_exits_once_a_node_has_joined_the_successor(
        self, tool: Tool, restarts: bool, cluster: Cluster
    ) -> None:
        recover(tool, cluster.path(0))
        cluster.wipe(1)
        cluster.launch(0, 1)
        cluster.leading()
        if restarts:
            cluster.stop()
            cluster.launch(0, 1)
        self.assert_old_nodes_exit(cluster, 2)

    @pytest.mark.parametrize("is_mark_lost", [False, True])
    def test_it_exits_once_the_successor_has_confirmed_an_extension(
        self, tool: Tool, is_mark_lost: bool, cluster: Cluster
    ) -> None:
        recover(tool, cluster.path(0))
        file = Path(cluster.path(0), "replaced")
        before_the_extension = file.read_bytes()
        cluster.launch(0)
        token = int((cluster._folder / "token").read_text())
        assert extend(cluster.leading(), b"old", token) == c.REPLY_EXTENDED
        if is_mark_lost:
            cluster.stop()
            file.write_bytes(before_the_extension)
            cluster.launch(0)
        self.assert_old_nodes_exit(cluster, 1, 2)

    def test_deleting_the_files_undoes_a_mistaken_recovery(
        self, tool: Tool, cluster: Cluster
    ) -> None:
        recover(tool, cluster.path(0), "--restart-grace", "0")
        self.grant(cluster)
        self.assert_old_nodes_exit(cluster, 1, 2)
        cluster.stop()
        for slot in (1, 2):
            Path(cluster.path(slot), "stopped-replaced").unlink()
        cluster.launch(1, 2)
        assert answer(cluster.leading(), b"old") == c.REPLY_TIMED_OUT
        assert answer(cluster.leading(), b"free") == c.REPLY_GRANTED

    def test_a_stopped_node_can_be_recovered(self, tool: Tool, cluster: Cluster) -> None:
        recover(tool, cluster.path(0), "--restart-grace", "0")
        self.grant(cluster)
        self.assert_old_nodes_exit(cluster, 1)
        cluster.stop()
        recover(tool, cluster.path(1), "--restart-grace", "0")
        self.grant(cluster, 1)

    def test_a_successor_that_has_confirmed_nothing_gives_way(
        self, tool: Tool, cluster: Cluster
    ) -> None:
        recover(tool, cluster.path(0), "--restart-grace", "0")
        cluster.launch(0)
        assert answer(cluster.leading(), b"old") == c.REPLY_TIMED_OUT
        cluster.launch(1, 2)
        assert_stays_stopped(cluster, 0, "stopped-gave-way")
        assert answer(cluster.leading(), b"free") == c.REPLY_GRANTED
        assert not any(node.logged("two_clusters") for node in cluster.running)

    def assert_successor_gives_way(self, cluster: Cluster) -> None:
        """The lone node exits, and records nothing."""
        before = files(cluster, 0)
        cluster.launch(1, 2)
        assert cluster.nodes[0].wait() == 4
        cluster.stop(0)
        assert files(cluster, 0) == before
        assert answer(cluster.leading(), b"free") == c.REPLY_GRANTED

    def test_two_recovered_nodes_both_exit_and_record_nothing(
        self, tool: Tool, cluster: Cluster
    ) -> None:
        for slot in (0, 1):
            recover(tool, cluster.path(slot))
        cluster.launch(0, 1)
        for slot in (0, 1):
            assert cluster.nodes[slot].wait() == 4
            assert not [name for name in files(cluster, slot) if name.startswith("stopped")]

    def test_a_restored_cluster_stops_nobody_and_both_log_an_error(
        self, tool: Tool, cluster: Cluster
    ) -> None:
        cluster.wipe(0, 1)
        restore(tool, cluster._folder / "backup", cluster.path(0), "--restart-grace", "0")
        cluster.launch(0, 1)
        assert answer(cluster.leading(), b"key") == c.REPLY_GRANTED
        cluster.launch(2)
        for node in cluster.running:
            eventually(lambda n=node: "error" in n.logged("two_clusters").lower(), "an error")
            assert node.alive

    def test_recover_warns_that_a_drill_needs_another_secret(
        self, tool: Tool, cluster: Cluster, capsys: pytest.CaptureFixture[str]
    ) -> None:
        assert tool.run(["recover", "--data-dir", cluster.path(0)]) == 2
        assert "another cluster secret" in capsys.readouterr().err
        recover(tool, cluster.path(0))
        assert "another cluster secret" in capsys.readouterr().out

    def test_a_drill_never_stops_production(self, tool: Tool, cluster: Cluster) -> None:
        cluster.wipe(0)
        restore(tool, cluster._folder / "backup", cluster.path(0))
        recover(tool, cluster.path(0), "--restart-grace", "0")
        self.grant(cluster)
        self.assert_successor_gives_way(cluster)


def test_two_nodes_restored_apart_do_not_both_serve(program: list[str], tmp_path: Path) -> None:
    with Cluster(program, tmp_path) as cluster:
        for slot in (1, 2):
            write_lone_voter(Path(cluster.path(slot)), slot)
        cluster.launch(1, 2)
        for node in cluster.nodes[1:]:
            assert (node.wait(), "both would grant the same locks" in node.log) == (4, True)
