"""Tests that an error in the cluster driver terminates the process."""

from __future__ import annotations

import asyncio
import json
import re
import threading
from collections.abc import Sequence
from contextlib import ExitStack
from pathlib import Path
from urllib.error import HTTPError
from urllib.request import urlopen

import pytest
from ticketing_server.cluster import snapshot_file
from ticketing_server.cluster.replica import Replica
from ticketing_server.cluster.values import SnapshotPolicy
from ticketing_server.driver import node_driver as cluster_driver
from ticketing_server.driver.disk.real_directory import RealDirectory
from ticketing_server.driver.disk.snapshotting import SnapshotFailed
from ticketing_server.raft.configuration import Configuration
from ticketing_server.raft.messages import HardState, Snapshot
from ticketing_server.raft.saves import Save
from ticketing_server.serve import Service
from ticketing_server.storage.directory import UnusableDirectory
from ticketing_server.storage.store import Store
from ticketing_server.table.interface import Table
from ticketing_server.testing import ServerThread, free_ports
from ticketing_server.web.health import health

from tests.patience import WAIT_S, eventually, wait_until_ready
from tests.plain_client import PlainClient
from tests.programs.servers import exit_code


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
def _made_beside(monkeypatch: pytest.MonkeyPatch) -> None:
    """Use the helper process even for small snapshots."""
    policy = SnapshotPolicy(copy_cost=-1)
    monkeypatch.setattr("ticketing_server.cluster.node.SnapshotPolicy", lambda: policy)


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


@pytest.mark.usefixtures("_made_beside")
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


@pytest.mark.usefixtures("_made_beside")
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


def threads(folder: Path) -> list[ServerThread]:
    """Return three nodes that run in threads, so that tests can patch their dependencies."""
    ports = free_ports(6)
    nodes = ",".join(
        f"127.0.0.1:{p}/127.0.0.1:{c}" for p, c in zip(ports[:3], ports[3:], strict=True)
    )
    return [
        ServerThread(
            cluster=nodes, slot=str(slot), data_dir=str(folder / str(slot)),
            listen=f"127.0.0.1:{ports[3 + slot]}",
        )
        for slot in range(3)
    ]  # fmt: skip


def test_every_node_tells_its_peers_which_cluster_it_has_joined(tmp_path: Path) -> None:
    """A node stops being empty before it has a cluster id, so it has two changes to report."""

    def peers_agree(service: Service) -> bool:
        assert service.driver is not None
        node = service.driver.node
        ids = [hello.cluster_id for hello in node.members.hellos.values()]
        return bool(node.cluster_id) and ids == [node.cluster_id] * 2

    with ExitStack() as stack:
        nodes = [stack.enter_context(node) for node in threads(tmp_path)]
        eventually(lambda: all(node.call(peers_agree) for node in nodes), "all ids are known")


def restore(path: Path, slot: int) -> None:
    """Create a node's data directory for a cluster whose other two slots are empty."""
    directory = RealDirectory(path)
    store, _, _, identity = Store.open(directory, iter(range(slot + 1, 1_000)))
    configuration = Configuration(bytes([slot]) * 16, ((slot, identity.node_id),), 3)
    snapshot = Snapshot(1, 1, 0, configuration)
    replica = Replica()
    replica.index = 1
    file = snapshot_file.encode(snapshot, replica.dump())
    store.write([Save(1, HardState(1), snapshot, ())], install=file)
    directory.close()


def test_a_restored_server_says_for_how_long_it_grants_nothing(tmp_path: Path) -> None:
    directory = RealDirectory(tmp_path)
    store, _, _, identity = Store.open(directory, iter(range(1, 1_000)))
    snapshot = Snapshot(1, 1, 0, Configuration(bytes(16), ((0, identity.node_id),), 1))
    replica = Replica()
    replica.index = 1
    replica.table.hold_grants_until(3_600_000_000_000)
    file = snapshot_file.encode(snapshot, replica.dump())
    store.write([Save(1, HardState(1), snapshot, ())], install=file)
    directory.close()
    with ServerThread(data_dir=str(tmp_path)) as server:
        eventually(
            lambda: re.search(r"granted for 3[56]\d\d s", str(server.log_lines)), "it says so"
        )
        with urlopen(f"{server.http_url}/status", timeout=WAIT_S) as answer:
            assert 3_500 < json.load(answer)["node"]["grants_held_s"] <= 3_600


def test_two_nodes_restored_apart_do_not_both_serve(tmp_path: Path) -> None:
    for slot in (1, 2):
        restore(tmp_path / str(slot), slot)
    nodes = threads(tmp_path)[1:]
    with ExitStack() as stack:
        for node in nodes:
            stack.enter_context(node)
        assert list(map(exit_code, nodes)) == [4, 4]
    for node in nodes:
        assert "both would grant the same locks" in str(node.log_lines)


def test_a_snapshot_that_can_not_be_read_is_refused(tmp_path: Path) -> None:
    directory = RealDirectory(tmp_path)
    store, _, _, identity = Store.open(directory, iter(range(1, 1_000)))
    snapshot = Snapshot(9, 1, 0, Configuration(bytes(16), ((0, identity.node_id),), 1))
    file = snapshot_file.encode(snapshot, Replica().dump())
    store.write([Save(1, HardState(1), snapshot, ())], install=file)
    directory.close()
    with pytest.raises(UnusableDirectory, match="at entry 9, but its table is at entry 0"):
        ServerThread(data_dir=str(tmp_path)).start()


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
        service.driver.watch.synced(2.0)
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
                snapshot = Snapshot(1_000, 2, 0, Configuration())
                driver.save(Save(number=1, hard_state=None, snapshot=snapshot, entries=()), b"file")

        server.call(install)
        assert waiting.result(WAIT_S) == b"file"
