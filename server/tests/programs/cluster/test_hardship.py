"""Tests real processes with slow disks, few file descriptors and reverted directories."""

import resource
import shutil
import socket
import time
from contextlib import ExitStack, closing
from pathlib import Path

import pytest
import ticketing.sync
from ticketing_conformance.polling import WAIT_S, eventually
from ticketing_server.protocol import constants_gen as c
from ticketing_server.testing import ServerBroken, start_together

from tests.patience import readiness, wait_until_ready
from tests.plain_client import PlainClient
from tests.programs.durable_servers import durable
from tests.programs.marks import sampled_in_python
from tests.programs.servers import Cluster, Server, state
from tests.programs.system_faults import SystemFaults

pytestmark = pytest.mark.slow

SECRET = "0123456789abcdef0123456789abcdef"
HOLD_S = 60
FILES = 128
LEADS = "\nticketing_raft_is_leader 1"


@sampled_in_python("tests/cluster/test_slow_disks.py has the rules.")
@pytest.mark.parametrize("size", [1, 3])
def test_with_syncs_of_two_seconds_keys_are_granted_and_a_holder_keeps_its_ticket(
    program: list[str], size: int, tmp_path: Path
) -> None:
    with ExitStack() as stack:
        if size == 1:
            alone = Server(program, SECRET, data_dir=str(tmp_path / "data"))
            nodes = [stack.enter_context(closing(alone))]
        else:
            cluster = stack.enter_context(Cluster(program, tmp_path, size, SECRET))
            nodes = cluster.nodes
        SystemFaults(tmp_path / "faults", *nodes).delay_syncs(2)
        start_together(nodes)
        wait_until_ready(*nodes, wait_s=2 * WAIT_S)
        url = nodes[0].url if size == 1 else cluster.url
        holder = stack.enter_context(ticketing.sync.connect(url, secret=SECRET))
        other = stack.enter_context(ticketing.sync.connect(url, secret=SECRET))
        held = holder.acquire("held")
        until_s, grants = time.monotonic() + HOLD_S, 0
        while time.monotonic() < until_s or grants < 3:
            other.acquire("key", wait_timeout=WAIT_S).release()
            grants += 1
        assert other.try_acquire("held") is None
        held.release()
        for node in nodes:
            assert "slow_disk" in node.log


def test_a_leader_whose_disk_hangs_gives_up_the_lead(program: list[str], tmp_path: Path) -> None:
    def applied(slot: int) -> int:
        return state(cluster.nodes[slot])[0]

    def others_lead() -> bool:
        return any(LEADS in node.get("/metrics", WAIT_S) for node in others)

    with Cluster(program, tmp_path) as cluster:
        disks = [SystemFaults(tmp_path / f"faults{n}", cluster.nodes[n]) for n in range(3)]
        cluster.start()
        wait_until_ready(*cluster.nodes)
        leader = cluster.leader(WAIT_S, unanimous=True)
        others = [node for slot, node in enumerate(cluster.nodes) if slot != leader]
        with PlainClient(cluster.nodes[leader].address) as client:
            client.hold(b"before")
            disks[leader].delay_syncs(10 * WAIT_S)
            client.acquire(b"key")
            eventually(others_lead, "another one leads")
            # The leader's disk is stalled, but the other two nodes form a quorum, so the key is
            # still granted. The old leader then redirects the client.
            assert [client.read_frame()[0] for _ in range(2)] == [c.REPLY_GRANTED, c.REPLY_LEADER]
        with ticketing.sync.connect(cluster.url) as following:
            following.acquire("other").release()
        disks[leader].delay_syncs(0)
        eventually(lambda: len(set(map(applied, range(3)))) == 1, "it follows again")


def idle_connections(stack: ExitStack, address: tuple[str, int], count: int) -> list[socket.socket]:
    return [stack.enter_context(socket.create_connection(address, WAIT_S)) for _ in range(count)]


