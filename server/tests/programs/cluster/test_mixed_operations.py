"""Tests that operators see and do the same on both kinds of node in a mixed cluster."""

from __future__ import annotations

import re
import sys
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest
import ticketing.sync
from ticketing_server.admin.cli.command import main
from ticketing_server.admin.cli.errors import REFUSED
from ticketing_server.raft.timing import Timing
from ticketing_server.testing import ClusterProcesses, ServerProcess

from tests.patience import WAIT_S, eventually, readiness, wait_until_ready
from tests.programs.admin import admin_daemon  # noqa: F401
from tests.programs.admin import test_backups as admin
from tests.programs.admin.test_backups import Capture, at, from_json, output, refusal
from tests.programs.console.test_status_page import masked, page
from tools.environments import ROOT

pytestmark = pytest.mark.slow

MONITORING = ROOT / "deploy" / "monitoring"
NATIVE, PYTHON, OTHER = range(3)
"""The slots. `OTHER` runs the Python server too, unless a test changes it."""
OLD_TABLE = [
    sys.executable,
    "-c",
    "from functools import partial; from ticketing_server.driver import open_node as it;"
    "it.NodeSettings = partial(it.NodeSettings, table_version=1);"
    "from ticketing_server.cli import main; raise SystemExit(main())",
]


@pytest.fixture
def mixed(program: str, tmp_path: Path) -> Iterator[ClusterProcesses]:
    """A cluster that isn't started yet."""
    with closing(ClusterProcesses(tmp_path, admin_listen="127.0.0.1:0")) as cluster:
        cluster.nodes[NATIVE].program = [program]
        yield cluster


def give_lead(cluster: ClusterProcesses, slot: int, capsys: Capture) -> None:
    def leads() -> bool:
        leader = cluster.leader()
        if leader != slot:
            main(("transfer", "--to", str(slot), *at(cluster.nodes[leader])))
        return leader == slot

    running = [node for node in cluster.nodes if node.alive]
    wait_until_ready(*running)
    eventually(leads, "the chosen node leads")
    eventually(lambda: {page(n)["node"]["leader_slot"] for n in running} == {slot}, "all know it")
    capsys.readouterr()


def samples(node: ServerProcess, name: str) -> dict[str, float]:
    """Return a metric of the peers, by slot."""
    pattern = rf'\nticketing_raft_peer_{name}{{peer="(\d)"}} (\S+)'
    return {slot: float(text) for slot, text in re.findall(pattern, node.get("/metrics", WAIT_S))}


class TestCommands(admin.TestCluster):
    """In each of these clusters, the leader's followers are of the other kind."""

    @pytest.fixture(params=["native leads", "python leads"])
    def cluster(
        self, request: pytest.FixtureRequest, mixed: ClusterProcesses, program: str, capsys: Capture
    ) -> ClusterProcesses:
        if request.param == "python leads":
            mixed.nodes[OTHER].program = [program]
        mixed.start()
        give_lead(mixed, PYTHON if request.param == "python leads" else NATIVE, capsys)
        return mixed


def test_both_kinds_of_follower_show_the_same(mixed: ClusterProcesses, capsys: Capture) -> None:
    mixed.start()
    # A former leader must not show what it knew in its term.
    give_lead(mixed, NATIVE, capsys)
    give_lead(mixed, OTHER, capsys)
    followers, pages, statuses = mixed.nodes[:OTHER], [], []

    def have_stood_still() -> bool:
        pages[:] = [page(node) for node in followers]
        statuses[:] = [from_json(capsys, "status", *at(node)) for node in followers]
        applied = {shown["node"]["applied"] for shown in (*pages, page(mixed.nodes[OTHER]))}
        return len(applied) == 1

    with ticketing.sync.connect(mixed.url) as client, client.acquire("key", lease=600):
        eventually(have_stood_still, "both have applied the same entries")
    own = ("engine", "slot", "node_id", "connections", "uptime_ms", "loop_lag_ms")
    for shown in pages:
        del shown["connections_by_language"]
    assert masked(pages[NATIVE], *own) == masked(pages[PYTHON], *own)
    assert masked(statuses[NATIVE], *own) == masked(statuses[PYTHON], *own)
    assert pages[NATIVE]["node"]["members"] == pages[PYTHON]["node"]["members"]
    assert statuses[NATIVE]["members"] == statuses[PYTHON]["members"]
    assert pages[NATIVE]["tickets_listed"][0]["connected"] is None
    assert pages[NATIVE]["node"]["leader_console"] == f"{mixed.nodes[OTHER].http_url}/"
    assert samples(mixed.nodes[NATIVE], "lag_entries") == {}


