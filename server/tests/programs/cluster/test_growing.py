"""Tests the ways to a larger cluster, and a change of a node's address."""

from __future__ import annotations

from contextlib import ExitStack, closing
from pathlib import Path

import pytest
import ticketing.sync
from ticketing_server.admin.cli.command import main as admin
from ticketing_server.protocol import constants_gen as c
from ticketing_server.storage.directory import UnusableDirectory
from ticketing_server.testing import ClusterProcesses, ServerThread, free_ports

from tests.patience import WAIT_S, wait_until_ready
from tests.plain_client import PlainClient

SECRET = "0123456789abcdef0123456789abcdef"


def test_a_grown_directory_keeps_tickets_and_queues_and_needs_no_grace(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    path = str(tmp_path)
    with (
        ServerThread(data_dir=path) as server,
        PlainClient(server.address) as holder,
        PlainClient(server.address, client_id=2) as waiter,
    ):
        token = holder.hold(b"held", lease_ms=600_000)
        waiter.acquire(b"held", wait_ms=600_000)
        waiter.hold(b"other", lease_ms=600_000)
        assert admin(["grow", "--data-dir", path]) == 4
        assert "in use" in capsys.readouterr().err
    assert admin(["grow", "--data-dir", path, "--slot", "1"]) == 0
    assert "2 tickets and 1 waiters" in capsys.readouterr().out
    assert admin(["grow", "--data-dir", path, "--slots", "5"]) == 4
    assert "already belongs to a cluster of 3" in capsys.readouterr().err
    with pytest.raises(UnusableDirectory, match="belongs to a cluster of 3"):
        ServerThread(data_dir=path).start()

    ports = free_ports(6)
    nodes = ",".join(f"127.0.0.1:{ports[n]}/127.0.0.1:{ports[n + 3]}" for n in range(3))
    with ServerThread(data_dir=path, cluster=nodes, slot="1") as node:
        wait_until_ready(node)
        with PlainClient(node.address, client_id=3) as client:
            assert client.hold(b"free") > token
            client.acquire(b"held")
            assert client.read_frame()[0] == c.REPLY_TIMED_OUT


@pytest.mark.parametrize(
    ("words", "code", "said"),
    [
        ([], 4, "is not a data directory"),
        (["--slots", "1"], 2, "--slots must be 3 or 5"),
        (["--slot", "3"], 2, "--slot must be lower"),
    ],
)
def test_grow_refuses_bad_input_and_touches_nothing(
    words: list[str], code: int, said: str, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    assert admin(["grow", "--data-dir", str(tmp_path), *words]) == code
    assert said in capsys.readouterr().err
    assert not any(tmp_path.iterdir())


@pytest.mark.slow
def test_one_server_grows_to_three_moves_a_node_and_is_restored_as_five(tmp_path: Path) -> None:
    admin_address = f"unix:{tmp_path}/admin"
    with closing(ClusterProcesses(tmp_path, 3, SECRET)) as cluster:
        first = str(tmp_path / "0")
        with ExitStack() as stack:
            with ServerThread(SECRET, data_dir=first, listen=cluster.addresses[0]):
                holder = stack.enter_context(ticketing.sync.connect(cluster.url, secret=SECRET))
                held = holder.acquire("held", lease=600.0)
                kept = holder.acquire("kept", lease=600.0)
            assert admin(["grow", "--data-dir", first]) == 0
            cluster.nodes[0].arguments = ["--admin-listen", admin_address]
            cluster.start()
            wait_until_ready(*cluster.nodes)
            cluster.kill(0)
            with ticketing.sync.connect(cluster.url, secret=SECRET) as other:
                assert other.try_acquire("held") is None
                held.release()
                with other.acquire("held", wait_timeout=WAIT_S) as ticket:
                    assert ticket.token > kept.token
            cluster.restart(0)
            wait_until_ready(*cluster.nodes)

            move_last_node(cluster)
            backup = str(tmp_path / "backup")
            assert admin(["--address", admin_address, "snapshot", backup]) == 0

    folder = tmp_path / "five"
    restore = ["restore", "--snapshot", backup, "--data-dir", str(folder / "0"), "--slots", "5"]
    assert admin(restore) == 0
    with closing(ClusterProcesses(folder, 5, SECRET)) as five:
        five.start()
        wait_until_ready(*five.nodes)
        status = five.status(five.leader(WAIT_S))
        assert status is not None
        assert [member["kind"] for member in status["node"]["members"]] == ["voter"] * 5
        assert status["node"]["grants_held_s"] > 0


def move_last_node(cluster: ClusterProcesses) -> None:
    """Give slot 2 another peer address, and restart the nodes one by one, that node first."""
    nodes = cluster.nodes[0]._flags["cluster"].split(",")
    nodes[2] = f"127.0.0.1:{free_ports(1)[0]}/{cluster.addresses[2]}"
    for slot in (2, 0, 1):
        cluster.stop(slot)
        cluster.nodes[slot]._flags["cluster"] = ",".join(nodes)
        cluster.restart(slot)
        if slot != 2:
            wait_until_ready(cluster.nodes[slot])
    wait_until_ready(*cluster.nodes)
