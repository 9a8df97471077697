"""Tests what `restore` and `recover` promise about pauses, tokens and the cluster they replace."""

from __future__ import annotations

import json
import shutil
from collections.abc import Iterator
from pathlib import Path

import pytest
from patience import eventually, wait_until_ready
from plain_client import PlainClient
from test_lost_data import answer
from thread_cluster import ThreadCluster, exit_code, logged
from ticketing_server.admin.cli.command import main as admin
from ticketing_server.driver.peers import transport
from ticketing_server.peers.handshake import Hello
from ticketing_server.protocol import constants_gen as c
from ticketing_server.testing import ServerThread

Capture = pytest.CaptureFixture[str]
FAR_TOKEN = 5_000_000_000_000_000_000


def back_up(server: ServerThread, file: Path) -> str:
    wait_until_ready(server)
    assert admin(["snapshot", str(file), "--address", server.values("admin-listen")[0]]) == 0
    return str(file)


@pytest.fixture(scope="module")
def lost(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """The directories and a backup of a stopped cluster."""
    with ThreadCluster(tmp_path_factory.mktemp("lost")) as cluster:
        cluster.start(0, 1, 2, admin_listen="127.0.0.1:0")
        back_up(cluster.leader(), cluster.folder / "backup")
    return cluster.folder


@pytest.fixture
def cluster(lost: Path, tmp_path: Path) -> Iterator[ThreadCluster]:
    with ThreadCluster(shutil.copytree(lost, tmp_path / "cluster")) as copied:
        yield copied


def recover(path: str, *words: str) -> None:
    assert admin(["recover", "--data-dir", path, "--yes", *words]) == 0


def restore(backup: Path | str, path: Path | str, *words: str) -> str:
    assert admin(["restore", "--snapshot", str(backup), "--data-dir", str(path), *words]) == 0
    return str(path)


class TestPause:
    def test_recovering_again_with_zero_ends_it(self, cluster: ThreadCluster) -> None:
        for words, reply in (([], c.REPLY_TIMED_OUT), (["--restart-grace", "0s"], c.REPLY_GRANTED)):
            recover(cluster.path(0), *words)
            cluster.start(0)
            assert answer(cluster.leader(), b"key") == reply
            cluster.stop()

    def test_a_backup_of_a_paused_server_is_restored_with_zero(
        self, lost: Path, tmp_path: Path
    ) -> None:
        paused = restore(lost / "backup", tmp_path / "paused", "--slots", "1")
        with ServerThread(data_dir=paused, admin_listen="127.0.0.1:0") as server:
            backup = back_up(server, tmp_path / "backup")
        again = restore(backup, tmp_path / "again", "--restart-grace", "0s")
        with ServerThread(data_dir=again) as server:
            assert answer(server, b"key") == c.REPLY_GRANTED

    def test_a_single_server_s_pause_is_shortened_like_a_cluster_s(
        self, lost: Path, tmp_path: Path
    ) -> None:
        paused = restore(lost / "backup", tmp_path / "paused", "--slots", "1")
        recover(paused, "--restart-grace", "0s")
        with ServerThread(data_dir=paused) as server:
            assert answer(server, b"key") == c.REPLY_GRANTED

    def test_the_default_never_shortens_it(self, cluster: ThreadCluster, capsys: Capture) -> None:
        recover(cluster.path(0), "--restart-grace", "2d")
        capsys.readouterr()
        recover(cluster.path(0), "--json")
        assert json.loads(capsys.readouterr().out)["restart_grace_ms"] == 2 * 86_400_000

    def test_grow_keeps_it(self, lost: Path, tmp_path: Path) -> None:
        with ThreadCluster(tmp_path) as cluster:
            restore(lost / "backup", cluster.path(0), "--slots", "1")
            assert admin(["grow", "--data-dir", cluster.path(0)]) == 0
            cluster.start(0)
            assert answer(cluster.leader(), b"key") == c.REPLY_TIMED_OUT


class TestTokens:
    @pytest.mark.parametrize("command", ["restore", "recover"])
    def test_new_tokens_are_above_the_given_one(
        self, command: str, cluster: ThreadCluster, capsys: Capture
    ) -> None:
        words = ("--restart-grace", "0", "--tokens-above", str(FAR_TOKEN))
        if command == "restore":
            cluster.wipe(0)
            restore(cluster.folder / "backup", cluster.path(0), *words)
        else:
            recover(cluster.path(0), *words)
        assert f"tokens are above {FAR_TOKEN}" in capsys.readouterr().out
        cluster.start(0)
        with PlainClient(cluster.leader().address) as client:
            assert client.hold(b"key") > FAR_TOKEN

    def test_a_low_number_lowers_nothing(self, cluster: ThreadCluster, capsys: Capture) -> None:
        recover(cluster.path(0), "--tokens-above", "5", "--json")
        assert int(json.loads(capsys.readouterr().out)["tokens_above"]) > 1 << 60

    def test_tokens_must_still_fit_a_signed_column(self, capsys: Capture) -> None:
        assert admin(["recover", "--data-dir", "d", "--tokens-above", str((1 << 63) - 1)]) == 2
        assert "--tokens-above: must be a token from 0 to" in capsys.readouterr().err

    @pytest.mark.slow
    def test_a_node_warns_when_a_clock_jumps_away_from_its_own(
        self, cluster: ThreadCluster, monkeypatch: pytest.MonkeyPatch
    ) -> None:
        cluster.start(0, 1)
        cluster.leader()
        peers = cluster.nodes[1].call(lambda service: service.driver and service.driver.peers)
        assert isinstance(peers, transport.Peers)
        assert not logged(cluster.nodes[0], "clock_skew")
        wall_ms = peers.wall_ms
        monkeypatch.setattr(peers, "wall_ms", lambda: wall_ms() + 3_600_000)
        eventually(lambda: logged(cluster.nodes[0], "ahead of this node's"), "slot 0 warns")
        eventually(lambda: logged(cluster.nodes[1], "behind this node's"), "slot 1 warns")


class TestReturningMajority:
    def grant(self, cluster: ThreadCluster, slot: int = 0) -> None:
        cluster.start(slot)
        assert answer(cluster.leader(), b"key") == c.REPLY_GRANTED

    def assert_old_nodes_exit(self, cluster: ThreadCluster, *slots: int) -> None:
        for slot in slots:
            before = {file.name for file in Path(cluster.path(slot)).iterdir()}
            cluster.start(slot)
            assert exit_code(cluster.nodes[slot]) == 4
            assert logged(cluster.nodes[slot], "was replaced")
            assert {file.name for file in Path(cluster.path(slot)).iterdir()} == before
            cluster.stop(slot)
        assert answer(cluster.leader(), b"key") == c.REPLY_TIMED_OUT

    @pytest.mark.parametrize(("survivor", "others"), [(0, (1, 2)), (2, (0, 1))])
    def test_it_exits_once_the_successor_has_granted(
        self, survivor: int, others: tuple[int, int], cluster: ThreadCluster
    ) -> None:
        recover(cluster.path(survivor), "--restart-grace", "0")
        self.grant(cluster, survivor)
        self.assert_old_nodes_exit(cluster, *others)

    @pytest.mark.parametrize("is_mark_lost", [False, True])
    def test_the_successor_remembers_its_grant_after_a_restart(
        self, is_mark_lost: bool, cluster: ThreadCluster
    ) -> None:
        recover(cluster.path(0), "--restart-grace", "0")
        file = Path(cluster.path(0), "replaced")
        before_the_grant = file.read_bytes()
        self.grant(cluster)
        cluster.stop()
        if is_mark_lost:
            file.write_bytes(before_the_grant)
        cluster.start(1)
        cluster.start(0)
        assert exit_code(cluster.nodes[1]) == 4
        cluster.stop(1)
        assert answer(cluster.leader(), b"key") == c.REPLY_TIMED_OUT

    def test_recovering_again_still_replaces_the_first_cluster(
        self, cluster: ThreadCluster
    ) -> None:
        recover(cluster.path(0))
        recover(cluster.path(0), "--restart-grace", "0")
        self.grant(cluster)
        self.assert_old_nodes_exit(cluster, 1)

    def test_a_node_that_joined_the_successor_stops_it_too(self, cluster: ThreadCluster) -> None:
        recover(cluster.path(0), "--restart-grace", "0")
        cluster.wipe(1)
        cluster.start(1)
        self.grant(cluster)
        cluster.stop()
        cluster.start(1, 2)
        assert exit_code(cluster.nodes[2]) == 4

    def assert_successor_gives_way(self, cluster: ThreadCluster) -> None:
        cluster.start(1, 2)
        assert exit_code(cluster.nodes[0]) == 4
        cluster.stop(0)
        assert answer(cluster.leader(), b"free") == c.REPLY_GRANTED

    def test_a_successor_that_has_not_granted_gives_way(self, cluster: ThreadCluster) -> None:
        recover(cluster.path(0), "--restart-grace", "0")
        cluster.start(0)
        cluster.leader()
        self.assert_successor_gives_way(cluster)

    def test_a_drill_never_stops_production(self, cluster: ThreadCluster) -> None:
        cluster.wipe(0)
        restore(cluster.folder / "backup", cluster.path(0))
        recover(cluster.path(0), "--restart-grace", "0")
        self.grant(cluster)
        self.assert_successor_gives_way(cluster)

    def test_it_gives_way_to_nodes_that_would_not_exit(
        self, cluster: ThreadCluster, monkeypatch: pytest.MonkeyPatch
    ) -> None:
        """The released nodes send cards that end after the console's address."""
        recover(cluster.path(0), "--restart-grace", "0")
        self.grant(cluster)
        card = Hello.card
        monkeypatch.setattr(Hello, "card", lambda hello: card(hello._replace(extras=None)))
        self.assert_successor_gives_way(cluster)
