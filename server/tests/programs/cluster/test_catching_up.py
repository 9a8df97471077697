"""Tests that a follower of either program catches up with a leader of either program."""

from pathlib import Path

import pytest
from ticketing_conformance.polling import WAIT_S, eventually
from ticketing_server.protocol import constants_gen as c

from tests.patience import wait_until_ready
from tests.programs.admin_tool import back_up
from tests.programs.durable_servers import (
    FILLER,
    LARGE_TABLE_SETS,
    answer,
    make_table_large,
    outrun_the_trailing_log,
)
from tests.programs.flood import flooder
from tests.programs.marks import starts_both
from tests.programs.servers import PYTHON, Cluster, gauge, state

pytestmark = [pytest.mark.slow, starts_both]


@pytest.mark.parametrize(
    ("leads", "follows", "source"),
    [
        ("native", "python", "log while frozen"),
        ("native", "python", "snapshot"),
        ("python", "native", "log"),
        ("python", "native", "snapshot"),
        *(("native", "native", source) for source in ("log", "log while frozen", "snapshot")),
    ],
)
def test_a_follower_that_is_far_behind_catches_up(
    leads: str, follows: str, source: str, program: list[str], tmp_path: Path
) -> None:
    programs = {"native": program, "python": PYTHON}
    with Cluster(program, tmp_path, admin_listen="127.0.0.1:0") as cluster:
        *others, follower = cluster.nodes
        for node in cluster.nodes:
            node.program = programs[follows if node is follower else leads]
        cluster.start()
        wait_until_ready(*cluster.nodes)
        cluster.pause(2) if source == "log while frozen" else cluster.kill(2)
        eventually(lambda: cluster.leader(WAIT_S) != 2, "another node leads")
        leader = cluster.nodes[cluster.leader()]

        # The table needs several chunks, and the log is longer than any cache or window.
        make_table_large(leader)
        if source == "snapshot":
            outrun_the_trailing_log(leader)
            for number, node in enumerate(others):
                eventually(lambda node=node: state(node) == state(leader), "it has applied all")
                back_up(node, tmp_path / f"backup{number}")
            # On a busy machine, a large snapshot can cost a Python node the lead.
            leader = cluster.nodes[cluster.leader(WAIT_S)]
        else:
            with flooder(leader) as client:
                client.execute(FILLER * 40)
        assert answer(leader, b"last") == c.REPLY_GRANTED

        cluster.resume(2) if source == "log while frozen" else cluster.restart(2)
        eventually(lambda: state(follower) == state(leader), "the follower catches up")
        assert ("snapshot_installed" in follower.log) == (source == "snapshot")
        follower.kill()
        follower.start()
        eventually(lambda: state(follower) == state(leader), "its disk has everything")
        assert gauge(follower, "tickets") == LARGE_TABLE_SETS + 2
        assert not any(" error " in node.log for node in cluster.nodes)
