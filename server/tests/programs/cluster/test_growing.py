"""Tests the ways to a larger cluster, and a change of a node's address."""

from contextlib import ExitStack
from pathlib import Path

import pytest
import ticketing.sync
from ticketing_conformance.polling import WAIT_S
from ticketing_server.protocol import constants_gen as c
from ticketing_server.testing import free_ports

from tests.patience import wait_until_ready
from tests.plain_client import PlainClient
from tests.programs.admin_tool import Tool
from tests.programs.servers import Cluster, Server, node_settings

SECRET = "0123456789abcdef0123456789abcdef"


def test_a_grown_directory_keeps_tickets_and_queues_and_needs_no_grace(
    program: list[str], tool: Tool, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    path = str(tmp_path)
    with (
        Server(program, data_dir=path) as server,
        PlainClient(server.address) as holder,
        PlainClient(server.address, client_id=2) as waiter,
    ):
        token = holder.hold(b"held", lease_ms=600_000)
        waiter.acquire(b"held", wait_ms=600_000)
        waiter.hold(b"other", lease_ms=600_000)
        assert tool.run(["grow", "--data-dir", path]) == 4
        assert "in use" in capsys.readouterr().err
    assert tool.run(["grow", "--data-dir", path, "--slot", "1"]) == 0
    assert "2 tickets and 1 waiters" in capsys.readouterr().out
    assert tool.run(["grow", "--data-dir", path, "--slots", "5"]) == 4
    assert "already belongs to a cluster of 3" in capsys.readouterr().err
    assert "belongs to a cluster of 3" in Server(program, data_dir=path).refusal()

    with Server(program, **node_settings(tmp_path)[1] | {"data_dir": path}) as node:
        wait_until_ready(node)
        with PlainClient(node.address, client_id=3) as client:
            assert client.hold(b"free") > token
            client.acquire(b"held")
            assert client.read_frame()[0] == c.REPLY_TIMED_OUT


@pytest.mark.slow
def test_one_server_grows_to_three_moves_a_node_and_is_restored_as_five(
    program: list[str], tool: Tool, tmp_path: Path
) -> None:
    admin_address = f"unix:{tmp_path}/admin"
    with Cluster(program, tmp_path, 3, SECRET) as cluster:
        first = str(tmp_path / "0")
        with ExitStack() as stack:
            with Server(program, SECRET, data_dir=first, listen=cluster.addresses[0]) as single:
                holder = stack.enter_context(ticketing.sync.connect(single.url, secret=SECRET))
                held = holder.acquire("held", lease=600.0)
                kept = holder.acquire("kept", lease=600.0)
            assert tool.run(["grow", "--data-dir", first]) == 0
            cluster.nodes[0].arguments = ["--admin-listen", admin_address]
            cluster.start()
            wait_until_ready(*cluster.nodes)
            # The holder knows only the address of node 0.
            held.extend()
            reference = held.hand_over()
            cluster.kill(0)
            with ticketing.sync.connect(cluster.url, secret=SECRET) as other:
                assert other.try_acquire("held") is None
                other.adopt(reference).release()
                with other.acquire("held", wait_timeout=WAIT_S) as ticket:
                    assert ticket.token > kept.token
            cluster.restart(0)
            wait_until_ready(*cluster.nodes)

            move_last_node(cluster)
            backup = str(tmp_path / "backup")
            assert tool.run(["--address", admin_address, "snapshot", backup]) == 0

    folder = tmp_path / "five"
    restore = ["restore", "--snapshot", backup, "--data-dir", str(folder / "0"), "--slots", "5"]
    assert tool.run(restore) == 0
    with Cluster(program, folder, 5, SECRET) as five:
        five.start()
        wait_until_ready(*five.nodes)
        page = five.status(five.leader(WAIT_S))
        assert page is not None
        assert [member["kind"] for member in page["node"]["members"]] == ["voter"] * 5
        assert page["node"]["grants_held_s"] > 0


def move_last_node(cluster: Cluster) -> None:
    """Give slot 2 another peer address, and restart the nodes one by one, that node first."""
    nodes = cluster.members.split(",")
    nodes[2] = f"127.0.0.1:{free_ports(1)[0]}/{cluster.addresses[2]}"
    for slot in (2, 0, 1):
        cluster.stop(slot)
        cluster.nodes[slot]._flags["cluster"] = ",".join(nodes)
        cluster.restart(slot)
        if slot != 2:
            wait_until_ready(cluster.nodes[slot])
    wait_until_ready(*cluster.nodes)
