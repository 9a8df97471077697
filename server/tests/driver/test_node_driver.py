"""Tests the Python node's driver from inside: its errors, snapshots and warnings."""

import asyncio
import errno
import threading
from collections.abc import Callable, Sequence
from pathlib import Path
from urllib.error import HTTPError
from urllib.request import urlopen

import pytest
from ticketing_conformance.polling import WAIT_S, eventually
from ticketing_server.cluster import snapshot_file
from ticketing_server.cluster.values import SnapshotPolicy
from ticketing_server.driver import node_driver as cluster_driver
from ticketing_server.driver.disk.snapshotting import SnapshotFailed
from ticketing_server.driver.node_driver import NodeDriver
from ticketing_server.protocol import constants_gen as c
from ticketing_server.raft.configuration import Configuration
from ticketing_server.raft.messages import Snapshot
from ticketing_server.raft.saves import Save
from ticketing_server.serve import Service
from ticketing_server.storage.directory import UnusableDirectory
from ticketing_server.table.interface import Table
from ticketing_server.testing import ServerThread
from ticketing_server.web.health import health

from tests.patience import wait_until_ready
from tests.plain_client import PlainClient
from tests.programs.admin_tool import back_up
from tests.programs.durable_servers import answer
from tests.programs.servers import ADMIN, node_settings
from tests.programs.snapshot_damage import EACH_DAMAGE, stored_snapshot


def break_turns(service: Service) -> None:
    """Make the node raise an exception in every subsequent event loop iteration."""
    assert service.driver is not None
    raft = service.driver.node.raft
    raft.take = lambda now_ns: raft.log.slice("nothing")  # type: ignore


def test_a_node_that_fails_says_nothing_more_and_ends(tmp_path: Path) -> None:
    server = ServerThread(data_dir=str(tmp_path))
    server.start()
    with PlainClient(server.address) as client:
        client.hold(b"key")
        server.call(break_turns)
        client.acquire(b"other")
        assert client.read_frame() == (0, b"")
    assert server._service is not None
    assert server._service.exit_code == 1
    server.stop()
    assert any("because of a bug" in line for line in server.log_lines)
    with ServerThread(data_dir=str(tmp_path)) as again, PlainClient(again.address) as client:
        client.hold(b"other")


@pytest.fixture
def _always_use_snapshot_process(monkeypatch: pytest.MonkeyPatch) -> None:
    """Use the helper process even for small snapshots."""
    policy = SnapshotPolicy(copy_cost=-1)
    monkeypatch.setattr("ticketing_server.driver.open_node.snapshot_policy", lambda _: policy)


