"""Tests what `restore` and `recover` promise about pauses, tokens and the cluster they replace."""

from __future__ import annotations

import json
import shutil
from collections.abc import Iterator
from pathlib import Path

import pytest
from ticketing_server.admin.cli.command import main as admin
from ticketing_server.driver.peers import transport
from ticketing_server.peers.handshake import Hello
from ticketing_server.protocol import constants_gen as c
from ticketing_server.storage.directory import UnusableDirectory
from ticketing_server.testing import ServerThread

from tests.patience import eventually, wait_until_ready
from tests.plain_client import PlainClient
from tests.programs.durable.test_lost_data import answer, extend
from tests.programs.servers import ThreadCluster, exit_code, logged, status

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
        with PlainClient(cluster.leader().address) as client:
            (cluster.folder / "token").write_text(str(client.hold(b"old", lease_ms=3_600_000)))
        eventually(lambda: all(status(n)["tickets"] for n in cluster.nodes.values()), "all have it")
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


def files(cluster: ThreadCluster, slot: int) -> set[str]:
    return {file.name for file in Path(cluster.path(slot)).iterdir() if file.suffix != ".tmp"}


def assert_stays_stopped(cluster: ThreadCluster, slot: int, file: str) -> None:
    assert exit_code(cluster.nodes[slot]) == 4
    assert file in logged(cluster.nodes[slot], "stop")
    cluster.stop(slot)
    with pytest.raises(UnusableDirectory, match=file):
        cluster.start(slot)
    del cluster.nodes[slot]


class TestReturningMajority:
    def grant(self, cluster: ThreadCluster, slot: int = 0) -> None:
        cluster.start(slot)
        assert answer(cluster.leader(), b"key") == c.REPLY_GRANTED

    def assert_old_nodes_exit(self, cluster: ThreadCluster, *slots: int) -> None:
        for slot in slots:
            before = files(cluster, slot)
            cluster.start(slot)
            assert_stays_stopped(cluster, slot, "stopped-replaced")
            assert files(cluster, slot) == before | {"stopped-replaced"}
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

    @pytest.mark.parametrize("restarts", [False, True])
    def test_it_exits_once_a_node_has_joined_the_successor(
        self, restarts: bool, cluster: ThreadCluster
    ) -> None:
        recover(cluster.path(0))
        cluster.wipe(1)
        cluster.start(0, 1)
        cluster.leader()
        if restarts:
            cluster.stop()
            cluster.start(0, 1)
        self.assert_old_nodes_exit(cluster, 2)

    @pytest.mark.parametrize("is_mark_lost", [False, True])
    def test_it_exits_once_the_successor_has_confirmed_an_extension(
        self, is_mark_lost: bool, cluster: ThreadCluster
    ) -> None:
        recover(cluster.path(0))
        file = Path(cluster.path(0), "replaced")
        before_the_extension = file.read_bytes()
        cluster.start(0)
        token = int((cluster.folder / "token").read_text())
        assert extend(cluster.leader(), b"old", token) == c.REPLY_EXTENDED
        if is_mark_lost:
            cluster.stop()
            file.write_bytes(before_the_extension)
            cluster.start(0)
        self.assert_old_nodes_exit(cluster, 1, 2)

    def test_deleting_the_files_undoes_a_mistaken_recovery(self, cluster: ThreadCluster) -> None:
        recover(cluster.path(0), "--restart-grace", "0")
        self.grant(cluster)
        self.assert_old_nodes_exit(cluster, 1, 2)
        cluster.stop()
        for slot in (1, 2):
            Path(cluster.path(slot), "stopped-replaced").unlink()
        cluster.start(1, 2)
        assert answer(cluster.leader(), b"old") == c.REPLY_TIMED_OUT
        assert answer(cluster.leader(), b"free") == c.REPLY_GRANTED

    def test_a_stopped_node_can_be_recovered(self, cluster: ThreadCluster) -> None:
        recover(cluster.path(0), "--restart-grace", "0")
        self.grant(cluster)
        self.assert_old_nodes_exit(cluster, 1)
        cluster.stop()
        recover(cluster.path(1), "--restart-grace", "0")
        self.grant(cluster, 1)

    def test_a_successor_that_has_confirmed_nothing_gives_way(self, cluster: ThreadCluster) -> None:
        recover(cluster.path(0), "--restart-grace", "0")
        cluster.start(0)
        assert answer(cluster.leader(), b"old") == c.REPLY_TIMED_OUT
        cluster.start(1, 2)
        assert_stays_stopped(cluster, 0, "stopped-gave-way")
        assert answer(cluster.leader(), b"free") == c.REPLY_GRANTED
        assert not any(logged(node, "two_clusters") for node in cluster.nodes.values())

    def assert_successor_gives_way(self, cluster: ThreadCluster) -> None:
        """The lone node exits, and records nothing."""
        before = files(cluster, 0)
        cluster.start(1, 2)
        assert exit_code(cluster.nodes[0]) == 4
        cluster.stop(0)
        assert files(cluster, 0) == before
        assert answer(cluster.leader(), b"free") == c.REPLY_GRANTED

    def test_two_recovered_nodes_both_exit_and_record_nothing(self, cluster: ThreadCluster) -> None:
        for slot in (0, 1):
            recover(cluster.path(slot))
        cluster.start(0, 1)
        for slot in (0, 1):
            assert exit_code(cluster.nodes[slot]) == 4
            assert not [name for name in files(cluster, slot) if name.startswith("stopped")]

    def test_a_restored_cluster_stops_nobody_and_both_log_an_error(
        self, cluster: ThreadCluster
    ) -> None:
        cluster.wipe(0, 1)
        restore(cluster.folder / "backup", cluster.path(0), "--restart-grace", "0")
        cluster.start(0, 1)
        assert answer(cluster.leader(), b"key") == c.REPLY_GRANTED
        cluster.start(2)
        for node in cluster.nodes.values():
            eventually(lambda n=node: "error" in logged(n, "two_clusters").lower(), "an error")
            assert node.call(lambda service: service.exit_code) == 0

    def test_recover_warns_that_a_drill_needs_another_secret(
        self, cluster: ThreadCluster, capsys: Capture
    ) -> None:
        assert admin(["recover", "--data-dir", cluster.path(0)]) == 2
        assert "another cluster secret" in capsys.readouterr().err
        recover(cluster.path(0))
        assert "another cluster secret" in capsys.readouterr().out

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