def test_a_native_node_has_the_metrics_of_the_alerts_and_the_dashboard(
    mixed: ClusterProcesses, capsys: Capture
) -> None:
    def names(text: str) -> set[str]:
        return set(re.findall(r"\b(?:ticketing|process)_\w+", text))

    def reported(slot: int) -> set[str]:
        give_lead(mixed, slot, capsys)
        node = mixed.nodes[slot]
        eventually(lambda: len(samples(node, "round_trip_seconds")) == 2, "both are measured")
        with ticketing.sync.connect(mixed.url) as client, client.acquire("key"):
            return names(re.sub("#.*", "", node.get("/metrics", WAIT_S)))

    mixed.start()
    used = names("".join(path.read_text() for path in MONITORING.iterdir() if path.is_file()))
    assert {"ticketing_raft_peer_up", "ticketing_raft_peer_lag_entries"} <= used
    assert used & reported(PYTHON) <= reported(NATIVE)


@pytest.mark.parametrize("leader", [NATIVE, PYTHON], ids=["native", "python"])
def test_the_leader_shows_a_node_that_is_down_and_its_successor(
    mixed: ClusterProcesses, leader: int, program: str, capsys: Capture
) -> None:
    mixed.nodes[OTHER].program = [program]
    mixed.start()
    give_lead(mixed, leader, capsys)
    node, follower = mixed.nodes[leader], str(1 - leader)
    mixed.kill(OTHER)
    eventually(lambda: samples(node, "up") == {follower: 1, "2": 0}, "it is down")
    with ticketing.sync.connect(mixed.url) as client, client.acquire("missed"):
        assert samples(node, "lag_entries")["2"] > 0

    def is_silent() -> bool:
        member = from_json(capsys, "status", *at(node))["members"][OTHER]
        return member["heard_ms_ago"] is None or member["heard_ms_ago"] > Timing().refusal_ns / 1e6

    eventually(is_silent, "the leader misses it")
    for slot in ("2", "3"):
        text = refusal(capsys, REFUSED, "transfer", "--to", slot, *at(node))
        assert text.startswith(f"slot {slot} can't become the leader now, because only a connected")
    mixed.wipe(OTHER)
    mixed.restart(OTHER)
    eventually(lambda: readiness(mixed.nodes[OTHER]).startswith("this node is join"), "it joins")
    members = page(node)["node"]["members"]
    assert [(it["slot"], it["kind"], it["up"]) for it in members[2:]] == [
        (2, "voter", False),
        (2, "learner", True),
    ]
    assert samples(node, "up") == {follower: 1, "2": 0}
    assert refusal(capsys, REFUSED, "transfer", *at(mixed.nodes[OTHER])).startswith(
        "only the leader can transfer leadership, and this node is a learner; set --address"
    )
    eventually(lambda: " not_ready: this node is joining" in mixed.nodes[OTHER].log, "it says so")
    output(capsys, "transfer", "--reason", "why", *at(node))
    eventually(lambda: re.search("call=transfer_lead .* slot=- reason=why\n", node.log), "logged")


def test_an_upgrade_names_the_node_that_it_waits_for(mixed: ClusterProcesses) -> None:
    mixed.nodes[OTHER].program = OLD_TABLE
    mixed.start()
    wait_until_ready(*mixed.nodes)

    def versions(node: ServerProcess) -> list[tuple[int | None, bool]]:
        return [(m["table_version"], m["blocks_upgrade"]) for m in page(node)["node"]["members"]]

    def all_show(old: int | None) -> bool:
        return all(versions(n) == [(2, False), (2, False), (old, True)] for n in mixed.nodes[:2])

    eventually(lambda: all_show(1), "the old node is named")
    mixed.kill(OTHER)
    eventually(lambda: all_show(None), "it is still named while it is down")


@pytest.mark.parametrize("slot", [NATIVE, PYTHON], ids=["native", "python"])
def test_a_node_on_its_own_says_why_it_has_no_leader(
    mixed: ClusterProcesses, slot: int, capsys: Capture
) -> None:
    node = mixed.nodes[slot]
    node.start()
    reason = (
        "no leader is known: a cluster is founded when all nodes are up, but slots"
        f" {1 - slot} and 2 are unreachable"
    )
    assert readiness(node) == page(node)["not_ready"] == reason
    assert [m["kind"] for m in from_json(capsys, "status", *at(node))["members"]] == ["vacant"] * 3
    assert refusal(capsys, REFUSED, "force-release", "key", "1", *at(node)) == (
        "only the leader can end tickets, and there is none now; try again in a second"
    )
    eventually(lambda: f" warning no_leader: {reason}\n" in node.log, "it is logged")
    assert "so this node joins its cluster, or founds a new one if all nodes are empty" in node.log