def test_clients_leave_enough_descriptors_for_the_log_and_for_probes(
    program: list[str], tmp_path: Path
) -> None:
    server = durable(["sh", "-c", f'ulimit -n {FILES} && exec "$@"', "sh", *program], tmp_path)
    with server, ExitStack() as stack:
        client = stack.enter_context(ticketing.sync.connect(server.url))
        admitted = 0
        for number in range(2, FILES + 2):
            idle = stack.enter_context(PlainClient(server.address, hello=False))
            if idle.greeting:
                assert idle.say_hello("", "idle;python/0", number)[0] == c.REPLY_WELCOME
                admitted += 1
        assert FILES // 4 < admitted < FILES
        idle_connections(stack, server.address_of("http-listen"), 70)
        keys = [f"{'k' * 100}{number}" for number in range(16)]
        while not (tmp_path / "wal-000000000002").exists():
            client.acquire_set(keys, wait_timeout=WAIT_S).release()
        assert readiness(server) == "ready"
        assert "a client was refused" in server.log
        assert "disk" not in server.log.partition("a client was refused")[2].replace(
            "slow_disk", ""
        )


def test_a_log_that_can_not_grow_names_the_cause(program: list[str], tmp_path: Path) -> None:
    with (
        Server(program, data_dir=str(tmp_path)) as server,
        PlainClient(server.address) as client,
    ):
        wait_until_ready(server)
        limits = resource.prlimit(server.pid, resource.RLIMIT_NOFILE)
        resource.prlimit(server.pid, resource.RLIMIT_NOFILE, (3, limits[1]))
        for number in range(10_000):
            client.acquire(b"%d" % number)
            op, body = client.read_frame()
            if op != c.REPLY_GRANTED:
                break
        assert b"Too many open files" in body
        eventually(lambda: "Too many open files; raise LimitNOFILE" in server.log, "it is logged")
        resource.prlimit(server.pid, resource.RLIMIT_NOFILE, limits)
        wait_until_ready(server)
        client.hold(b"again")
        assert "disk space" not in server.log


def test_a_reverted_follower_exits_for_good_and_its_replacement_is_ready_once_it_votes(
    program: list[str],
    tmp_path: Path,
) -> None:
    with Cluster(program, tmp_path, 3, SECRET) as cluster:
        cluster.start()
        wait_until_ready(*cluster.nodes)
        with ticketing.sync.connect(cluster.url, secret=SECRET) as client:
            slot = revert_a_follower(cluster, client, tmp_path)
            node = cluster.nodes[slot]
            assert node.wait() == 4
            assert "move this directory away" in node.log
            with pytest.raises(ServerBroken, match=r"(?s)code 4.*is retired"):
                cluster.restart(slot)
            cluster.wipe(slot)
            cluster.restart(slot)
            wait_until_ready(node)
            assert "ticketing_raft_is_voter 1" in node.get("/metrics", WAIT_S)
            cluster.kill((slot + 1) % 3)
            client.acquire("key", wait_timeout=WAIT_S).release()


def revert_a_follower(cluster: Cluster, client: ticketing.sync.Client, folder: Path) -> int:
    """Start a follower on an older copy of its directory, and return its slot.

    Only the same leader recognises the copy, so this starts over after an election.
    """

    def seen(slot: int) -> dict[str, int]:
        return (cluster.status(slot) or {}).get("node", {})

    for attempt in range(5):
        leader = cluster.leader(WAIT_S, unanimous=True)
        slot, copy = (leader + 1) % 3, folder / f"copy-{attempt}"
        cluster.kill(slot)
        shutil.copytree(folder / str(slot), copy)
        cluster.restart(slot)
        wait_until_ready(*cluster.nodes)
        term = seen(leader).get("term")
        # While the third node is stopped, a grant proves that this follower has acknowledged it.
        cluster.kill((leader + 2) % 3)
        client.acquire("key", wait_timeout=WAIT_S).release()
        cluster.restart((leader + 2) % 3)
        wait_until_ready(*cluster.nodes)
        cluster.kill(slot)
        cluster.wipe(slot)
        copy.rename(folder / str(slot))
        node = cluster.nodes[slot]
        node.begin()
        eventually(
            lambda node=node, leader=leader, term=term: (
                not node.alive or seen(leader).get("term", term) != term
            ),
            "the follower exits",
        )
        if not node.alive:
            return slot
        node.wait_ready()
    raise AssertionError("the leader changed in every attempt")
