"""Tests backups and lists on a node that has no leader, can't follow it, or has just started."""

import json
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest
import ticketing.sync
from ticketing_conformance.polling import WAIT_S, eventually
from ticketing_server.admin.cli.errors import DONE, REFUSED
from ticketing_server.cluster import snapshot_file

from tests.patience import readiness, wait_until_ready
from tests.programs.admin_tool import Tool, at, give_lead
from tests.programs.durable_servers import FILLER
from tests.programs.flood import flooder
from tests.programs.full_follower import with_a_full_follower
from tests.programs.servers import ADMIN, Cluster, state, status
from tests.programs.system_faults import SystemFaults
from tools.testing.small_disks import small_disk

pytestmark = pytest.mark.slow


@pytest.fixture
def cluster(program: list[str], tool: Tool, tmp_path: Path) -> Iterator[Cluster]:
    """Slot 2 has a ticket in its log, and none in its snapshot, which is of the same term."""
    with Cluster(program, tmp_path, **ADMIN) as made:
        made.start()
        words = ("snapshot", str(tmp_path / "empty"), *at(made.nodes[2]))
        eventually(lambda: tool.captured(*words)[0] == DONE, "the node takes a snapshot")
        eventually(lambda: any(tmp_path.glob("2/snapshot-*-????????")), "the snapshot is stored")
        hold(made, "held")
        eventually(lambda: status(made.nodes[2])["tickets"], "the node has the ticket")
        yield made


def wait_for_a_clean_backup(tool: Tool, file: Path, *where: str) -> None:
    """Wait for a backup without a warning. A disk that was full may briefly count as full again."""

    def is_clean() -> bool:
        file.unlink(missing_ok=True)
        code, out, err = tool.captured("snapshot", str(file), "--json", *where)
        return (code, err) == (DONE, "") and "warning" not in json.loads(out)

    eventually(is_clean, "a backup has no warning")


def hold(cluster: Cluster, key: str) -> None:
    with ticketing.sync.connect(cluster.url) as client:
        client.acquire(key, lease=3600, wait_timeout=WAIT_S).hand_over()


def tickets_in(backup: Path) -> int:
    return snapshot_file.read(backup.read_bytes())[1].table.counts().tickets


def test_a_restarted_node_refuses_until_it_has_had_a_leader(
    tool: Tool, cluster: Cluster, tmp_path: Path
) -> None:
    backup = tmp_path / "backup"
    for node in cluster.nodes:
        node.kill()
    cluster.launch(2)
    said = tool.refusal(REFUSED, "snapshot", str(backup), *at(cluster.nodes[2]))
    assert "wait, or use another node" in said
    assert said.endswith("`recover` only if a majority of the nodes is lost for good")
    assert not list(tmp_path.glob("backup*"))

    cluster.launch(0, 1)
    give_lead(cluster, 0)
    # After the second restart, the node's snapshot may leave it no entry to apply.
    for name in ("first", "second"):
        cluster.launch(2)
        wait_until_ready(cluster.nodes[2])
        assert tool.captured("snapshot", str(tmp_path / name), *at(cluster.nodes[2]))[0] == DONE
        assert tickets_in(tmp_path / name) == 1


def test_a_restarted_node_lists_nothing_until_it_has_had_a_leader(
    tool: Tool, cluster: Cluster
) -> None:
    for node in cluster.nodes:
        node.kill()
    cluster.launch(2)
    where = at(cluster.nodes[2])
    for command in (
        "tickets",
        "tickets --all --json",
        "tickets --stuck",
        "tickets --key held",
        "waiters --all",
        "release-prefix held --yes",
    ):
        assert "hasn't caught up with a leader" in tool.refusal(REFUSED, *command.split(), *where)

    cluster.launch(0, 1)
    give_lead(cluster, 0)
    assert len(tool.from_json("tickets", "--all", *where)["tickets"]) == 1
    # Its list may be old without a leader, but it is the best one left.
    cluster.kill(0)
    cluster.kill(1)
    eventually(lambda: not tool.from_json("status", *where)["state"]["leader"], "it has no leader")
    assert len(tool.from_json("tickets", "--all", *where)["tickets"]) == 1


def test_a_node_that_has_lost_its_leader_warns(
    tool: Tool, cluster: Cluster, tmp_path: Path
) -> None:
    where = at(cluster.nodes[2])
    cluster.kill(0)
    cluster.kill(1)
    eventually(lambda: not tool.from_json("status", *where)["state"]["leader"], "it has no leader")
    code, _, warning = tool.captured("snapshot", str(tmp_path / "backup"), *where)
    assert (code, tickets_in(tmp_path / "backup")) == (DONE, 1)
    assert "warning: this node has no leader" in warning

    code, out, err = tool.captured("snapshot", str(tmp_path / "again"), "--json", *where)
    assert (code, err) == (DONE, warning)
    assert json.loads(out)["warning"] in warning

    def report_of_a_pipe(*words: str) -> str:
        piped = [*tool.command(), "snapshot", "-", *where, *words]
        done = subprocess.run(piped, capture_output=True, check=True, timeout=WAIT_S)
        return done.stderr.decode()

    assert warning in report_of_a_pipe()
    assert json.loads(report_of_a_pipe("--json"))["warning"] in warning


def test_a_follower_with_a_full_disk_warns(program: list[str], tool: Tool, tmp_path: Path) -> None:
    with with_a_full_follower(program, tmp_path) as (cluster, ballast):
        hold(cluster, "missed")
        where = at(cluster.nodes[2])
        code, out, err = tool.captured("snapshot", str(tmp_path / "old"), "--json", *where)
        assert code == DONE, err
        assert "warning: this node isn't keeping up with its leader (the disk is full)" in err
        assert json.loads(out)["warning"] in err
        tool.output("snapshot", str(tmp_path / "leader"), *at(cluster.nodes[0]))
        assert tickets_in(tmp_path / "leader") == tickets_in(tmp_path / "old") + 1

        ballast.unlink()
        wait_until_ready(*cluster.nodes)
        wait_for_a_clean_backup(tool, tmp_path / "new", *where)


def test_a_follower_whose_write_waits_for_space_refuses_at_once(
    program: list[str], tool: Tool, tmp_path: Path
) -> None:
    with small_disk(tmp_path / "2", 24) as disk, Cluster(program, tmp_path, **ADMIN) as cluster:
        leader, _, follower = cluster.nodes
        follower.program = [*disk.prefix, *program]
        faults = SystemFaults(tmp_path / "faults", follower)
        cluster.start()
        give_lead(cluster, 0)
        with flooder(leader) as client:
            client.execute(FILLER * 8)
            eventually(lambda: state(follower) == state(leader), "the follower has caught up")
            ballast = disk.fill()
            # The follower applies more than its log's file has room for, before it finds that out.
            # These are about 50 entries, and the leader sends no more than 64 without a reply.
            faults.delay_syncs(10 * WAIT_S)
            client.execute(FILLER * 13)
            client.execute([FILLER[0]])
            eventually(lambda: state(follower) == state(leader), "the follower has applied it")
        faults.delay_syncs(0)
        eventually(lambda: readiness(follower) == "the disk is full", "the write fails")
        words = ("snapshot", str(tmp_path / "backup"), *at(follower))
        assert "the disk is full, so back up another node" in tool.refusal(REFUSED, *words)

        ballast.unlink()
        wait_until_ready(follower)
        wait_for_a_clean_backup(tool, tmp_path / "backup", *at(follower))
