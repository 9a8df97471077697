"""Tests that operators see and do the same on both kinds of node in a mixed cluster."""

import re
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest
import ticketing.sync
from ticketing_conformance.polling import WAIT_S, eventually
from ticketing_server.admin.cli.errors import REFUSED
from ticketing_server.raft.timing import Timing

from tests.patience import readiness, wait_until_ready
from tests.programs.admin_tool import PYTHON_TOOL, at, give_lead
from tests.programs.console.console_api import masked
from tests.programs.marks import starts_both
from tests.programs.servers import PYTHON, Cluster, Server, status
from tools.builds.environments import ROOT

pytestmark = [pytest.mark.slow, starts_both]

MONITORING = ROOT / "deploy" / "monitoring"
NATIVE, REFERENCE, OTHER = range(3)
"""The slots. `OTHER` runs the Python server too, unless a test changes it."""
OLD_TABLE = [
    sys.executable,
    "-c",
    "from functools import partial; from ticketing_server.driver import open_node as it;"
    "it.NodeSettings = partial(it.NodeSettings, table_version=1);"
    "from ticketing_server.cli import main; raise SystemExit(main())",
]


@pytest.fixture
def mixed(program: list[str], tmp_path: Path) -> Iterator[Cluster]:
    """A cluster that isn't started yet."""
    with Cluster(program, tmp_path, admin_listen="127.0.0.1:0") as cluster:
        for node in cluster.nodes[REFERENCE:]:
            node.program = PYTHON
        yield cluster


def samples(node: Server, name: str) -> dict[str, float]:
    """Return a metric of the peers, by slot."""
    pattern = rf'\nticketing_raft_peer_{name}{{peer="(\d)"}} (\S+)'
    return {slot: float(text) for slot, text in re.findall(pattern, node.get("/metrics", WAIT_S))}


def test_both_kinds_of_follower_show_the_same(mixed: Cluster) -> None:
    mixed.start()
    # A former leader must not show what it knew in its term.
    give_lead(mixed, NATIVE)
    give_lead(mixed, OTHER)
    followers, pages, statuses = mixed.nodes[:OTHER], [], []

    def have_stood_still() -> bool:
        pages[:] = [status(node) for node in followers]
        statuses[:] = [PYTHON_TOOL.from_json("status", *at(node)) for node in followers]
        applied = {shown["node"]["applied"] for shown in (*pages, status(mixed.nodes[OTHER]))}
        return len(applied) == 1

    with ticketing.sync.connect(mixed.url) as client, client.acquire("key", lease=600):
        eventually(have_stood_still, "both have applied the same entries")
    own = ("engine", "slot", "node_id", "connections", "uptime_ms", "loop_lag_ms")
    for shown in pages:
        del shown["connections_by_language"]
    assert masked(pages[NATIVE], *own) == masked(pages[REFERENCE], *own)
    assert masked(statuses[NATIVE], *own) == masked(statuses[REFERENCE], *own)
    assert pages[NATIVE]["node"]["members"] == pages[REFERENCE]["node"]["members"]
    assert statuses[NATIVE]["members"] == statuses[REFERENCE]["members"]
    assert pages[NATIVE]["tickets_listed"][0]["connected"] is None
    assert pages[NATIVE]["node"]["leader_console"] == f"{mixed.nodes[OTHER].http_url}/"
    assert samples(mixed.nodes[NATIVE], "lag_entries") == {}


def test_a_native_node_has_the_metrics_of_the_alerts_and_the_dashboard(mixed: Cluster) -> None:
    def names(text: str) -> set[str]:
        return set(re.findall(r"\b(?:ticketing|process)_\w+", text))

    def reported(slot: int) -> set[str]:
        give_lead(mixed, slot)
        node = mixed.nodes[slot]
        eventually(lambda: len(samples(node, "round_trip_seconds")) == 2, "both are measured")
        with ticketing.sync.connect(mixed.url) as client, client.acquire("key"):
            return names(re.sub("#.*", "", node.get("/metrics", WAIT_S)))

    mixed.start()
    used = names("".join(path.read_text() for path in MONITORING.iterdir() if path.is_file()))
    assert {"ticketing_raft_peer_up", "ticketing_raft_peer_lag_entries"} <= used
    assert used & reported(REFERENCE) <= reported(NATIVE)


