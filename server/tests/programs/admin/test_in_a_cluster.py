"""Tests the admin command on clusters of one program, and of both."""

import functools
import re
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest
import ticketing.sync
from ticketing_conformance.polling import WAIT_S, eventually
from ticketing_server.admin.cli.errors import REFUSED, USAGE
from ticketing_server.cluster import snapshot_file

from tests.programs.admin_tool import PYTHON_TOOL, Tool, at, give_lead
from tests.programs.marks import sampled_in_python
from tests.programs.servers import ADMIN, PYTHON, Cluster, Server, status, ticketingd

pytestmark = [pytest.mark.slow, sampled_in_python("Its tests take turns with the followers.")]


@pytest.fixture(params=["alike", "mixed"])
def is_mixed(request: pytest.FixtureRequest) -> bool:
    return request.param == "mixed"


@pytest.fixture
def tool(tool: Tool, is_mixed: bool) -> Tool:
    """`ticketingd admin` can't call Python nodes."""
    return PYTHON_TOOL if is_mixed else tool


@pytest.fixture
def cluster(program: list[str], is_mixed: bool, tmp_path: Path) -> Iterator[Cluster]:
    """The program leads. In the mixed cluster, its followers run the other program."""
    with Cluster(program, tmp_path / "cluster", **ADMIN) as made:
        (tmp_path / "cluster").mkdir()
        for node in made.nodes[1:] if is_mixed else ():
            node.program = ticketingd() if program == PYTHON else PYTHON
        made.start()
        give_lead(made, 0)
        yield made


def under_one_leader(test: Callable[..., None]) -> Callable[..., None]:
    """Run a test again if it fails while the cluster holds an election that nobody asked for."""

    @functools.wraps(test)
    def run(cluster: Cluster, **fixtures: object) -> None:
        def term() -> int:
            return max(status(node)["node"]["term"] for node in cluster.nodes)

        for tries_left in (2, 1, 0):
            cluster.leader(unanimous=True)
            before = term()
            try:
                return test(cluster=cluster, **fixtures)
            except AssertionError:
                cluster.leader(unanimous=True)
                if not tries_left or term() == before:
                    raise
        return None

    return run


@under_one_leader
def test_every_node_says_who_leads(tool: Tool, cluster: Cluster) -> None:
    leader = cluster.leader(unanimous=True)
    for slot, node in enumerate(cluster.nodes):
        shown = tool.from_json("status", *at(node))
        state = shown["state"]
        assert (state["mode"], state["slot"]) == ("cluster", slot)
        assert state["role"] == ("leader" if slot == leader else "follower")
        assert state["leader"] == cluster.addresses[leader]
        assert [m["slot"] for m in shown["members"] if m["is_leader"]] == [leader]
        assert [m["kind"] for m in shown["members"]] == ["voter"] * 3
        assert [m["address"] for m in shown["members"]] == list(cluster.addresses)
        lags = [m["lag_entries"] for m in shown["members"]]
        assert (None in lags) == (slot != leader)


@under_one_leader
def test_followers_list_applied_state_and_refer_other_calls_to_the_leader(
    tool: Tool, cluster: Cluster
) -> None:
    leader = cluster.leader()
    follower = cluster.nodes[(leader + 1) % 3]
    with ticketing.sync.connect(cluster.url, name="holder") as client:
        ticket = client.acquire("orders/42", lease=600)
        token = str(ticket.token)

        def seen() -> list[dict[str, Any]]:
            words = ("tickets", "--key", "orders/42", *at(follower))
            found: list[dict[str, Any]] = tool.from_json(*words)["tickets"]
            return found

        eventually(seen, "the follower applies it")
        assert (seen()[0]["token"], seen()[0]["name"]) == (token, "")
        (shown,) = tool.from_json("tickets", "--key", "orders/42", *at(cluster.nodes[leader]))[
            "tickets"
        ]
        assert shown["name"].startswith("holder")
        words = ("force-release", "orders/42", token)
        assert tool.refusal(REFUSED, *words, *at(follower)) == (
            "only the leader can end tickets, and this node is a follower; do this on the"
            f" leader's machine, which clients reach at {cluster.addresses[leader]}, or set"
            " --address to that node"
        )
        released = tool.from_json(*words, *at(cluster.nodes[leader]))["released"]
        assert released["token"] == token
        eventually(lambda: ticket.is_lost, "the holder is told")
        eventually(lambda: not seen(), "the follower applies that too")


