"""Tests a real cluster in which only some of the nodes use the compiled lock table."""

from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from tempfile import TemporaryDirectory
from threading import Event

import pytest
import ticketing.sync
from ticketing_conformance.polling import WAIT_S, eventually
from ticketing_server.cluster import snapshot_file

from tests.programs.admin_tool import PYTHON_TOOL
from tests.programs.locks_in_use import locks_in_use
from tests.programs.marks import only_python
from tests.programs.servers import Server, running_cluster

pytestmark = only_python("It compares the Python server's two lock tables.")

pytest.importorskip("ticketing_engine", reason="the package ticketing-engine isn't installed")

WORKERS = 4
GRANTS_PER_LEADER = 50


def contend(url: str, tokens: list[int], stop: Event) -> None:
    with ticketing.sync.connect(url, connect_for=WAIT_S) as client:
        while not stop.is_set():
            with client.acquire("contended", lease=600) as ticket:
                tokens.append(ticket.token)


def image_of(node: Server) -> tuple[bytes, int]:
    """Return a node's serialised state, and the index of the last log entry it covers."""
    with TemporaryDirectory() as folder:
        file = Path(folder, "snapshot")
        assert (
            PYTHON_TOOL.run(["snapshot", str(file), "--address", node.values("admin-listen")[0]])
            == 0
        )
        meta, image = snapshot_file.decode(file.read_bytes())
    return image, meta.index


def test_it_serves_while_leaders_are_killed_and_ends_with_equal_images(program: list[str]) -> None:
    """A mixed cluster keeps serving clients while its leaders are repeatedly killed.

    All nodes must end up in the same state. Each killed leader restarts with whichever lock table
    (Python or compiled) the next node is not using, so that both stay in use.
    """
    tokens: list[int] = []
    stop = Event()
    engines = ["python"] * 3
    killed: list[str] = []
    with (
        running_cluster(program, engine="python", admin_listen="127.0.0.1:0") as cluster,
        locks_in_use(cluster.url, {"held": "holder"}, [("waiter", "held")]),
        ThreadPoolExecutor(WORKERS) as pool,
    ):
        workers = [pool.submit(contend, cluster.url, tokens, stop) for _ in range(WORKERS)]
        try:
            while len(killed) < 4 or ("native" not in killed and len(killed) < 30):
                slot = cluster.leader()
                cluster.kill(slot)
                killed.append(engines[slot])
                engines[slot] = "python" if engines[(slot + 1) % 3] == "native" else "native"
                cluster.nodes[slot]._flags["engine"] = engines[slot]
                cluster.restart(slot)
                goal = len(tokens) + GRANTS_PER_LEADER
                eventually(lambda goal=goal: len(tokens) >= goal, "the next leader serves")
        finally:
            stop.set()
        for worker in workers:
            worker.result()

        def agree() -> bool:
            # The node that was restarted last can't take a snapshot until it has applied an entry.
            if not all(seen and seen["node"]["applied"] for seen in map(cluster.status, range(3))):
                return False
            found = dict(pool.map(image_of, cluster.nodes))
            assert len(found) == len(set(found.values())), "different images of the same entry"
            return len(found) == 1

        eventually(agree, "all nodes reach the same entry")
    assert set(killed) == set(engines) == {"python", "native"}
    assert tokens == sorted(set(tokens))