@pytest.mark.parametrize("leader", [NATIVE, REFERENCE], ids=["native", "python"])
def test_the_leader_shows_a_node_that_is_down_and_its_successor(
    mixed: Cluster, leader: int, program: list[str]
) -> None:
    mixed.nodes[OTHER].program = program
    mixed.start()
    give_lead(mixed, leader)
    node, follower = mixed.nodes[leader], str(1 - leader)
    eventually(lambda: "2" in samples(node, "lag_entries"), "it has answered the new leader")
    mixed.kill(OTHER)
    eventually(lambda: samples(node, "up") == {follower: 1, "2": 0}, "it is down")
    with ticketing.sync.connect(mixed.url) as client, client.acquire("missed"):
        assert samples(node, "lag_entries")["2"] > 0

    def is_silent() -> bool:
        member = PYTHON_TOOL.from_json("status", *at(node))["members"][OTHER]
        return (
            member["heard_ms_ago"] is None
            or member["heard_ms_ago"] > Timing().vote_refusal_ns / 1e6
        )

    eventually(is_silent, "the leader misses it")
    for slot in ("2", "3"):
        text = PYTHON_TOOL.refusal(REFUSED, "transfer", "--to", slot, *at(node))
        assert text.startswith(f"slot {slot} can't become the leader now, because only a connected")
    mixed.wipe(OTHER)
    mixed.restart(OTHER)
    eventually(lambda: readiness(mixed.nodes[OTHER]).startswith("this node is join"), "it joins")
    members = status(node)["node"]["members"]
    assert [(it["slot"], it["kind"], it["up"]) for it in members[2:]] == [
        (2, "voter", False),
        (2, "learner", True),
    ]
    assert samples(node, "up") == {follower: 1, "2": 0}
    assert PYTHON_TOOL.refusal(REFUSED, "transfer", *at(mixed.nodes[OTHER])).startswith(
        "only the leader can transfer leadership, and this node is a learner; do this on the"
    )
    eventually(lambda: " not_ready: this node is joining" in mixed.nodes[OTHER].log, "it says so")
    PYTHON_TOOL.output("transfer", "--reason", "why", *at(node))
    eventually(lambda: re.search("call=transfer_lead .* slot=- reason=why\n", node.log), "logged")


def test_an_upgrade_names_the_node_that_it_waits_for(mixed: Cluster) -> None:
    mixed.nodes[OTHER].program = OLD_TABLE
    mixed.start()
    wait_until_ready(*mixed.nodes)

    def versions(node: Server) -> list[tuple[int | None, bool]]:
        return [(m["table_version"], m["blocks_upgrade"]) for m in status(node)["node"]["members"]]

    def all_show(old: int | None) -> bool:
        return all(versions(n) == [(2, False), (2, False), (old, True)] for n in mixed.nodes[:2])

    eventually(lambda: all_show(1), "the old node is named")
    mixed.kill(OTHER)
    eventually(lambda: all_show(None), "it is still named while it is down")


@pytest.mark.parametrize("slot", [NATIVE, REFERENCE], ids=["native", "python"])
def test_a_node_on_its_own_says_why_it_has_no_leader(mixed: Cluster, slot: int) -> None:
    node = mixed.nodes[slot]
    node.start()
    reason = (
        "no leader is known: a cluster is founded when all nodes are up, but slots"
        f" {1 - slot} and 2 are unreachable"
    )
    assert readiness(node) == status(node)["not_ready"] == reason
    assert [m["kind"] for m in PYTHON_TOOL.from_json("status", *at(node))["members"]] == [
        "vacant"
    ] * 3
    assert PYTHON_TOOL.refusal(REFUSED, "force-release", "key", "1", *at(node)) == (
        "only the leader can end tickets, and there is none now; try again in a second"
    )
    eventually(lambda: f" warning no_leader: {reason}\n" in node.log, "it is logged")
    assert "so this node joins its cluster, or founds a new one if all nodes are empty" in node.log