@under_one_leader
def test_transfer_moves_the_lead_to_the_chosen_node(tool: Tool, cluster: Cluster) -> None:
    leader = cluster.leader(unanimous=True)
    to = (leader + 1) % 3
    words = ("transfer", "--to", str(to))
    assert "on the leader's machine, which clients reach at" in tool.refusal(
        REFUSED, *words, *at(cluster.nodes[to])
    )
    assert tool.refusal(
        REFUSED, "transfer", "--to", str(leader), *at(cluster.nodes[leader])
    ).startswith(f"slot {leader} can't become the leader now")
    tool.output(*words, *at(cluster.nodes[leader]))
    eventually(lambda: cluster.leader() == to, "the other one leads")


def test_a_follower_gives_the_backup_too(
    program: list[str], tool: Tool, cluster: Cluster, tmp_path: Path
) -> None:
    follower = cluster.nodes[(cluster.leader() + 1) % 3]
    with ticketing.sync.connect(cluster.url) as client:
        kept = client.acquire("kept", lease=600)
        held = ("tickets", "--key", "kept", *at(follower))
        eventually(lambda: tool.from_json(*held)["tickets"], "the follower applies it")
        tool.output("snapshot", str(tmp_path / "backup"), *at(follower))
    _, replica = snapshot_file.read((tmp_path / "backup").read_bytes())
    assert replica.table.tokens([b"kept"]) == {b"kept": kept.token}
    alone = str(tmp_path / "alone")
    words = ("restore", "--snapshot", str(tmp_path / "backup"), "--data-dir", alone)
    assert tool.from_json(*words, "--slots", "1", "--restart-grace", "0")["slots"] == 1
    with Server(program, admin_listen="127.0.0.1:0", data_dir=alone) as server:
        (ticket,) = tool.from_json("tickets", "--key", "kept", *at(server))["tickets"]
        assert ticket["token"] == str(kept.token)
        with ticketing.sync.connect(server.url) as client:
            granted = client.try_acquire("free at once")
            assert granted is not None
            assert granted.token > kept.token


def test_a_lost_majority_is_recovered_from_one_node(tool: Tool, cluster: Cluster) -> None:
    with ticketing.sync.connect(cluster.url) as client:
        before = client.acquire("before", lease=600)
        left = cluster.leader()
        held = ("tickets", "--key", "before", *at(cluster.nodes[left]))
        assert tool.from_json(*held)["tickets"]
        old_id = tool.from_json("status", *at(cluster.nodes[left]))["cluster_id"]
        # The followers can commit the ticket before the leader has written it to its own disk.
        own = ("status", *at(cluster.nodes[left]))
        eventually(
            lambda: not tool.from_json(*own)["members"][left]["lag_entries"], "it is on disk"
        )
        for slot in range(3):
            cluster.kill(slot)
        for slot in range(3):
            if slot != left:
                cluster.wipe(slot)
    directory = cluster.path(left)
    text = tool.refusal(USAGE, "recover", "--data-dir", directory)
    assert re.match(rf"the node of slot {left} has \d+ tickets as of entry \d+ of term \d+", text)
    words = ("recover", "--data-dir", directory, "--yes", "--restart-grace", "3s")
    made = tool.from_json(*words)
    assert (made["slot"], made["slots"], made["restart_grace_ms"]) == (left, 3, 3_000)
    for slot in range(3):
        cluster.restart(slot)
    assert cluster.leader() == left

    def voters() -> int:
        members = tool.from_json("status", *at(cluster.nodes[left]))["members"]
        return sum(member["kind"] == "voter" for member in members)

    eventually(lambda: voters() == 3, "the empty nodes join")
    shown = tool.from_json("status", *at(cluster.nodes[(left + 1) % 3]))
    assert shown["cluster_id"] == made["cluster_id"] != old_id
    (ticket,) = tool.from_json(*held[:-1], at(cluster.nodes[left])[1])["tickets"]
    assert ticket["token"] == str(before.token)
    with ticketing.sync.connect(cluster.url) as client:
        assert client.acquire("after", wait_timeout=WAIT_S).token > before.token
    tool.output("drain", *at(cluster.nodes[left]))
    assert cluster.nodes[left].wait() == 0