def test_a_small_snapshot_takes_no_process(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(cluster_driver, "make_snapshot", None)
    with ServerThread(data_dir=str(tmp_path)) as server, PlainClient(server.address) as client:
        client.hold(b"key")
        driver = server.call(lambda service: service.driver)

        def snapshot() -> bytes:
            assert driver is not None
            assert server._loop is not None
            waiting = asyncio.run_coroutine_threadsafe(driver.snapshot_now(), server._loop)
            return waiting.result(WAIT_S)

        assert b"key" in snapshot()
        eventually(lambda: any(tmp_path.glob("snapshot-*")), "the snapshot is kept")
        eventually(lambda: snapshot() == snapshot(), "it is the same as long as nothing comes")
        eventually(lambda: sum(driver.snapshots.counts), "it is counted")


@pytest.mark.usefixtures("_always_use_snapshot_process")
@pytest.mark.parametrize("error", [SnapshotFailed("no memory"), RuntimeError("no memory")])
def test_a_snapshot_that_fails_is_told_and_tried_again(
    error: Exception, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    made = cluster_driver.make_snapshot

    async def fails(path: Path, index: int, table_type: type[Table]) -> tuple[bytes, bytes]:
        raise error

    with ServerThread(data_dir=str(tmp_path)) as server, PlainClient(server.address) as client:
        client.hold(b"key")
        driver = server.call(lambda service: service.driver)
        assert driver is not None
        assert server._loop is not None

        def snapshot() -> bytes:
            assert driver is not None
            assert server._loop is not None
            waiting = asyncio.run_coroutine_threadsafe(driver.snapshot_now(), server._loop)
            return waiting.result(WAIT_S)

        monkeypatch.setattr(cluster_driver, "make_snapshot", fails)
        with pytest.raises(RuntimeError, match="no memory"):
            snapshot()
        monkeypatch.setattr(cluster_driver, "make_snapshot", made)
        assert snapshot()
        eventually(lambda: any(tmp_path.glob("snapshot-*")), "the snapshot is kept")


@pytest.mark.usefixtures("_always_use_snapshot_process")
def test_a_snapshot_has_all_that_was_applied_when_it_was_asked_for(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    made = cluster_driver.make_snapshot
    begun, goes_on = threading.Event(), threading.Event()

    async def slow(path: Path, index: int, table_type: type[Table]) -> tuple[bytes, bytes]:
        begun.set()
        while not goes_on.is_set():
            await asyncio.sleep(0.01)
        return await made(path, index, table_type)

    monkeypatch.setattr(cluster_driver, "make_snapshot", slow)
    with ServerThread(data_dir=str(tmp_path)) as server, PlainClient(server.address) as client:
        client.hold(b"key")
        driver = server.call(lambda service: service.driver)
        assert driver is not None
        assert server._loop is not None
        first = asyncio.run_coroutine_threadsafe(driver.snapshot_now(), server._loop)
        assert begun.wait(WAIT_S)
        client.hold(b"other")
        second = asyncio.run_coroutine_threadsafe(driver.snapshot_now(), server._loop)
        server.call(lambda service: None)
        goes_on.set()
        indexes = [snapshot_file.decode(f.result(WAIT_S))[0].index for f in (first, second)]
        assert indexes[0] < indexes[1]


def test_a_durable_server_without_room_is_not_ready(tmp_path: Path) -> None:
    def readiness() -> bytes:
        try:
            with urlopen(f"{server.http_url}/readyz", timeout=WAIT_S) as answer:
                return bytes(answer.read())
        except HTTPError as error:
            return error.read()

    def full(is_full: bool) -> None:
        server.call(lambda service: service.driver._on_full(is_full))  # type: ignore

    with ServerThread(data_dir=str(tmp_path)) as server:
        eventually(lambda: readiness() == b"ready\n", "ready")
        full(True)
        eventually(lambda: readiness() == b"the disk is full\n", "not ready")
        full(False)
        eventually(lambda: readiness() == b"ready\n", "ready again")


def test_a_disk_that_hangs_does_not_keep_a_stopping_server(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(cluster_driver, "CLOSE_S", 0.2)
    monkeypatch.setattr("ticketing_server.driver.clients.listener._DRAIN_S", 0.2)
    server = ServerThread(data_dir=str(tmp_path))
    server.start()

    goes_on, hangs = threading.Event(), threading.Event()

    def write(saves: Sequence[Save], install: bytes | None) -> None:
        hangs.set()
        goes_on.wait(2 * WAIT_S)

    def hang(service: Service) -> None:
        assert service.driver is not None
        service.driver._store.write = write  # type: ignore

    try:
        with PlainClient(server.address) as client:
            client.hold(b"key")
            server.call(hang)
            client.acquire(b"other")
            assert hangs.wait(WAIT_S)
        server.stop()
    finally:
        goes_on.set()
    assert "a write has hung" in str(server.log_lines)


def test_a_slow_disk_is_named_in_the_log_and_in_the_health_summary(tmp_path: Path) -> None:
    def report_a_slow_sync(service: Service) -> tuple[str, str]:
        assert service.driver is not None
        service.driver.health.synced(2.0)
        return health(service.state)

    with ServerThread(data_dir=str(tmp_path)) as server:
        wait_until_ready(server)
        level, text = server.call(report_a_slow_sync)
    assert level == "warning"
    assert "disk is slow" in text
    assert f"the disk of {tmp_path}" in str(server.log_lines)


def test_a_backup_takes_the_leaders_snapshot_that_has_cancelled_its_own(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    with ServerThread(data_dir=str(tmp_path)) as server, PlainClient(server.address) as client:
        client.hold(b"key")
        driver = server.call(lambda service: service.driver)
        asked = threading.Event()
        monkeypatch.setattr(driver.node, "request_snapshot", asked.set)
        waiting = asyncio.run_coroutine_threadsafe(driver.snapshot_now(), server._loop)
        assert asked.wait(WAIT_S)

        def install(_: Service) -> None:
            with monkeypatch.context() as patch:
                patch.setattr(driver, "_writer", None)
                snapshot = Snapshot(index=1_000, term=2, stamp=0, configuration=Configuration())
                driver.save(Save(number=1, hard_state=None, snapshot=snapshot, entries=()), b"file")

        server.call(install)
        assert waiting.result(WAIT_S) == b"file"


def test_a_log_that_grows_becomes_a_snapshot(tmp_path: Path) -> None:
    with ServerThread(data_dir=str(tmp_path)) as server, PlainClient(server.address) as client:
        client.hold(b"key")
        loop = server._loop
        assert loop is not None
        driver = server.call(lambda service: service.driver)
        assert driver is not None
        file = asyncio.run_coroutine_threadsafe(driver.snapshot_now(), loop).result(WAIT_S)
        assert file
        eventually(lambda: any(tmp_path.glob("snapshot-*")), "the snapshot is kept")
    with (
        ServerThread(data_dir=str(tmp_path)) as server,
        PlainClient(server.address, client_id=2) as client,
    ):
        client.acquire(b"key")
        assert client.read_frame()[0] == c.REPLY_TIMED_OUT


def test_a_directory_that_this_user_may_not_write(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The server refuses to start if it lacks permission to write to its data directory.

    Restarting won't fix this error, so a service manager should not retry.
    """

    def refuse(*arguments: object, **options: object) -> None:
        raise PermissionError(errno.EACCES, "Permission denied")

    monkeypatch.setattr(NodeDriver, "__init__", refuse)
    with pytest.raises(UnusableDirectory, match="Permission denied for the user "):
        ServerThread(data_dir=str(tmp_path)).start()


@pytest.mark.slow
def test_a_node_warns_when_a_clock_jumps_away_from_its_own(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    first, second = (ServerThread(**settings) for settings in node_settings(tmp_path)[:2])
    with first, second:
        eventually(lambda: "peer_up" in str(first.log_lines), "they are connected")
        assert "clock_skew" not in str(first.log_lines)
        peers = second.call(lambda service: service.driver.peers)
        wall_ms = peers.wall_ms
        monkeypatch.setattr(peers, "wall_ms", lambda: wall_ms() + 3_600_000)
        eventually(lambda: "ahead of this node's" in str(first.log_lines), "slot 0 warns")
        eventually(lambda: "behind this node's" in str(second.log_lines), "slot 1 warns")


@EACH_DAMAGE
@pytest.mark.parametrize("needs_a_process", [False, True])
def test_a_backup_is_whole_although_the_stored_file_is_bad(
    spoil: Callable[[Path], None],
    needs_a_process: bool,
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    policy = SnapshotPolicy(copy_cost=-1)
    monkeypatch.setattr("ticketing_server.driver.open_node.snapshot_policy", lambda _: policy)
    folder = tmp_path / "data"
    with ServerThread(data_dir=str(folder), **ADMIN) as server:
        wait_until_ready(server)
        spoil(stored_snapshot(server, folder))
        if needs_a_process:
            assert answer(server, b"key") == c.REPLY_GRANTED
        _, replica = snapshot_file.read(Path(back_up(server, tmp_path / "backup")).read_bytes())
        assert replica.table.counts().tickets == needs_a_process
    with ServerThread(data_dir=str(folder)) as server:
        assert (answer(server, b"key") == c.REPLY_TIMED_OUT) == needs_a_process
